//! The requests that carry out the revert of one key, or of the keys of a transaction.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::SealedContext;
use polyarch_crdt::expiry::NEVER;
use polyarch_model::api::Supersede;
use polyarch_model::api::commit::{Check, Commit, Condition, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_redis::Invocation;

use crate::cell::Form;
use crate::key::KeyHistory;
use crate::keyspaces::SelectedKeyspace;
use crate::mark;
use crate::plan::Revert;
use crate::replay::{KeyName, Replay};
use crate::script::Script;

/// The most times that a key is planned and written.
pub const ROUNDS_MAX: usize = 10;
/// From this round on, a change of another field does not delay the revert of a document, nor an increment that of a
/// counter.
const BUSY_ROUND: usize = 3;

/// What one round changes in one [unit](crate::Outcomes::units).
#[non_exhaustive]
pub struct Plan(pub(crate) Vec<(KeyName, Revert)>);

/// A write without effect, which keeps a later undo from restoring an overwritten mistake.
#[non_exhaustive]
pub struct Note {
    /// It needs the [`Note::idempotency_key`].
    pub edit: Edit,
    hash: u64,
}

/// Requests to send in order. After a failed condition, the key needs a new plan instead of the rest.
#[derive(Default)]
#[non_exhaustive]
pub struct Requests {
    /// Each has the index of its keyspace, and returns 1 if its conditions hold.
    pub scripts: Vec<(usize, Invocation)>,
    /// Each needs its own [`Requests::idempotency_key`].
    pub commits: Vec<Commit>,
    /// The keys whose [old streams](KeyHistory::read_old) are to be imported.
    pub streams: Vec<KeyName>,
    tag: u32,
}

/// Builds the commits of one key.
struct Commits<'a> {
    keyspace: &'a str,
    key: &'a KeyHistory,
    round: usize,
    now_ms: u64,
}

impl Plan {
    /// The requests of a round, which counts from 0. For each key whose keyspace
    /// [needs one](crate::SelectedKeyspace::needs_context), `contexts` has that of a read which the replay includes.
    pub fn requests(
        self,
        replay: &Replay,
        contexts: &BTreeMap<KeyName, SealedContext>,
        round: usize,
        now_ms: u64,
    ) -> Requests {
        let is_joined = self.0.len() > 1;
        let mut requests = Requests::default();
        let mut databases = BTreeMap::<usize, (Vec<Bytes>, Script)>::new();
        for (name, revert) in self.0 {
            let key = &replay.keys[&name];
            requests.tag = key.group_tag.filter(|_| is_joined).unwrap_or(key.tag);
            match revert {
                Revert::Stream => requests.streams.push(name),
                Revert::Scripts(scripts) if is_joined => {
                    let (keys, joined) = databases.entry(name.0).or_default();
                    keys.push(name.1);
                    scripts.into_iter().for_each(|script| joined.join(script));
                }
                Revert::Scripts(scripts) => {
                    let keys = [name.1];
                    requests
                        .scripts
                        .extend(scripts.into_iter().map(|one| (name.0, one.into_invocation(&keys, key.tag))));
                }
                native => {
                    let commits = Commits { keyspace: &replay.keyspaces[name.0].name, key, round, now_ms };
                    requests.commits.extend(commits.of(native, contexts.get(&name).cloned()));
                }
            }
        }
        for (index, (keys, script)) in databases {
            requests.scripts.push((index, script.into_invocation(&keys, requests.tag)));
        }
        if is_joined {
            requests.commits =
                requests.commits.into_iter().map(without_implied_check).reduce(joined).into_iter().collect();
        }
        requests
    }
}

impl Requests {
    /// Turns a new UUIDv7 into an idempotency key by which a later run recognizes the revert.
    pub fn idempotency_key(&self, uuid: u128) -> u128 {
        mark::idempotency_key(uuid, self.tag)
    }
}

impl Note {
    /// Only a request with an edit gets a receipt, so a note deletes a key that does not exist.
    pub(crate) fn new(keyspace: &SelectedKeyspace, hash: u64) -> Self {
        let key = Bytes::from_static(mark::KEY_SUFFIX);
        // Without a context, a delete in `lww` would leave a marker.
        let supersede = if keyspace.form == Form::Lww { Supersede::Nothing } else { Supersede::Held };
        let edit = Edit { keyspace: keyspace.name.clone(), key, action: Action::Delete, supersede };
        Self { edit, hash }
    }

    /// Turns a new UUIDv7 into the idempotency key that carries the note.
    pub fn idempotency_key(&self, uuid: u128) -> u128 {
        mark::note_key(uuid, self.hash)
    }
}

impl Commits<'_> {
    fn of(&self, revert: Revert, context: Option<SealedContext>) -> Vec<Commit> {
        match (revert, context) {
            (Revert::Replace { edits, deadline_ms }, Some(context)) => {
                let read = Supersede::Shown(context.clone());
                self.layers(edits, read, &Supersede::Nothing, context, deadline_ms)
            }
            (Revert::Declared { edits, overwrites, deadline_ms }, Some(context)) => {
                let read = Supersede::Shown(context.clone());
                let first = if overwrites { Supersede::Held } else { read.clone() };
                // Without the read, a further value would be missing the required fields.
                self.layers(edits, first, &read, context, deadline_ms)
            }
            (Revert::Edit(actions), _) => {
                actions.into_iter().map(|action| self.edit(action, Supersede::Held)).collect()
            }
            (Revert::Reset(value), _) => {
                vec![self.with_check(self.edit(Action::Delete, Supersede::Held), Check::Value(value))]
            }
            (Revert::Put { difference, .. }, _) if self.round >= BUSY_ROUND => {
                vec![self.edit(Action::Increment(difference), Supersede::Held)]
            }
            (Revert::Put { live, wanted, .. }, _) => {
                let put = self.edit(Action::Put(wanted.to_string().into()), Supersede::Held);
                vec![self.with_check(put, live.map_or(Check::Absent, Check::Value))]
            }
            _ => Vec::new(),
        }
    }

    /// The first edit supersedes `first`, and each further one `others`.
    fn layers(
        &self,
        edits: Vec<Action>,
        first: Supersede,
        others: &Supersede,
        context: SealedContext,
        deadline_ms: Option<u64>,
    ) -> Vec<Commit> {
        let allows_changes = self.round >= BUSY_ROUND && self.key.form == Form::Doc && first != Supersede::Held;
        let mut edits = edits.into_iter();
        let mut commit = edits.next().map(|action| self.edit(action, first)).unwrap_or_default();
        if !allows_changes {
            commit = self.with_check(commit, Check::Unchanged(context));
        }
        // A further value of a register inherits no deadline, because it replaces no value.
        let own_deadline_ms = match self.key.form {
            Form::Mv => deadline_ms.or_else(|| self.key.deadline(self.now_ms)).filter(|own_ms| *own_ms != NEVER),
            _ => None,
        };
        let further = edits.map(|action| self.with_deadline(self.edit(action, others.clone()), own_deadline_ms));
        std::iter::once(self.with_deadline(commit, deadline_ms)).chain(further).collect()
    }

    fn with_deadline(&self, mut commit: Commit, deadline_ms: Option<u64>) -> Commit {
        if let Some(deadline_ms) = deadline_ms {
            let ttl_ms = (deadline_ms != NEVER).then(|| deadline_ms.saturating_sub(self.now_ms).max(1));
            commit.expiries.push(KeyExpiry { keyspace: self.keyspace.to_owned(), key: self.key.key.clone(), ttl_ms });
        }
        commit
    }

    fn edit(&self, action: Action, supersede: Supersede) -> Commit {
        vec![Edit { keyspace: self.keyspace.to_owned(), key: self.key.key.clone(), action, supersede }].into()
    }

    fn with_check(&self, mut commit: Commit, check: Check) -> Commit {
        commit.conditions.push(Condition { keyspace: self.keyspace.to_owned(), key: self.key.key.clone(), check });
        commit.is_local = true;
        commit
    }
}

/// The leader turns a context into a condition, and a second one would count towards the limit of a write.
fn without_implied_check(mut commit: Commit) -> Commit {
    if commit.edits.iter().any(|edit| matches!(edit.supersede, Supersede::Shown(_))) {
        commit.conditions.clear();
    }
    commit
}

fn joined(mut all: Commit, commit: Commit) -> Commit {
    all.edits.extend(commit.edits);
    all.conditions.extend(commit.conditions);
    all.expiries.extend(commit.expiries);
    all
}
