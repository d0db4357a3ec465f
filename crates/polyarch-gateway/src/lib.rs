//! The TCP listener that Polyarch's gateways share.
