//! The restriction of listings and watches to the keys that a user may read.

use polyarch_model::api::Response;
use polyarch_model::api::users::Access;
use polyarch_model::api::watch::WriteEvent;

use super::permissions::Permissions;
use super::roles::Verb;

impl Permissions {
    /// Removes the keyspaces that the client has no access to from a listing.
    pub(crate) fn filter_listing(&self, response: &mut Response) {
        match response {
            _ if self.may_inspect() => {}
            Response::Keyspaces(all) => all.retain(|keyspace| self.allows_some(&keyspace.name, Access::Read)),
            // A rate names keys from all of its keyspace.
            Response::ConflictRates(all) => all.retain(|rate| self.allows(&rate.keyspace, b"", Access::Read)),
            _ => {}
        }
    }

    /// Removes the changes that the client may not read from the events of one watch.
    pub(crate) fn filter_events(&self, events: &mut Vec<WriteEvent>) {
        let Some(first) = events.first().filter(|_| !self.has(Verb::Read)) else { return };
        let prefixes = self.prefixes(&first.cursor.keyspace().to_string(), Access::Read);
        events.retain_mut(|event| {
            event.changes.retain(|change| prefixes.iter().any(|prefix| change.key.starts_with(prefix)));
            !event.changes.is_empty()
        });
    }
}
