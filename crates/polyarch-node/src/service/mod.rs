//! Client requests: reads from the published state, writes through the driver.
//!
//! All requests pass through a [`pipeline`], whether they come over [`quic`] or from this process ([`local`]). Both
//! convert them at the [`edge`].
//!
//! The service consists of parts that own their state: streams, access control, merging, the read barrier, indexes,
//! Redis and meters.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod authorize;
pub(crate) mod conflicts;
pub(crate) mod connector;
mod edge;
pub(crate) mod first_voters;
mod live;
pub(crate) mod load;
pub(crate) mod local;
mod log_search;
pub(crate) mod lua_rules;
pub(crate) mod merge;
mod pipeline;
pub(crate) mod placements;
pub(crate) mod query;
mod quic;
pub(crate) mod read_barrier;
mod reads;
pub(crate) mod redis;
pub(crate) mod render;
mod repetition;
mod reverse_scan;
mod rule_check;
mod rule_queries;
pub(crate) mod scope;
pub(crate) mod sites;
mod stats;
pub(crate) mod streams;
mod survey;
pub(crate) mod usage;
mod watch;

use std::sync::Arc;

use polyarch_protocol::peer::ClusterId;

use crate::channels::ToDriverSender;
use crate::host::Host;
use crate::peers::snapshots::Donor;
use crate::view::View;
use merge::Merging;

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

    pub(crate) streams: streams::Streams,
    pub(crate) access: access::AccessControl,
    pub(crate) merging: Arc<Merging>,
    pub(crate) read_barrier: read_barrier::ReadBarrier,
    pub(crate) indexes: query::Indexes,
    pub(crate) remnants: Arc<conflicts::RemnantIndex>,
    pub(crate) redis: redis::Redis,
    pub(crate) sites: sites::Sites,
    pub(crate) meters: load::Meters,
}
