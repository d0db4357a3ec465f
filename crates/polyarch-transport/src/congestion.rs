//! The choice of congestion controller.

use std::sync::Arc;

use quinn::congestion::{ControllerFactory, CubicConfig};

use crate::probing::ProbingFactory;
use crate::window_cap::CappedBbrFactory;

/// The algorithm that limits what an endpoint sends. The two ends of a connection may use different ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CongestionControl {
    /// Estimates the path's bandwidth, and keeps its rate under random packet loss. Within a LAN it is Cubic.
    #[default]
    Bbr,
    /// Treats every loss as congestion, as most TCP senders do. Slow on a long path that loses packets.
    Cubic,
}

impl CongestionControl {
    pub(crate) fn factory(self) -> Arc<dyn ControllerFactory + Send + Sync> {
        let inner: Arc<dyn ControllerFactory + Send + Sync> = match self {
            Self::Bbr => Arc::new(CappedBbrFactory),
            Self::Cubic => Arc::new(CubicConfig::default()),
        };
        Arc::new(ProbingFactory(inner))
    }
}
