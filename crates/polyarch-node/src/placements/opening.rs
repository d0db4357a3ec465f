//! The opening of one placement. It blocks.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use polyarch_protocol::peer::ClusterId;
use polyarch_store::OpenError;
use polyarch_store::state::StateBackend;
use polyarch_transport::PlacementName;
use tracing::info;

use crate::error::StartError;
use crate::host::descriptors;
use crate::instance::data::Data;
use crate::instance::{Instance, Process};
use crate::lifecycle::placements::{Beginning, begin, identity_in};
use crate::peers::dialling::Seed;

/// The most placements that a process has open.
const PLACEMENTS_MAX: usize = 1_024;

/// A placement that is to be opened.
pub(super) struct Opening {
    pub(super) process: Arc<Process>,
    pub(super) placement: PlacementName,
    pub(super) cluster_id: ClusterId,
    /// `None` if the node stores the placement.
    pub(super) beginning: Option<Beginning>,
    pub(super) seeds: Vec<Seed>,
    /// The number of other placements that are open.
    pub(super) others: usize,
}

/// What an opening has achieved.
pub(super) struct Opened {
    pub(super) is_stored: bool,
    pub(super) instance: Result<Instance, StartError>,
}

impl Opening {
    pub(super) fn run(self) -> Opened {
        // At the level of errors, so that every log filter keeps the name.
        let _span = tracing::error_span!("placement", name = %self.placement).entered();
        match self.prepare() {
            Ok(()) => Opened { is_stored: true, instance: self.start() },
            Err(error) => Opened { is_stored: self.beginning.is_none(), instance: Err(error) },
        }
    }

    fn prepare(&self) -> Result<(), StartError> {
        if self.others >= PLACEMENTS_MAX {
            return Err(StartError::Placement { problem: format!("a node holds at most {PLACEMENTS_MAX} placements") });
        }
        let config = self.process.settings.for_placement(&self.placement).config;
        let is_fjall = config.storage.state_backend == StateBackend::Fjall;
        let own = if is_fjall { descriptors::PLACEMENT_IN_FJALL } else { descriptors::PLACEMENT_IN_SLED };
        let registry = &self.process.placements;
        registry.store_descriptors.write().insert(self.placement.clone(), own);
        let of_gateways = registry.gateway_descriptors.load(Ordering::Relaxed);
        descriptors::ensure_for_placements(registry.descriptors() + own, of_gateways)?;
        self.beginning.map_or(Ok(()), |beginning| begin(&config, self.cluster_id, beginning))
    }

    fn start(self) -> Result<Instance, StartError> {
        let mut settings = self.process.settings.for_placement(&self.placement);
        settings.config.peers = self.seeds.iter().map(|seed| seed.address.clone()).collect();
        let identity = identity_in(&settings.config.data_dir, self.cluster_id, self.process.server_id)?;
        let data = Data::open(&settings, identity, &self.process.rules)?;
        let instance =
            Instance::start(&self.process, Some(self.placement), &settings, data, self.seeds, mpsc::channel())?;
        info!("serving the placement");
        Ok(instance)
    }
}

/// Whether another attempt may follow. Each attempt on a damaged store can take a minute, and leave a thread behind.
pub(super) fn is_retryable(error: &StartError) -> bool {
    match error {
        StartError::Open(OpenError::Locked(_) | OpenError::RepairUnfinished(_)) => true,
        StartError::Open(error) => error.is_full() || error.host_fault().is_some(),
        StartError::Storage(_) => false,
        _ => true,
    }
}
