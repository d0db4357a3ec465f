//! The first step of a start, which opens the data directory and the replica.

use std::time::Instant;

use polyarch_crdt::merge::MergeRules;
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{CoordinationConfig, Replica, ReplicaConfig};
use polyarch_store::{DiskStore, LogFinding, OpenReport, Salvage, StateReport};
use tracing::{error, info, warn};

use crate::config::derived::{now, replica_config, store_config};
use crate::config::settings::{NodeSettings, RestartCheck};
use crate::directory::availability_files::AvailabilityFiles;
use crate::directory::identity::NodeIdentity;
use crate::directory::markers::Markers;
use crate::error::StartError;
use crate::host::descriptors;
use crate::lifecycle::rebuild::rebuild_if_requested;
use crate::view::{LogReader, Published, Reader};

/// An open data directory.
pub(crate) struct Data {
    pub(super) cluster_id: ClusterId,
    pub(super) replica: Replica<DiskStore>,
    pub(super) log: LogReader,
    pub(super) records: Reader,
    pub(super) markers: Markers,
    pub(super) salvage: Result<Option<Salvage>, String>,
    /// The damage of a state store that this start has set aside.
    pub(super) rebuilt: Option<String>,
    pub(super) availability_files: AvailabilityFiles,
}

impl Data {
    /// Locks the directory and recovers its data.
    pub(crate) fn open(
        settings: &NodeSettings,
        identity: NodeIdentity,
        rules: &MergeRules,
    ) -> Result<Self, StartError> {
        let config = &settings.config;
        let server_id = identity.server_id;
        let cluster_id = identity.parsed_cluster_id().expect("NodeIdentity::read checks it");
        let mut store_config = store_config(config);
        store_config.state.open_files_max = cluster_id.is_of_placement().then_some(descriptors::PLACEMENT_TABLES);
        let rebuilt = rebuild_if_requested(&config.data_dir, &store_config)?;
        let (mut store, frontier, report) = settings.open_store(&store_config)?;
        log_report(&report, rebuilt.is_some());
        store.begin_log_check(log_finding).map_err(StartError::Thread)?;
        let log = store.log_reader();
        let records = store.reader();
        let own_rules = rules.registered().map(|(name, version)| (name.to_owned(), version)).collect();
        let mut markers = Markers::open(&config.data_dir, identity, settings.cluster.restart_check)?;
        let coordination = CoordinationConfig {
            has_peers: !config.other_peers().is_empty(),
            is_confirmed: markers.confirmed().is_some() && settings.cluster.restart_check == RestartCheck::TrustDisk,
            was_confirmed: markers.confirmed().is_some(),
            confirmed_tenures: markers.confirmed().unwrap_or_default().to_vec(),
            confirms_early: true,
            corrects_time: true,
            expiry_grace_ms: u64::from(settings.cluster.expiry_grace_hours) * 3_600_000,
            ..CoordinationConfig::default()
        };
        let replica_config =
            ReplicaConfig { merge_rules: own_rules, coordination, ..replica_config(config, server_id, cluster_id) };
        let mut replica = Replica::open(replica_config, store, frontier, now()).map_err(StartError::Storage)?;
        replica.set_cache_databases(settings.redis.cache_databases.clone());
        replica.limit_indexes((settings.redis.index_mib as usize) << 20);
        replica.limit_redis_sizes(settings.redis_limits());
        let opened = Instant::now();
        replica.limit_redis_time(settings.script_time_max(), move || opened.elapsed());
        markers.raise_format(&replica);
        let salvage = Salvage::open(&config.data_dir).map_err(|error| error.to_string());
        let has_salvage = !matches!(salvage, Ok(None));
        let availability_files = AvailabilityFiles::open(&config.data_dir, &mut replica, has_salvage)?;
        Ok(Self { cluster_id, replica, log, records, markers, salvage, rebuilt, availability_files })
    }

    /// Sets what the root's certificate and the operator have decided about trust.
    pub(crate) fn set_trust(&mut self, is_restricted: bool, loads_from_sites: bool) {
        if is_restricted {
            self.replica.note_restricted(self.replica.server_id(), Vec::new());
        }
        if loads_from_sites && self.replica.is_loading() {
            self.replica.load_from_sites(now());
        }
    }

    /// The recovered state, as readers first see it.
    pub(crate) fn published(&self) -> Published {
        let replica = &self.replica;
        Published::new(replica.durable_applied().clone(), replica.catalog().clone(), replica.storage().durable_end())
    }
}

fn log_report(report: &OpenReport, is_rebuilt: bool) {
    info!(replayed = report.replayed, from = %report.replayed_from, "opened the data directory");
    match &report.state {
        StateReport::New | StateReport::Intact => {}
        // The state store is empty, and the cause is logged already.
        StateReport::Behind { .. } if is_rebuilt => {}
        StateReport::Behind { held, mark } => {
            warn!(%held, %mark, "the state store had rolled back to before its checkpoint; recovered it from the log");
        }
        StateReport::Rebuilt { why, set_aside } => {
            warn!(
                %why,
                %set_aside,
                "the state store was unusable and was rebuilt from the log; keep the old copy until you have \
                 verified this node"
            );
        }
        other => warn!(?other, "the state store needed recovery"),
    }
}

/// Logs a result of the check of the older log segments. Damage there does not stop the node.
fn log_finding(finding: LogFinding) {
    match finding {
        LogFinding::Problem(problem) => {
            error!(%problem, "an older log segment is damaged or unreadable; peers cannot replicate from it");
        }
        LogFinding::Done(checked) => {
            info!(
                segments = checked.segments,
                bytes = checked.bytes,
                problems = checked.problems,
                "checked the older log segments"
            );
        }
        other => warn!(?other, "unexpected result of the log check"),
    }
}
