//! Writing the boundaries and the routing policy of a keyspace.
//!
//! The present owner writes a move. Any node can write a forced move, `ranges set`, `pin` and `unpin`. Boundaries last
//! as long as their keyspace and its order.
//!
//! Every change also writes the keyspace's *assignment* record. A move by the present owner repeats the record's value,
//! and any other change hashes the new map into it. Different siblings of that record, or of a boundary, raise the
//! alarm `ranges-lost`.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::append_encoded;
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::ranges::{RangesView, RoutingCounts};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord};
use polyarch_model::cluster::ownership::{Boundary, Ownership, assignment_key, order_key, routing_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::{KeyOrder, KeyRange, Owner, RoutingPolicy};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision, system_change};

/// The most boundaries that a node writes for one keyspace.
const BOUNDARIES_MAX: usize = 1_024;

/// The owner from each position on.
type Owners = BTreeMap<Bytes, Owner>;

/// How keys get their new owners.
#[derive(Clone, Copy)]
enum Transfer {
    /// Their present owner gives them away. Concurrent handovers concern different keys, so they all hold.
    Handover,
    /// Any other change. Merged with a concurrent one, it can give a map that no operator has set.
    Assignment,
}

impl<S: Storage> CatalogEditor<'_, S> {
    /// Gives each range to its server. All other keys get [`Owner::Nobody`].
    pub(in crate::replica) fn set_ranges(
        &mut self,
        name: &str,
        mut ranges: Vec<(KeyRange, u32)>,
    ) -> Result<Decision, Refusal> {
        let keyspace = self.keyspace_for_ranges(name)?;
        let order = ranges.first().map(|(range, _)| range.order()).ok_or_else(|| invalid("no range is given"))?;
        ranges.sort_by(|(one, _), (other, _)| one.start().cmp(other.start()));
        for (range, server_id) in &ranges {
            self.check_range(range.clone(), *server_id)?;
            if range.order() != order {
                return Err(invalid("integer ranges and byte ranges cannot be mixed"));
            }
        }
        let overlaps = |(first, _): &(KeyRange, u32), (next, _): &(KeyRange, u32)| {
            first.end().is_none_or(|end| end > next.start())
        };
        if let Some([(one, its), (other, others)]) = ranges.windows(2).find(|pair| overlaps(&pair[0], &pair[1])) {
            return Err(invalid(format!("the ranges {one}={its} and {other}={others} overlap")));
        }
        let mut owners = ownership_of(self.view.catalog, keyspace).owners();
        if let Err(refusal) = self.check_order(keyspace, order) {
            // The marks of ids belong to the integer boundaries.
            if order == KeyOrder::Bytes || self.has_documents(keyspace)? {
                return Err(refusal);
            }
            owners.clear();
        }
        owners.insert(Bytes::new(), Owner::Nobody);
        owners.values_mut().for_each(|owner| *owner = Owner::Nobody);
        ranges.iter().for_each(|(range, server_id)| assign(&mut owners, range, Owner::Server(*server_id)));
        self.write_owners(keyspace, Some(order), &owners, Transfer::Assignment)
    }

    /// Gives all keys to one server, or with `None` to anyone.
    pub(in crate::replica) fn pin(&mut self, name: &str, to: Option<u32>) -> Result<Decision, Refusal> {
        let keyspace = self.keyspace_for_ranges(name)?;
        let mut owners = ownership_of(self.view.catalog, keyspace).owners();
        if let Some(server_id) = to {
            self.check_owner("all keys", server_id)?;
            owners.insert(Bytes::new(), Owner::Anyone);
        }
        owners.values_mut().for_each(|owner| *owner = to.map_or(Owner::Anyone, Owner::Server));
        self.write_owners(keyspace, ownership_of(self.view.catalog, keyspace).order(), &owners, Transfer::Assignment)
    }

    /// Gives one range to a server. If the present owner runs this, the write set depends on all its earlier writes, so
    /// the new owner has the data before it learns that it owns the range.
    pub(in crate::replica) fn move_range(&mut self, name: &str, range: KeyRange, to: u32) -> Result<Decision, Refusal> {
        let (keyspace, range) = self.check_move(name, range, to)?;
        let mut owners = ownership_of(self.view.catalog, keyspace).owners();
        let mut kept = owners.clone();
        assign(&mut kept, &range, Owner::Server(self.view.config.server_id));
        let is_owner = kept.iter().all(|(start, owner)| owner_at(&owners, start) == *owner);
        let transfer = if is_owner { Transfer::Handover } else { Transfer::Assignment };
        assign(&mut owners, &range, Owner::Server(to));
        self.write_owners(keyspace, Some(range.order()), &owners, transfer)
    }

    pub(in crate::replica) fn check_move(
        &self,
        name: &str,
        range: KeyRange,
        to: u32,
    ) -> Result<(KeyspaceId, KeyRange), Refusal> {
        let keyspace = self.keyspace_for_ranges(name)?;
        let range = self.check_range(range, to)?;
        self.check_order(keyspace, range.order())?;
        Ok((keyspace, range))
    }

    pub(in crate::replica) fn set_policy(&mut self, name: &str, policy: RoutingPolicy) -> Result<Decision, Refusal> {
        let keyspace = self.keyspace_for_ranges(name)?;
        self.put(routing_key(keyspace), &SystemRecord::Routing(policy))
    }

    fn keyspace_for_ranges(&self, name: &str) -> Result<KeyspaceId, Refusal> {
        self.admission.check_administrable()?;
        self.view.check_not_certified(name, "key ownership")?;
        self.view.keyspace_id(name)
    }

    fn check_range(&self, range: KeyRange, server_id: u32) -> Result<KeyRange, Refusal> {
        let range = range.checked().map_err(invalid)?;
        self.check_owner(&format!("the range {range}"), server_id)?;
        Ok(range)
    }

    fn check_order(&self, keyspace: KeyspaceId, wanted: KeyOrder) -> Result<(), Refusal> {
        match self.view.catalog.ownership(keyspace).and_then(Ownership::order) {
            Some(order) if order != wanted => Err(invalid(format!(
                "the ranges of keyspace `{}` are in {} order, which cannot change. Only an empty keyspace can \
                 go from bytes to integers, with `polyarch ranges set`",
                self.view.catalog.name_of(keyspace),
                order.as_str()
            ))),
            _ => Ok(()),
        }
    }

    fn check_owner(&self, keys: &str, server_id: u32) -> Result<(), Refusal> {
        match self.view.catalog.member(server_id).map(|member| member.status) {
            Some(status) if status.takes_writes() => Ok(()),
            Some(status) => Err(invalid(format!("member {server_id} is {status} and cannot own {keys}"))),
            None => Err(invalid(format!("server {server_id} is not a member and cannot own {keys}"))),
        }
    }

    /// Writes the boundaries that differ or are in conflict. The others keep their confirmation.
    fn write_owners(
        &mut self,
        keyspace: KeyspaceId,
        order: Option<KeyOrder>,
        owners: &Owners,
        transfer: Transfer,
    ) -> Result<Decision, Refusal> {
        let ownership = ownership_of(self.view.catalog, keyspace);
        let mut held = ownership.owners();
        let mut changes = Vec::new();
        if ownership.order().is_some() && ownership.order() != order {
            let replaced = held.split_off(&b"\0"[..]).into_iter();
            let keys = replaced.map(|(start, owner)| boundary(keyspace, ownership.order(), &start, owner).key());
            changes = self.system_deletes(keys)?;
        }
        if owners.len() > BOUNDARIES_MAX.max(held.len()) {
            let len = owners.len();
            return Err(invalid(format!(
                "the keyspace would have {len} range boundaries, the limit is {BOUNDARIES_MAX}"
            )));
        }
        let is_current = |key: &Bytes, is_equal: bool| is_equal && !ownership.losers().contains_key(key);
        let mut records: Vec<_> =
            order.map(|order| (order_key(keyspace), SystemRecord::RangeOrder(order))).into_iter().collect();
        records.retain(|(key, _)| !is_current(key, ownership.order() == order));
        for (start, owner) in owners {
            let boundary = boundary(keyspace, order, start, *owner);
            if !is_current(&boundary.key(), held.get(start) == Some(owner)) {
                records.push((boundary.key(), SystemRecord::Boundary(boundary)));
            }
        }
        let key = assignment_key(keyspace);
        if !is_current(&key, records.is_empty()) {
            // A handover writes the record too, so that it becomes a sibling of a concurrent assignment.
            let hash = match transfer {
                Transfer::Handover => ownership.assignment(),
                Transfer::Assignment => assignment_hash(ownership.assignment(), order, owners),
            };
            records.push((key, SystemRecord::Assignment(hash)));
        }
        for (key, record) in records {
            let held = self.held(&key)?;
            changes.push(system_change(key, held, &record));
        }
        self.view.check_length(&changes)?;
        if changes.is_empty() { Ok(Decision::Nothing) } else { Ok(Decision::write(changes)) }
    }

    /// The records that give keyspace `to` the ranges and the policy of `from`.
    pub(super) fn ownership_records(&self, from: KeyspaceId, to: KeyspaceId) -> Vec<Change> {
        let Some(ownership) = self.view.catalog.ownership(from) else { return Vec::new() };
        let boundaries =
            ownership.owners().into_iter().map(|(start, owner)| boundary(to, ownership.order(), &start, owner));
        let records = boundaries.map(|boundary| (boundary.key(), SystemRecord::Boundary(boundary)));
        let order = ownership.order().map(|order| (order_key(to), SystemRecord::RangeOrder(order)));
        let records = records.chain(order).chain([(routing_key(to), SystemRecord::Routing(ownership.policy()))]);
        records.map(|(key, record)| system_change(key, Vec::new(), &record)).collect()
    }
}

/// The ranges of the keyspace with this name. `counts` returns the routing counts of a keyspace.
pub(in crate::replica) fn ranges_view(
    catalog: &Catalog,
    name: &str,
    counts: impl FnOnce(KeyspaceId) -> RoutingCounts,
) -> Result<RangesView, Refusal> {
    let (keyspace, _) = catalog.keyspace(name).ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned()))?;
    let ownership = ownership_of(catalog, keyspace);
    Ok(RangesView::new(keyspace, &ownership, counts(keyspace)))
}

fn ownership_of(catalog: &Catalog, keyspace: KeyspaceId) -> Ownership {
    catalog.ownership(keyspace).cloned().unwrap_or_else(|| Ownership::new(keyspace))
}

fn invalid(problem: impl std::fmt::Display) -> Refusal {
    Refusal::InvalidRange(problem.to_string().into())
}

fn boundary(keyspace: KeyspaceId, order: Option<KeyOrder>, start: &Bytes, owner: Owner) -> Boundary {
    Boundary { keyspace, order: order.filter(|_| !start.is_empty()), start: start.clone(), owner }
}

/// The hash after an assignment. Members that concurrently set the same map compute the same hash.
fn assignment_hash(previous: [u8; 16], order: Option<KeyOrder>, owners: &Owners) -> [u8; 16] {
    let mut bytes = Vec::new();
    append_encoded(&(previous, order, owners), &mut bytes);
    *blake3::hash(&bytes).as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes")
}

fn owner_at(owners: &Owners, position: &Bytes) -> Owner {
    owners.range(..=position.clone()).next_back().map_or(Owner::Anyone, |(_, owner)| *owner)
}

/// Gives a range to `owner`, and leaves all other keys with their owners.
fn assign(owners: &mut Owners, range: &KeyRange, owner: Owner) {
    if let Some(end) = range.end() {
        owners.insert(end.clone(), owner_at(owners, end));
    }
    owners.insert(range.start().clone(), owner);
    let inside =
        owners.range_mut(range.start().clone()..).take_while(|(start, _)| range.end().is_none_or(|end| *start < end));
    inside.for_each(|(_, held)| *held = owner);
}

/// One alarm for each write set whose ranges or policy lost against a concurrent one.
pub(in crate::replica) fn lost_range_alarms(catalog: &Catalog) -> Vec<Event> {
    let losers =
        catalog.ownerships().flat_map(|(keyspace, held)| held.losers().values().map(move |dot| (keyspace, *dot)));
    let losers: std::collections::BTreeSet<_> = losers.collect();
    losers.into_iter().map(|(keyspace, dot)| Event::RangesLost { keyspace: catalog.name_of(keyspace), dot }).collect()
}
