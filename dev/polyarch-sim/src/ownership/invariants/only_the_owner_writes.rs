//! A node writes a key only if, by the boundaries that it has applied, it or anyone owns the key. The exception is a plain
//! write under the policy `prefer`. A batch is written whole, so one with two owners is not written at all.

use std::collections::BTreeSet;

use polyarch_model::model::range::{Owner, RoutingPolicy};

use crate::invariants::{Checked, require};
use crate::ownership::model::{Model, Write};
use crate::registers::Written;

/// The invariant's name.
pub const NAME: &str = "only_the_owner_writes";

/// Checks a new write set of a client's write.
pub fn check(model: &Model, write: &Write, written: &Written) -> Checked {
    let (dot, keys) = (written.dot, write.keys().count());
    let changed = written.changes.iter().map(|change| &change.place.key);
    let changed: BTreeSet<_> = changed.filter(|key| key.keyspace() == write.keyspace).collect();
    require(NAME, changed.len() == keys, || format!("{dot} writes {changed:?} of a batch of {keys} keys"))?;
    let may_misroute = write.is_plain() && model.policy(write.keyspace, &written.saw) == RoutingPolicy::Prefer;
    write.keys().try_for_each(|key| {
        let owner = model.owner(write.keyspace, key, &written.saw);
        let is_allowed = match owner {
            Owner::Server(server_id) => server_id == dot.origin.server_id || may_misroute,
            Owner::Anyone => write.commit.conditions.is_empty(),
            Owner::Nobody => false,
        };
        require(NAME, is_allowed, || format!("{dot} writes key {key} of {}, whose owner is {owner:?}", write.keyspace))
    })
}
