//! The check that precedes a total: whether this node has all writes of the other holders.

use std::sync::Arc;

use polyarch_protocol::admin::Command;
use polyarch_protocol::client::{Refusal, Request, Response, Verb};
use polyarch_protocol::sites::Gaps;

use super::revoked::alarm_of;
use crate::service::Service;

const WAIT_MS: u32 = 5_000;
/// If a holder is unreachable, the check fails anyway. The others get this long.
const SHORT_WAIT_MS: u32 = 500;
/// Any login can ask, and must leave barriers for administrators.
pub(super) const RUNNING_MAX: usize = 16;

impl Service {
    pub(super) async fn gaps(self: &Arc<Self>) -> Result<Gaps, Refusal> {
        let _permit = self.sites.checks.acquire().await.map_err(|_| Refusal::Stopping)?;
        let catalog = self.view.published().catalog;
        let reachable = self.sites.router.reachable();
        let mut writing = catalog.members().filter(|member| !member.status.has_left());
        let is_whole =
            writing.all(|member| member.server_id == self.server_id || reachable.contains(&member.server_id));
        let timeout_ms = if is_whole { WAIT_MS } else { SHORT_WAIT_MS };
        let connection = self.connect_as("sites", Verb::Administer);
        let mut gaps = Gaps::default();
        match connection.call(Request::Administer { command: Command::Barrier { keyspace: None }, timeout_ms }).await {
            Err(Refusal::MembersMissing { missing }) => gaps.missing = missing,
            // The alarm below reports that.
            Ok(_) | Err(Refusal::Twin { .. }) => {}
            Err(refusal @ (Refusal::Stuck | Refusal::Stopping)) => return Err(refusal),
            Err(refusal) => gaps.alarms.push(format!("member {} cannot ask the holders: {refusal}", self.server_id)),
        }
        if let Response::Alarms(alarms) = connection.call(Request::Alarms).await? {
            gaps.alarms.extend(alarms.into_iter().filter(|alarm| alarm.name == "twin").map(|alarm| alarm.text));
        }
        let root = self.scope.root_catalog.borrow().clone();
        let of_holders = root.revoked_machines().filter(|machine| catalog.member(machine.server_id).is_some());
        gaps.alarms.extend(of_holders.map(|machine| alarm_of(machine, &root).to_string()));
        Ok(gaps)
    }
}
