//! The keys that selected certified transactions tie together. They are reverted in one transaction, or not at all.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Dot;
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_model::model::write_set::{Change, WriteSet};

use crate::cell::Form;
use crate::replay::KeyName;

/// Transactions that share a key are in one group.
#[derive(Default)]
pub(crate) struct Transactions {
    group_of: BTreeMap<KeyName, usize>,
    pub(crate) groups: Vec<Group>,
}

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) keys: Vec<KeyName>,
    /// A transaction that also changed a key outside the selection.
    pub(crate) split: Option<Dot>,
}

impl Transactions {
    /// Adds the selected keys of a transaction.
    pub(crate) fn add(&mut self, names: &BTreeSet<KeyName>, split: Option<Dot>) {
        let mut joined: BTreeSet<usize> = names.iter().filter_map(|name| self.group_of.get(name)).copied().collect();
        let largest = joined.iter().copied().max_by_key(|index| self.groups[*index].keys.len());
        let target = largest.unwrap_or(self.groups.len());
        self.groups.resize_with(self.groups.len().max(target + 1), Group::default);
        joined.remove(&target);
        let mut added = vec![Group { keys: names.iter().cloned().collect(), split }];
        added.extend(joined.into_iter().map(|index| std::mem::take(&mut self.groups[index])));
        let group = &mut self.groups[target];
        for Group { keys, split } in added {
            group.split = group.split.or(split);
            group
                .keys
                .extend(keys.into_iter().filter(|name| self.group_of.insert(name.clone(), target) != Some(target)));
        }
    }

    pub(crate) fn group(&self, name: &KeyName) -> Option<&Group> {
        self.group_of.get(name).map(|index| &self.groups[*index])
    }

    /// Divides keys into the units that are planned and written together. A unit has all keys of its group.
    pub(crate) fn units<'a>(&self, names: impl IntoIterator<Item = &'a KeyName>) -> Vec<Vec<KeyName>> {
        let mut listed = BTreeSet::new();
        let unit = |name: &KeyName| match self.group_of.get(name) {
            Some(index) => listed.insert(*index).then(|| self.groups[*index].keys.clone()),
            None => Some(vec![name.clone()]),
        };
        names.into_iter().filter_map(unit).collect()
    }
}

pub(crate) fn is_certified(dot: Dot) -> bool {
    dot.origin.server_id == CERTIFIED_SERVER_ID
}

/// Whether the keys of a write set belong together. Those of a Redis flush do not.
pub(crate) fn is_transaction(write_set: &WriteSet) -> bool {
    let stores = |change: &Change| change.effect.value().is_some() && Form::Redis.is_content(&change.field);
    let mut changes = write_set.changes.iter().filter(|change| change.keyspace.is_of_clients());
    is_certified(write_set.dot) && changes.any(|change| !change.keyspace.is_redis() || stores(change))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_that_share_a_key_are_one_unit() {
        let names = |keys: &str| keys.bytes().map(|key| (0, vec![key].into())).collect::<BTreeSet<KeyName>>();
        let split = "0-9f2c01ab:7".parse().ok();
        let mut transactions = Transactions::default();
        for (keys, split) in [("ab", split), ("cde", None), ("xy", None), ("bcf", None)] {
            transactions.add(&names(keys), split);
        }
        let mut units = transactions.units(&names("aekx"));
        units.iter_mut().for_each(|unit| unit.sort());
        assert_eq!(units, ["abcdef", "k", "xy"].map(|keys| Vec::from_iter(names(keys))));
        assert_eq!([0, 2].map(|unit| transactions.group(&units[unit][1]).unwrap().split), [split, None]);
    }
}
