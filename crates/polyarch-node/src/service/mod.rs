//! Client requests: reads from the published state, writes through the driver.
//!
//! All requests pass through a [`pipeline`], whether they come over [`quic`] or from this process ([`local`]).
//!
//! The service hands each request to the part that runs it. Most parts are in folders of lower layers, and none of those
//! receives the service.

mod authorization;
pub(crate) mod connector;
pub(crate) mod first_voters;
pub(crate) mod load;
pub(crate) mod local;
mod pipeline;
pub(crate) mod placements;
pub(crate) mod principal;
mod quic;
pub(crate) mod read_barrier;
pub(crate) mod redis;
mod relay;
mod repetition;
pub(crate) mod scope;
pub(crate) mod sites;
pub(crate) mod streams;
pub(crate) mod upgrade;

use std::sync::Arc;

use polyarch_protocol::peer::ClusterId;

use crate::access::AccessControl;
use crate::channels::ToDriverSender;
use crate::conflicts::Conflicts;
use crate::host::Host;
use crate::live::LiveViews;
use crate::peers::snapshots::Donor;
use crate::query::Indexes;
use crate::reads::Reads;
use crate::reads::log_search::LogSearches;
use crate::view::View;

/// What all client streams share: the handles of their instance, and a part for each subject.
pub(crate) struct Service {
    pub(crate) cluster_id: ClusterId,
    pub(crate) server_id: u32,
    pub(crate) scope: Arc<scope::Scope>,
    pub(crate) placements: Arc<placements::Registry>,
    pub(crate) host: Host,
    pub(crate) view: Arc<View>,
    pub(crate) driver: ToDriverSender,
    pub(crate) donor: Arc<Donor>,

    pub(crate) streams: Arc<streams::Streams>,
    pub(crate) access: AccessControl,
    pub(crate) read_barrier: read_barrier::ReadBarrier,
    pub(crate) reads: Arc<Reads>,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) live: LiveViews,
    pub(crate) conflicts: Conflicts,
    pub(crate) log_searches: LogSearches,
    pub(crate) redis: redis::Redis,
    pub(crate) sites: sites::Sites,
    pub(crate) upgrade: upgrade::Upgrade,
    pub(crate) meters: load::Meters,
}
