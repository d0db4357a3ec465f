//! Revoked machines and copies of sites. The root records them, so that their alarms outlast their dials.

use std::sync::Arc;
use std::time::Duration;

use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Request, Verb};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::enrolment::RevokedMachine;
use polyarch_model::cluster::topology::Topology;
use polyarch_transport::Endpoint;
use tokio::time::sleep;
use tracing::debug;

use crate::service::Service;

const INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Records the dials, and logs new alarms. It runs in the root until the task is aborted.
    pub(crate) async fn watch_revoked_machines(self: Arc<Self>, endpoint: Endpoint) {
        let mut logged = Vec::new();
        loop {
            sleep(INTERVAL).await;
            for dial in endpoint.take_revoked_dials() {
                let machine = RevokedMachine::new(dial.server_id, dial.key.0, dial.address.to_string());
                let request = Request::command(Command::RecordRevokedMachine(Box::new(machine)), 0);
                if let Err(refusal) = self.connect_as("sites", Verb::Administer).call(request).await {
                    debug!(%refusal, "cannot record a revoked machine; retrying at its next dial");
                }
            }
            let active = self.machine_alarms();
            for alarm in active.iter().filter(|alarm| !logged.contains(*alarm)) {
                self.access.certificates.log(alarm.clone());
            }
            logged = active;
        }
    }

    /// In a star, only the hubs have these alarms.
    pub(in crate::service) fn machine_alarms(&self) -> Vec<Event> {
        let catalog = self.view.published().catalog;
        if matches!(catalog.topology(), Topology::Star { .. }) && !self.is_hub() {
            return Vec::new();
        }
        alarms_of(&catalog, |_| true)
    }
}

/// The alarms for the machines of the selected servers.
pub(super) fn alarms_of(root: &Catalog, is_selected: impl Fn(u32) -> bool) -> Vec<Event> {
    let name = |server_id| root.site_name(server_id).to_owned();
    let mut alarms = Vec::new();
    for machine in root.revoked_machines().filter(|machine| is_selected(machine.server_id)) {
        let RevokedMachine { server_id, address, .. } = machine.clone();
        alarms.push(Event::RevokedMachine {
            server_id,
            name: name(server_id),
            address,
            is_restricted: root.restriction(server_id).is_some(),
        });
    }
    for (&server_id, copy) in root.enrolment().copies.iter().filter(|(server_id, _)| is_selected(**server_id)) {
        alarms.push(Event::SiteCopied { server_id, name: name(server_id), addresses: copy.addresses.clone() });
    }
    alarms
}
