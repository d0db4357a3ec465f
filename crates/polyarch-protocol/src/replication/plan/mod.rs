//! Planning of a node's links ([`links`]), and of the link that feeds each origin ([`feeds`]).
//!
//! Both are state machines without a clock that are asked again and again. All they share is the
//! graph of links that are up ([`crate::cluster::link_state`]): the topology decides about links alone, feeds go
//! the shortest way over whatever links there are.

mod feeds;
mod links;
mod pace;

pub use feeds::FeedTimings;
pub(crate) use feeds::{FeedPlan, FeedPlanInput, Peer};
pub use links::{LinkPlan, LinkSight, LinkTimings, LinkWishes};
pub(crate) use pace::Pace;

#[cfg(test)]
mod tests;
