//! Scripts at the client's node: their preparation, and `SCRIPT KILL`.

use std::collections::BTreeSet;

use polyarch_model::api::redis::{Commands, Mode};
use polyarch_model::api::users::Access;
use polyarch_model::api::{Request, Response, Written};
use polyarch_protocol::call::KillOutcome;
use polyarch_redis::{CHANNELS, ErrorReply, ScriptGrants, Value};

use super::Redis;
use crate::access::permissions::Permissions;
use crate::access::roles::Verb;
use crate::view::View;

impl Redis {
    /// Gives each script of a request its text, its caller and the client's grants, in place of any that the client has sent.
    pub(in crate::service) fn prepare_scripts(
        &self,
        request: &mut Commands,
        connection: u64,
        permissions: &Permissions,
    ) {
        let mut included = BTreeSet::new();
        for (database, invocation) in request.scripts_mut() {
            let grants = ScriptGrants::new(
                permissions.prefixes(database.keyspace(), Access::Read),
                permissions.prefixes(database.keyspace(), Access::Write),
                permissions.prefixes(CHANNELS, Access::Write),
            );
            self.scripts.with_user(permissions.script_owner(), permissions.generation(), |texts| {
                invocation.prepare_script(texts, grants, &mut included);
            });
            invocation.set_caller(self.script_runs.add_connection(connection), permissions.script_owner());
        }
    }

    /// Runs a request for which [`is_script_kill`] holds.
    pub(in crate::service) async fn kill_script(
        &self,
        request: &Commands,
        permissions: &Permissions,
        view: &View,
    ) -> Response {
        let user = (!permissions.has(Verb::Administer)).then(|| permissions.script_owner());
        let reply = match self.script_runs.kill(user).await {
            Ok(KillOutcome::Killed) => Ok(Value::OK),
            Ok(KillOutcome::Forbidden) => {
                Err(ErrorReply::fixed("NOPERM the script belongs to another user. An administrator can end it"))
            }
            Ok(_) => Err(ErrorReply::fixed("NOTBUSY No scripts in execution right now.")),
            Err(silent) => Err(ErrorReply::new(format_args!(
                "members {silent:?} did not respond in time, and no other member runs a script that this user can end"
            ))),
        };
        let written = Written { dot: None, hlc: None, token: view.published().token };
        Response::Replies(request.replies(vec![reply.unwrap_or_else(Value::Error)], written))
    }
}

/// Whether a request is only `SCRIPT KILL`, which waits neither for the driver nor for a leader.
pub(in crate::service) fn is_script_kill(request: &Request) -> bool {
    let Request::Redis(request) = request else { return false };
    request.mode == Mode::Single && matches!(request.invocations(), [(_, only)] if only.is_script_kill())
}
