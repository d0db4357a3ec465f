//! Conflict tracking: rates, causes, hot keys and recently resolved siblings.

pub(super) mod cause;
pub(super) mod hot_keys;
pub(super) mod quota;
pub(super) mod rate;
pub(super) mod recently_settled;
