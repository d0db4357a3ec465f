//! A site's copy of the document, and its reads.

use polyarch_crdt::document::{self, Remnant, ShownDocument};
use polyarch_crdt::expiry::{self, Expiry};
use polyarch_crdt::{AppliedSet, CausalContext, ClusterKey, ClusterKeys, Dot, FieldChange, Hlc, Origin, Record};

use super::facts::Event;
use super::schema::{SCHEMAS, Schema};

/// The only deadline of a history. With one deadline, no lifetime extends another.
pub(super) const DEADLINE_MS: u64 = 2_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) origin: Origin,
    pub(super) now_ms: u64,
    pub(super) applied: AppliedSet,
    pub(super) record: Record,
    /// The greatest timestamp that it has applied.
    hlc: Hlc,
    /// The latest declarations that it has applied.
    declared: Option<(Hlc, Dot, usize)>,
}

/// What a read of a site returns.
pub(super) struct Read {
    pub(super) kept: Record,
    pub(super) remnants: Vec<Remnant>,
    pub(super) shown: Option<ShownDocument>,
    pub(super) context: CausalContext,
}

impl Site {
    pub(super) fn new(server_id: u32) -> Self {
        Self {
            origin: Origin::new(server_id, 1),
            now_ms: DEADLINE_MS / 2,
            applied: AppliedSet::new(),
            record: Record::default(),
            hlc: Hlc::default(),
            declared: None,
        }
    }

    pub(super) fn schema_number(&self) -> usize {
        self.declared.map_or(0, |(.., number)| number)
    }

    pub(super) fn schema(&self) -> &'static Schema {
        &SCHEMAS[self.schema_number()]
    }

    /// The dot and the timestamp of its next write.
    pub(super) fn next(&self) -> (Dot, Hlc) {
        (Dot::new(self.origin, self.applied.seq(self.origin) + 1), Hlc::new(self.hlc.millis() + 1, 0))
    }

    pub(super) fn apply(&mut self, event: &Event) {
        for write in &event.writes {
            let change = FieldChange { path: &write.path, supersedes: &write.supersedes, put: write.put.as_ref() };
            let _ = self.record.apply(event.dot, event.hlc, &change, &self.applied);
        }
        self.applied.add(event.dot);
        self.hlc = self.hlc.max(event.hlc);
        self.declared = self.declared.max(event.declares.map(|number| (event.hlc, event.dot, number)));
    }

    /// Passes the deadline once a write has found it passed, because the model has one for all values. Only such a write
    /// stores an expiry without a deadline.
    pub(super) fn follow_ended_lifetime(&mut self) {
        let mut expiries =
            self.record.siblings(&expiry::FIELD.into()).iter().filter_map(|one| Expiry::decode(&one.value));
        if expiries.any(|expiry| expiry.deadline_ms == expiry::NEVER) {
            self.now_ms = DEADLINE_MS;
        }
    }

    /// Merges a snapshot.
    pub(super) fn join(&mut self, other: &Self) {
        self.record = self.record.join(&self.applied, &other.record, &other.applied);
        self.applied.join(&other.applied);
        self.hlc = self.hlc.max(other.hlc);
        self.declared = self.declared.max(other.declared);
    }

    /// Starts a new process on any state. The writes that the site has lost can still arrive.
    pub(super) fn restart_from(&mut self, state: &Self) {
        let origin = Origin::new(self.origin.server_id, self.origin.epoch + 1);
        *self = Self { origin, now_ms: self.now_ms, ..state.clone() };
    }

    /// The context passes through its sealed form.
    pub(super) fn read(&self) -> Read {
        let declarations = self.schema().declarations();
        let visible = self.record.visible(self.now_ms);
        let split = declarations.required.split(&visible);
        let shown = document::show(&split.kept, |_, siblings| document::latest(siblings));
        let context = CausalContext::of(&visible).with_read(&declarations, &visible, &split, shown.as_ref());
        let key = ClusterKey { id: 1, secret: [1; 32] };
        let sealed = context.seal(&key, &[]);
        let mut keys = ClusterKeys::default();
        keys.insert(key);
        let context = sealed.open(&keys, &[]).expect("it was just sealed");
        Read { kept: split.kept.into_owned(), remnants: split.remnants, shown, context }
    }
}
