//! Polyarch's Redis gateway.
