//! The preparation of scripts at the client's node.

use std::collections::BTreeSet;

use polyarch_protocol::redis::Commands;
use polyarch_protocol::users::Access;
use polyarch_redis::{CHANNELS, ScriptGrants};

use crate::service::Service;
use crate::service::access::permissions::Permissions;

impl Service {
    /// Gives each script of a request its text and the client's grants, in place of any that the client has sent.
    pub(in crate::service) fn prepare_scripts(&self, request: &mut Commands, permissions: &Permissions) {
        let mut included = BTreeSet::new();
        for (database, invocation) in request.scripts_mut() {
            let grants = ScriptGrants::new(
                permissions.prefixes(database.keyspace(), Access::Read),
                permissions.prefixes(database.keyspace(), Access::Write),
                permissions.prefixes(CHANNELS, Access::Write),
            );
            self.scripts.with_user(permissions.client_name(), permissions.generation(), |texts| {
                invocation.prepare_script(texts, grants, &mut included);
            });
        }
    }
}
