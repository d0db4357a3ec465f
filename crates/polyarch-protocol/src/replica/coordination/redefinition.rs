//! Renames and changes of kind, which succeed only when every member has them.
//!
//! A drop wins over a concurrent rename, and its member sweeps the records immediately. A member that still knows the old
//! name could therefore delete the renamed keyspace. A first barrier makes sure that every member is reachable and has
//! not dropped it, and a second one that none did before the rename arrived.
//!
//! Rejected: letting the rename win, which would return a keyspace whose records are partly swept.
//!
//! A rename fails if either barrier brings a drop of the keyspace. An alter runs only the second barrier. A change that
//! has lost against a concurrent rename or alter is written once more.

use std::collections::BTreeMap;

use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::cluster::catalog::{KeyspaceDefinition, KeyspaceKind};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::Storage;

use super::barrier::Purpose;
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::call::Report;

/// The requests that wait for a barrier.
#[derive(Debug, Default)]
pub(super) struct Redefinitions(BTreeMap<RequestTag, Redefinition>);

#[derive(Debug)]
struct Redefinition {
    keyspace: KeyspaceId,
    change: Change,
    deadline_ms: u64,
    /// Its latest write set, or `None` during the first barrier.
    written: Option<Written>,
    /// Whether it was written again, after it lost against a concurrent redefinition.
    is_repeated: bool,
}

#[derive(Debug)]
enum Change {
    Name(String),
    Kind(KeyspaceKind),
}

impl Change {
    fn is_in(&self, definition: &KeyspaceDefinition) -> bool {
        match self {
            Self::Name(name) => definition.name == *name,
            Self::Kind(kind) => definition.kind == *kind,
        }
    }
}

impl<S: Storage> Replica<S> {
    /// Returns `None` if the rename responds later.
    pub(super) fn start_rename(
        &mut self,
        tag: RequestTag,
        keyspace: &str,
        name: String,
        deadline_ms: u64,
        now: Now,
    ) -> Result<Option<Written>, Refusal> {
        let (keyspace, _) = self.plan_catalog(|editor| editor.check_rename(keyspace, &name))?;
        self.start_client_barrier(Purpose::Redefine(tag), Report::Node, deadline_ms, now)?;
        let request =
            Redefinition { keyspace, change: Change::Name(name), deadline_ms, written: None, is_repeated: false };
        self.coordination.redefinitions.0.insert(tag, request);
        Ok(None)
    }

    /// Returns `None` if the change responds later. The proof of the quiesce has been its first barrier.
    pub(super) fn start_alter(
        &mut self,
        tag: RequestTag,
        name: &str,
        kind: KeyspaceKind,
        deadline_ms: u64,
        now: Now,
    ) -> Result<Option<Written>, Refusal> {
        self.check_barrier_limit()?;
        let written = self.change_catalog(now, |editor| editor.alter_keyspace(name, kind, false))?;
        if written.dot.is_none() {
            return Ok(Some(written));
        }
        let keyspace = self.write_view().keyspace_id(name)?;
        let request = Redefinition {
            keyspace,
            change: Change::Kind(kind),
            deadline_ms,
            written: Some(written),
            is_repeated: false,
        };
        self.await_members(tag, request, now);
        Ok(None)
    }

    /// Continues a request after its barrier, to which the members in `missing` have not responded.
    pub(super) fn continue_redefinition(&mut self, tag: RequestTag, missing: Vec<u32>, now: Now) {
        let Some(mut request) = self.coordination.redefinitions.0.remove(&tag) else { return };
        let Some((name, definition)) = self.catalog.called(request.keyspace) else {
            let refusal = Refusal::KeyspaceDropped(self.catalog.name_of(request.keyspace));
            return self.answer_when_durable(tag, Err(refusal));
        };
        let is_complete = request.is_repeated || request.change.is_in(definition);
        let response = match request.written.take() {
            None if !missing.is_empty() => Err(Refusal::MembersMissing { missing }),
            Some(written) if !missing.is_empty() => Err(self.unreplicated(&written, missing)),
            Some(written) if is_complete => Ok(Response::Written(written)),
            lost => match self.write_redefinition(&name, &request.change, now) {
                Ok(written) => {
                    request.written = Some(written);
                    request.is_repeated = lost.is_some();
                    return self.await_members(tag, request, now);
                }
                Err(refusal) => Err(refusal),
            },
        };
        self.answer_when_durable(tag, response);
    }

    /// Responds to a request whose barrier has ended because the node stops or has failed.
    pub(super) fn abandon_redefinition(&mut self, tag: RequestTag, missing: Vec<u32>, refusal: &Refusal) {
        let written = self.coordination.redefinitions.0.remove(&tag).and_then(|request| request.written);
        match written {
            // `Stopping` would mean that nothing was written.
            Some(written) if *refusal == Refusal::Stopping => {
                let unreplicated = self.unreplicated(&written, missing);
                self.answer_when_durable(tag, Err(unreplicated));
            }
            _ => self.answer(tag, Err(refusal.clone())),
        }
    }

    fn write_redefinition(&mut self, keyspace: &str, change: &Change, now: Now) -> Result<Written, Refusal> {
        match change {
            Change::Name(name) => self.change_catalog(now, |editor| editor.rename_keyspace(keyspace, name.clone())),
            Change::Kind(kind) => self.change_catalog(now, |editor| editor.alter_keyspace(keyspace, *kind, false)),
        }
    }

    fn await_members(&mut self, tag: RequestTag, request: Redefinition, now: Now) {
        self.start_barrier(Purpose::Redefine(tag), Report::Node, request.deadline_ms, now);
        self.coordination.redefinitions.0.insert(tag, request);
    }

    fn unreplicated(&self, written: &Written, missing: Vec<u32>) -> Refusal {
        let members = self.writing_members();
        let have = members.iter().copied().filter(|member| !missing.contains(member)).collect();
        Refusal::Unreplicated { gtid: written.dot, copies: members.len() as u32, have, missing }
    }
}
