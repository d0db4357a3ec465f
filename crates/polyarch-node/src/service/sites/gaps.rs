//! The check that precedes a total: whether this node has all writes of the other holders.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use polyarch_model::api::admin::Command;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::sites::Gaps;
use polyarch_model::api::{Refusal, Report, Request, Response, Verb};

use super::revoked;
use crate::access::permissions::Permissions;
use crate::service::Service;

const WAIT_MS: u32 = 5_000;
/// If a holder is unreachable, the check fails anyway. The others get this long.
const SHORT_WAIT_MS: u32 = 500;
/// Any login can ask, and must leave barriers for administrators.
pub(super) const RUNNING_MAX: usize = 16;

impl Service {
    pub(super) async fn gaps(self: &Arc<Self>, permissions: &Permissions) -> Result<Gaps, Refusal> {
        if self.scope.placement.is_none() {
            return Err(Refusal::Placement("only the holders of a placement can be asked".to_owned()));
        }
        let _permit = self.sites.checks.acquire().await.map_err(|_| Refusal::Stopping)?;
        let catalog = self.view.published().catalog;
        let reachable = self.sites.router.reachable();
        let mut writing = catalog.members().filter(|member| !member.status.has_left());
        let is_whole =
            writing.all(|member| member.server_id == self.server_id || reachable.contains(&member.server_id));
        let timeout_ms = if is_whole { WAIT_MS } else { SHORT_WAIT_MS };
        let connection = self.connect_as("sites", Verb::Administer);
        let mut gaps = Gaps::default();
        let barrier = connection.call(Request::command(Command::Barrier { keyspace: None }, timeout_ms));
        // Two processes may dial only another hub, or each its own.
        let timeout = Duration::from_millis(timeout_ms.into());
        let of_others = join_all(reachable.iter().map(|holder| self.alarms_of(*holder, timeout)));
        let (barrier, of_others) = tokio::join!(barrier, of_others);
        match barrier {
            Err(Refusal::MembersMissing { missing }) => gaps.missing = missing,
            // The alarm below reports that.
            Ok(_) | Err(Refusal::Twin { .. }) => {}
            Err(refusal @ (Refusal::Stuck | Refusal::Stopping)) => return Err(refusal),
            Err(refusal) => gaps.alarms.push(format!("member {} cannot ask the holders: {refusal}", self.server_id)),
        }
        let Response::Alarms(own) = connection.call(Report::Alarms).await? else {
            return Err(RequestError::Unsupported.into());
        };
        let mut alarms = own.into_iter().chain(of_others.into_iter().flatten());
        gaps.alarms.extend(alarms.find(|alarm| alarm.name == "twin").map(|alarm| alarm.text));
        let root = self.scope.root_catalog.borrow().clone();
        let of_holders = revoked::alarms_of(&root, |server_id| catalog.member(server_id).is_some());
        gaps.alarms.extend(of_holders.iter().map(ToString::to_string));
        if permissions.require_operator().is_err() && !gaps.alarms.is_empty() {
            gaps.alarms = vec!["a holder has an alarm, which `polyarch alarms` shows to an operator".to_owned()];
        }
        Ok(gaps)
    }
}
