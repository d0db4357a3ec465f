//! Runs an undo at one replica, as the command does at a node.

use std::collections::BTreeSet;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use polyarch_crdt::document::Declarations;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::KeyspaceView;
use polyarch_model::api::commit::{Commit, Idempotency};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::snapshot::SnapshotRecord;
use polyarch_redis::{ScriptGrants, ScriptTexts, Value};
use polyarch_undo::{History, KeyName, KeyOutcome, Outcomes, Plan, ROUNDS_MAX, Replay, ReplayError, Selection};

use crate::sites::{context, invoke};
use crate::support::Node;

pub(crate) struct Undo {
    pub(crate) replay: Replay,
    pub(crate) outcomes: Outcomes,
    /// The keys whose reverts were rejected or have not converged, each with the cause.
    pub(crate) failures: Vec<(Bytes, String)>,
    /// The number of replayed write sets.
    position: usize,
}

/// The whole log of a node.
struct Log<'a> {
    node: &'a Node,
    start: AppliedSet,
    write_sets: Vec<WriteSet>,
}

struct NoTexts;

impl Undo {
    pub(crate) fn plan(node: &Node, gtids: &[Dot], trusts: bool) -> Self {
        let mut selection = Selection::default();
        selection.gtids.extend(gtids);
        selection.trusts_other_writes = trusts;
        let mut log = Log { node, start: AppliedSet::new(), write_sets: node.replica.storage().write_sets() };
        let mut replay = ready(Replay::of(&mut log, selection, &mut |_| {})).unwrap();
        let outcomes = Outcomes::planned(&mut replay, node.now.wall_ms);
        Self { replay, outcomes, failures: Vec::new(), position: log.write_sets.len() }
    }

    pub(crate) fn run(node: &mut Node, gtids: &[Dot], trusts: bool) -> Self {
        let mut undo = Self::plan(node, gtids, trusts);
        let mut pending: Vec<KeyName> = undo.outcomes.keys(KeyOutcome::has_write).into_iter().cloned().collect();
        for round in 0..ROUNDS_MAX {
            pending.retain(|name| {
                let Some(plan) = undo.outcomes.plan(&mut undo.replay, std::slice::from_ref(name), node.now.wall_ms)
                else {
                    return false;
                };
                let written = undo.write(node, name, plan, round);
                written.map_err(|cause| undo.failures.push((name.1.clone(), cause))).is_ok()
            });
            let log = node.replica.storage().log_bytes();
            let write_sets = log[undo.position..].iter().map(|bytes| WriteSet::decode(bytes).unwrap()).collect();
            undo.replay.catch_up(write_sets, node.now.wall_ms).unwrap();
            undo.position = log.len();
        }
        undo.failures.extend(pending.into_iter().map(|(_, key)| (key, "it does not converge".to_owned())));
        for note in undo.outcomes.notes(&undo.replay) {
            let key = note.idempotency_key(u128::from(node.now.wall_ms) << 80);
            let mut commit = Commit::from(vec![note.edit]);
            commit.idempotency = Some(Idempotency { key, home: Some(node.config.server_id), is_retry: false });
            assert_eq!(node.commit(commit).unwrap().dot, None, "a note has no effect");
        }
        undo
    }

    pub(crate) fn outcome(&self, key: &str) -> Option<&KeyOutcome> {
        self.outcomes.iter().find(|(name, _)| name.1 == key).map(|(_, outcome)| outcome)
    }

    pub(crate) fn is_uncertain(&self, key: &str) -> bool {
        let found = self.outcomes.iter().find(|(name, _)| name.1 == key);
        let reason = found.and_then(|(name, outcome)| outcome.reason(&self.replay.keys[name]));
        reason.is_some_and(|reason| reason.contains("deadline is uncertain"))
    }

    /// No other client writes meanwhile, so every condition must hold.
    fn write(&mut self, node: &mut Node, name: &KeyName, plan: Plan, round: usize) -> Result<(), String> {
        let keyspace = &self.replay.keyspaces[name.0];
        let place = format!("{}/{}", keyspace.name, name.1.escape_ascii());
        let context = keyspace.needs_context().then(|| (name.clone(), context(node, &place)));
        let mut requests = plan.requests(&self.replay, &context.into_iter().collect(), round, node.now.wall_ms);
        for mut commit in std::mem::take(&mut requests.commits) {
            let uuid = u128::from(node.now.wall_ms) << 80 | node.answers.len() as u128;
            let home = Some(node.config.server_id);
            commit.idempotency = Some(Idempotency { key: requests.idempotency_key(uuid), home, is_retry: false });
            self.replay.own.extend(node.commit(commit).map_err(|refusal| refusal.to_string())?.dot);
        }
        for (_, mut script) in requests.scripts {
            let all = || vec![Bytes::new()];
            script.prepare_script(&mut NoTexts, ScriptGrants::new(all(), all(), all()), &mut BTreeSet::new());
            let replies = invoke(node, &keyspace.name, script);
            self.replay.own.extend(replies.written.dot);
            if replies.values != [Value::Integer(1)] {
                return Err(format!("a script has returned {:?}", replies.values));
            }
        }
        Ok(())
    }
}

impl History for Log<'_> {
    type Error = ReplayError;

    fn now_ms(&self) -> u64 {
        self.node.now.wall_ms
    }

    fn start(&self) -> &AppliedSet {
        &self.start
    }

    fn end(&self) -> &AppliedSet {
        self.node.replica.frontier().heads.applied()
    }

    fn is_complete(&self) -> bool {
        true
    }

    async fn keyspaces(&self) -> Result<Vec<KeyspaceView>, ReplayError> {
        let keyspaces = self.node.replica.catalog().keyspaces();
        Ok(keyspaces
            .map(|(id, one, by_name)| KeyspaceView { id, name: one.name.clone(), kind: one.kind, by_name })
            .collect())
    }

    async fn declarations(&self, keyspace: &str) -> Result<Declarations, ReplayError> {
        let catalog = self.node.replica.catalog();
        Ok(catalog.declarations(catalog.keyspace(keyspace).unwrap().0).clone())
    }

    async fn read_backup(&self, _: &mut dyn FnMut(SnapshotRecord) -> bool) -> Result<(), ReplayError> {
        Ok(())
    }

    async fn read_records(&mut self, _: &mut dyn FnMut(SnapshotRecord)) -> Result<(), ReplayError> {
        unreachable!("the history is complete")
    }

    async fn read_log(&self, visit: &mut dyn FnMut(WriteSet)) -> Result<(), ReplayError> {
        self.write_sets.iter().cloned().for_each(visit);
        Ok(())
    }
}

impl ScriptTexts for NoTexts {
    fn get(&mut self, _name: &[u8]) -> Option<Bytes> {
        None
    }

    fn insert(&mut self, _source: &[u8]) {}

    fn clear(&mut self) {}
}

fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("a log in memory never waits"),
    }
}
