//! The JSON objects that the HTTP API and the command line have in common.

mod cluster;
mod conflict;
mod document;
mod query;
mod record;
mod rules;
mod sites;
mod watch;

pub use cluster::{CountersObject, CountsObject, FeedObject, HotKeyObject, PeerObject, RangeObject, range_text};
pub use conflict::ConflictObject;
pub(crate) use document::CandidateObject;
pub use document::{ConflictsObject, DocumentObject, RemnantObject};
pub(crate) use query::TotalObject;
pub use query::{IndexObject, ReportRowObject};
pub use record::{DeleteObject, ExplainedFieldObject, FieldRulesObject, KeyText, SiblingObject, ValueText};
pub(crate) use record::{NameText, text_or_base64};
pub use rules::{RuleCheckObject, RuleTrialObject, StoredRuleObject};
pub use sites::SiteObject;
pub use watch::{WatchObject, cursor_text, operation_parts, parse_cursor, parse_state_cursor, state_cursor_text};

/// GTIDs as text.
pub fn gtids(dots: &[polyarch_crdt::Dot]) -> Vec<String> {
    dots.iter().map(ToString::to_string).collect()
}
