//! The records that a group will read, as far as that is known before it runs.

use bytes::Bytes;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::limits::wire::KEY_BYTES_MAX;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::{Input, Work};
use polyarch_redis::Place;

use crate::channels::ToDriver;

/// Records that are read much earlier could leave the backend's cache before their use.
const KEYS_MAX: usize = 4_096;
/// A peer's longer write set is not decoded a second time.
const WRITE_SET_BYTES_MAX: usize = 256 << 10;

struct Keys<'a> {
    catalog: &'a Catalog,
    found: Vec<RecordKey>,
}

/// In the order of their use. Of a client's Redis key, that is only the head.
pub(super) fn of_group(group: &[ToDriver], catalog: &Catalog) -> Vec<RecordKey> {
    let mut keys = Keys { catalog, found: Vec::new() };
    for message in group {
        match message {
            ToDriver::Input(input) => keys.add_input(input),
            ToDriver::Requests(inputs) | ToDriver::ParsedRequests(inputs, _) => {
                inputs.iter().for_each(|input| keys.add_input(input));
            }
            _ => {}
        }
    }
    keys.found
}

impl Keys<'_> {
    fn add_input(&mut self, input: &Input) {
        match input {
            Input::Edit(_, edits, _) => {
                self.add_named(edits.iter().map(|edit| (&*edit.keyspace, &edit.key)));
            }
            Input::Submit(_, submission) => match &submission.work {
                Work::Commit(commit) => self.add_named(commit.keys()),
                Work::Commands(commands) => {
                    self.add_named(commands.keys().map(|(database, key)| (database.keyspace(), key)));
                }
                _ => {}
            },
            Input::FeedGroup { write_sets, .. } => {
                let short = write_sets.iter().filter(|bytes| bytes.len() <= WRITE_SET_BYTES_MAX);
                let changes = short.filter_map(|bytes| WriteSet::decode(bytes).ok()).flat_map(|one| one.changes);
                self.add(changes.map(|change| change.record_key()));
            }
            _ => {}
        }
    }

    /// Adds clients' keys, each with the name of its keyspace.
    fn add_named<'k>(&mut self, keys: impl Iterator<Item = (&'k str, &'k Bytes)>) {
        let catalog = self.catalog;
        self.add(keys.take(KEYS_MAX).filter_map(|(keyspace, key)| record_key(catalog, keyspace, key)));
    }

    fn add(&mut self, keys: impl Iterator<Item = RecordKey>) {
        let room = KEYS_MAX - self.found.len();
        self.found.extend(keys.take(room));
    }
}

fn record_key(catalog: &Catalog, keyspace: &str, key: &[u8]) -> Option<RecordKey> {
    // The replica will reject the request.
    if key.len() > KEY_BYTES_MAX {
        return None;
    }
    let (id, definition) = catalog.keyspace(keyspace)?;
    if id.is_redis() {
        return Some(RecordKey::new(id, &Place::head(key)));
    }
    // A set has only the records of its elements.
    (definition.kind != KeyspaceKind::Set).then(|| RecordKey::new(id, key))
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin, Record, Sibling};
    use polyarch_model::api::Supersede;
    use polyarch_model::api::edit::{Action, Edit};
    use polyarch_model::api::redis::{Commands, DatabaseId};
    use polyarch_model::cluster::catalog::{KeyspaceDefinition, SystemRecord, keyspace_key};
    use polyarch_model::model::keyspace::KeyspaceId;
    use polyarch_model::model::write_set::{Change, Dependencies, Effect};
    use polyarch_protocol::{LinkId, RequestTag};
    use polyarch_redis::Invocation;

    use super::*;

    const DOT: Dot = Dot::new(Origin::new(1, 1), 2);
    const PLAIN: KeyspaceId = KeyspaceId { dot: DOT, index: 0 };
    const DATABASE: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(0, 0), 7), index: 1 };
    const TAG: RequestTag = RequestTag { connection: 1, request: 1 };

    fn catalog() -> Catalog {
        let records = [(DATABASE, "redis-0"), (PLAIN, "plain")].map(|(id, name)| {
            let definition = KeyspaceDefinition { name: name.into(), kind: KeyspaceKind::Lww, created: Hlc::default() };
            let value = SystemRecord::Keyspace(definition).encode();
            let mut record = Record::default();
            record.add_siblings(&FieldPath::opaque(), [Sibling { dot: DOT, hlc: Hlc::default(), value }]);
            (RecordKey::new(KeyspaceId::SYSTEM, &keyspace_key(id)), record)
        });
        Catalog::load(&records)
    }

    fn delete(keyspace: &str) -> Input {
        let edit =
            Edit { keyspace: keyspace.into(), key: "a".into(), action: Action::Delete, supersede: Supersede::Held };
        Input::Edit(TAG, vec![edit], None)
    }

    #[test]
    fn a_group_names_the_records_of_edits_commands_and_feeds_up_to_a_limit() {
        let set = Commands::in_database(DatabaseId::default(), [Invocation::new(["SET", "b", "v"]).unwrap()]).unwrap();
        let set = Input::Submit(TAG, Box::new(Work::Commands(set).into()));
        let change = Change {
            keyspace: PLAIN,
            key: "c".into(),
            field: FieldPath::opaque(),
            supersedes: Vec::new(),
            effect: Effect::Delete,
        };
        let dependencies = Dependencies::Changed(AppliedSet::new());
        let write_set = WriteSet { dot: DOT, hlc: Hlc::default(), dependencies, changes: vec![change] };
        let write_sets = vec!["malformed".into(), write_set.encode()];
        let feed = Input::FeedGroup { link: LinkId(1), subscription: 1, write_sets };
        let group = [ToDriver::Requests(vec![delete("plain"), delete("unknown"), set]), feed.into()];
        let keys = [RecordKey::new(PLAIN, b"a"), RecordKey::new(DATABASE, b"kb"), RecordKey::new(PLAIN, b"c")];
        assert_eq!(of_group(&group, &catalog()), keys);

        let many = ToDriver::Requests(vec![delete("plain"); KEYS_MAX + 1]);
        assert_eq!(of_group(&[many], &catalog()).len(), KEYS_MAX);
    }
}
