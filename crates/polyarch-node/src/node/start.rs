//! The start of a node: it opens the root's data, binds its sockets, and starts the root and then the placements.

use std::sync::{Arc, OnceLock, mpsc};

use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::cluster::topology::Topology;
use polyarch_transport::{CloseCode, Connection, Endpoint, PlacementPattern};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, info};

use super::{Node, NodeBuilder};
use crate::access::passwords::Passwords;
use crate::config::derived::transport_config;
use crate::config::settings::NodeSettings;
use crate::directory::identity::NodeIdentity;
use crate::driver::RestartVotes;
use crate::error::StartError;
use crate::host::addresses::Addresses;
use crate::host::descriptors;
use crate::instance::data::Data;
use crate::instance::{Instance, Process};
use crate::lifecycle::init::identified;
use crate::lifecycle::placements::stored;
use crate::metrics::{self, Monitor};
use crate::peers::dialling::Seed;
use crate::placements::Placements;
use crate::security::certificates::Certificates;
use crate::security::jwt::Verifier;
use crate::service::first_voters::FirstVoters;
use crate::service::placements::Registry;
use crate::view::availability::Availability;
use crate::view::scan_permits;

impl Node {
    pub(super) fn start_with(settings: &NodeSettings, builder: NodeBuilder) -> Result<Self, StartError> {
        let NodeSettings { config, network, .. } = settings;
        let NodeBuilder { rules, dropped_log_lines, loads_from_sites, .. } = builder;
        if crate::config::derived::HAS_SEEDED_BUGS {
            error!(
                "TEST BUILD with seeded bugs: POLYARCH_SEEDED_BUG can make it LOSE DATA. Never use it in production"
            );
        }
        descriptors::ensure_enough()?;
        let files_version = config.credential_files().version();
        let (credentials, identity) = identified(config)?;
        let NodeIdentity { cluster, server_id, .. } = identity.clone();
        let jwt = Verifier::load(&settings.http)?.map(Arc::new);
        let mut data = Data::open(settings, identity, &rules)?;
        data.set_trust(credentials.certificate().is_restricted, loads_from_sites);
        let stored = stored(&config.data_dir)?;

        let (driver, inbox) = mpsc::channel();
        let certificates = Arc::new(Certificates::new(credentials, files_version, settings, driver.clone()));
        certificates.enforce_revocations(&data.published().catalog);
        let credentials = certificates.credentials();
        // Before the endpoint, whose port a failed start would keep until the runtime has run its tasks.
        let listener = config.metrics.listen.map(metrics::listen).transpose()?;
        let addresses = Arc::new(addresses_of(settings));
        let substitute = addresses.substitute();
        let listen = substitute.unwrap_or(config.listen);
        let endpoint = Endpoint::bind_with(credentials, listen, transport_config(config), network.congestion_control)?;
        let bound = endpoint.local_address().map_err(StartError::Address)?;
        let address = if substitute.is_some() { config.listen } else { bound };
        let (registry, changes) = Registry::new(certificates.credentials());
        let registry = Arc::new(registry);
        let process = Arc::new(Process {
            settings: Arc::new(settings.clone()),
            cluster: cluster.clone(),
            server_id,
            endpoint: endpoint.clone(),
            addresses: addresses.clone(),
            certificates: certificates.clone(),
            placements: registry.clone(),
            passwords: Arc::new(Passwords::new()),
            jwt: jwt.clone(),
            gateways: Arc::default(),
            scan_permits: scan_permits(),
            index_memory: Arc::new(crate::query::IndexMemory::new(settings.indexes.memory_bytes())),
            rules,
            restart: RestartVotes::default(),
            dropped_log_lines,
        });

        let seeds = config.peers.iter().map(|address| Seed { address: address.clone(), server_id: None }).collect();
        let root = Instance::start(&process, None, settings, data, seeds, (driver, inbox))?;
        let service = root.service.clone();
        registry.set_root(service.scope.clone());
        // A restored directory may not know the members that have joined since.
        if config.other_peers().is_empty() {
            service.finish_upgrade_if_alone();
        }
        let holding = registry.clone();
        endpoint.admit_placements(move |placement| holding.holding(placement));
        let instances = registry.clone();
        endpoint.delay_clients_while(move || instances.is_any_blocked());
        let first_voters = Arc::new(FirstVoters::new(settings));
        let (collectors, of_placements) = watch::channel(Vec::new());
        let events = certificates.clone();
        let mut tasks = vec![
            tokio::spawn(addresses.watch(endpoint.clone(), move |alarm| events.log(alarm))),
            tokio::spawn(service.clone().watch_revoked_machines(endpoint.clone())),
            tokio::spawn(accept(endpoint, registry, loads_from_sites)),
            tokio::spawn(certificates.clone().watch_revocations(service.view.clone())),
            tokio::spawn(certificates.clone().watch_files(service.view.clone())),
            tokio::spawn(service.clone().watch_sites()),
            tokio::spawn(service.clone().watch_upgrade()),
            tokio::spawn(first_voters.clone().set(service.clone())),
        ];
        tasks.extend(jwt.map(|verifier| tokio::spawn(verifier.watch_file(certificates))));
        if let Some((listener, collector)) = listener.zip(root.collector.clone()) {
            let monitor = Monitor { root: collector, placements: of_placements, first_voters };
            tasks.push(tokio::spawn(metrics::serve(listener, Some(monitor))));
        }
        let placements = Placements::start(process.clone(), service, stored, changes, collectors);
        info!(%address, server_id, %cluster, "serving");
        Ok(Self {
            process,
            address,
            root,
            placements,
            tasks,
            runtime: Handle::current(),
            client: OnceLock::new(),
            lock: None,
        })
    }
}

fn addresses_of(settings: &NodeSettings) -> Addresses {
    let others = [
        ("metrics.listen", settings.config.metrics.listen),
        ("redis.listen", settings.redis.listen),
        ("http.listen", settings.http.listen),
    ];
    Addresses::new(settings.config.listen, &others)
}

/// Whether a site dials a hub that cannot know yet which sites are restricted or revoked.
fn is_too_early(connection: &Connection, endpoint: &Endpoint, registry: &Registry) -> bool {
    let is_hub = |patterns: &[PlacementPattern]| patterns.iter().any(PlacementPattern::is_prefix);
    let theirs = &connection.certificate().placements;
    connection.placement().is_none()
        && !theirs.is_empty()
        && !is_hub(theirs)
        && registry.root().availability.get() == Availability::Loading
        && is_hub(endpoint.credentials().current().placements())
        && !is_only_hub(&registry.root().catalog.borrow(), endpoint)
}

/// Such a hub is loading after a repair, and has no other source than its sites.
fn is_only_hub(catalog: &Catalog, endpoint: &Endpoint) -> bool {
    matches!(catalog.topology(), Topology::Star { hubs } if hubs.iter().copied().eq(endpoint.identity().server_id()))
}

/// Passes each incoming connection to the root or to its placement.
async fn accept(endpoint: Endpoint, registry: Arc<Registry>, loads_from_sites: bool) {
    while let Some(connection) = endpoint.accept().await {
        if !loads_from_sites && is_too_early(&connection, &endpoint, &registry) {
            let reason =
                "this hub is loading the root from the other hubs; if none is left, start it with --from-sites";
            connection.close(CloseCode::NONE, reason);
            continue;
        }
        let scope = match connection.placement() {
            None => Ok(registry.root().clone()),
            Some(placement) => registry.find(placement.as_str()),
        };
        if !scope.is_ok_and(|scope| scope.incoming.send(connection.clone()).is_ok()) {
            connection.close(CloseCode::NONE, "the node is stopping");
        }
    }
}
