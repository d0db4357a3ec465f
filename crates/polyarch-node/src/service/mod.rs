//! Client requests: reads from the published state, writes through the driver.
//!
//! All requests pass through a [`pipeline`], whether they come over [`quic`] or from this process ([`local`]). Both
//! convert them at the [`edge`].
//!
//! The service consists of parts that own their state: streams, access control, merging, the read barrier, indexes,
//! Redis and meters.

pub(crate) mod access;
pub(crate) mod admission;
mod authorization;
pub(crate) mod authorize;
pub(crate) mod conflicts;
pub(crate) mod connector;
mod edge;
pub(crate) mod first_voters;
pub(crate) mod live;
pub(crate) mod load;
pub(crate) mod local;
pub(crate) mod log_search;
pub(crate) mod lua_rules;
pub(crate) mod merge;
mod pipeline;
pub(crate) mod placements;
pub(crate) mod query;
mod quic;
pub(crate) mod read_barrier;
pub(crate) mod reads;
pub(crate) mod redis;
pub(crate) mod render;
mod repetition;
mod reverse_scan;
pub(crate) mod rule_check;
mod rule_queries;
mod scans;
pub(crate) mod scope;
pub(crate) mod sites;
mod stats;
pub(crate) mod streams;
mod survey;
pub(crate) mod usage;

use std::sync::Arc;

use polyarch_protocol::peer::ClusterId;

use crate::channels::ToDriverSender;
use crate::host::Host;
use crate::peers::snapshots::Donor;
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
    pub(crate) access: access::AccessControl,
    pub(crate) read_barrier: read_barrier::ReadBarrier,
    pub(crate) reads: Arc<reads::Reads>,
    pub(crate) indexes: Arc<query::Indexes>,
    pub(crate) live: live::LiveViews,
    pub(crate) conflicts: conflicts::Conflicts,
    pub(crate) log_searches: log_search::LogSearches,
    pub(crate) redis: redis::Redis,
    pub(crate) sites: sites::Sites,
    pub(crate) meters: load::Meters,
}
