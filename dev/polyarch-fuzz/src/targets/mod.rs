//! The fuzz targets: functions of bytes that panic on a defect.

mod backups;
mod documents;
mod frames;
mod histories;
mod jwts;
mod logs;
mod lua;
mod members;
mod queries;
mod redis;
mod sealed;
mod sets;
mod snapshots;
mod texts;

pub use backups::backups;
pub use documents::{declared_forms, documents};
pub use frames::{compressed_groups, wire_frames};
pub use histories::histories;
pub use jwts::jwts;
pub use logs::log_recovery;
pub use lua::lua_decoders;
pub use members::hostile_members;
pub use queries::{conditions, query_cursors};
pub use redis::resp_requests;
pub use sealed::contexts_and_tokens;
pub use sets::applied_sets;
pub use snapshots::{snapshot_parts, snapshot_requests};
pub use texts::{command_lines, configurations, names};
