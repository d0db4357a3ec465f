//! The interpreter of Redis scripts.
