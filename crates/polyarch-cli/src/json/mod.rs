//! The objects that `--json` prints.
//!
//! - Keys and values are bytes. Those that are UTF-8 are printed as `"key"` and `"value"`, others in base64 as
//!   `"key_base64"` and `"value_base64"`; the same holds for input.
//! - `"context"` and `"token"` are opaque: base64, to be passed on as they are.
//! - `"gtid"` is a write set's identity, as in `3-9f2c01ab:42`; `"hlc"` its timestamp, as in `1764950400000.3`: Unix
//!   milliseconds and a counter.

pub(crate) mod certificates;
pub(crate) mod certify;
mod cluster;
pub(crate) mod coordination;
pub(crate) mod disk;
mod maintenance;
pub(crate) mod placements;
pub(crate) mod ranges;
mod record;
pub(crate) mod users;

use polyarch_http::json::gtids;

pub(crate) use cluster::{
    AlarmObject, ConflictRateObject, DiffObject, DifferenceObject, EventObject, MemberObject, NoStatusObject,
    PausedObject, RetriedObject, Shape, StatusObject, TopologyObject,
};
pub(crate) use maintenance::{
    AbandonedObject, BackupObject, BackupReportObject, BackupSetObject, CertificateObject, ForkObject, KeptObject,
    LogEntryObject, RepairedObject, RestoredObject, VerifyObject, WriteSetObject,
};
pub(crate) use polyarch_http::json::{ConflictObject, FieldRulesObject};
pub(crate) use record::{
    CountObject, DeletedObject, ExplanationObject, KeyObject, KeyspaceObject, LifetimeObject, RecordObject,
    WrittenObject, element_path,
};
