//! Surveys of a keyspace's documents, one page per request.

use polyarch_crdt::Record;
use polyarch_crdt::document::{self, Declarations, Directive, Required};
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::Action;
use polyarch_model::api::response_size::{PAGE_BYTES, bytes_of};
use polyarch_model::api::survey::{Survey, SurveyPage, SurveySubject};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::{FieldSettings, KeyspaceKind};
use polyarch_model::ledger::review::Review;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_store::state::{ScanBudget, ScanRange};

use super::Reads;
use crate::config::derived::now;
use crate::rules::lua::RuleBudget;
use crate::view::Found;

const PAGE: ScanBudget = ScanBudget::new(4_096, 4 * PAGE_BYTES);
/// The most conversions in one page. The HTTP API writes them all before it responds.
const CONVERSIONS_MAX: usize = 256;

/// Blocks while it reads.
pub(crate) fn survey(reads: &Reads, survey: &Survey) -> Result<SurveyPage, Refusal> {
    let found = reads.view.resolve(&survey.keyspace)?;
    if found.kind != KeyspaceKind::Doc {
        let action = "a declaration or a required field".to_owned();
        return Err(Refusal::WrongKind { keyspace: survey.keyspace.clone(), kind: found.kind, action });
    }
    let proposed = match &survey.subject {
        SurveySubject::Incomplete(members) => Required::parse(members)?,
        _ => Required::NONE,
    };
    let mut types = Declarations::NONE;
    if let SurveySubject::Mistyped(fields) = &survey.subject {
        fields.check(&FieldSettings::default()).map_err(|cause| Refusal::FieldRules(cause.into()))?;
        types = fields.declarations();
    }
    // Entries are always stored whole.
    if matches!(survey.subject, SurveySubject::Unconverted | SurveySubject::Conversions)
        && found.catalog.history_of(found.keyspace).is_some()
    {
        return Ok(SurveyPage::default());
    }
    let range = ScanRange::prefix_after(found.keyspace, &survey.prefix, survey.after.as_deref());
    let read = reads.view.records.scan(&range, PAGE)?;
    let mut page = SurveyPage::default();
    let mut bytes = 0;
    let rules = RuleBudget::start();
    for (key, stored) in &read.records {
        let record = stored.visible(reads.view.expiry_clock());
        let split = found.declarations().required.split(&record);
        let is_found = match survey.subject {
            SurveySubject::Remnants => !split.remnants.is_empty(),
            SurveySubject::Incomplete(_) => !proposed.split(&split.kept).remnants.is_empty(),
            SurveySubject::Mistyped(_) => document::show(&split.kept, |_, siblings| document::latest(siblings))
                .is_some_and(|shown| types.types.check("", &shown.value).is_err()),
            _ => is_unconverted(&found, &record, &split.kept),
        };
        page.examined += 1;
        page.next = Some(key.key_bytes());
        if is_found {
            page.found += 1;
            page.first.get_or_insert_with(|| key.key_bytes());
        }
        if is_found && survey.subject == SurveySubject::Conversions {
            page.conversions.extend(conversion(reads, &survey.keyspace, &found, key, &record)?);
            bytes += bytes_of(&record);
        }
        if page.conversions.len() >= CONVERSIONS_MAX || bytes >= PAGE_BYTES || rules.is_spent() {
            return Ok(page);
        }
    }
    page.next.take_if(|_| !read.is_full());
    Ok(page)
}

/// The write that converts a document, unless that would decide an open conflict or disturb a review.
fn conversion(
    reads: &Reads,
    keyspace: &str,
    found: &Found,
    key: &RecordKey,
    record: &Record,
) -> Result<Option<ReviewRequest>, Refusal> {
    let reviews = reads.view.records.get(&Review::key(key))?;
    let read = reads.renderer(found).document(key, record, Some(&[]));
    let is_settled = read.open_conflicts().is_empty() && read.remnants.is_empty();
    if !is_settled || !Review::claims(&reviews, now().wall_ms).is_empty() {
        return Ok(None);
    }
    let (shown, _) = reads.renderer(found).shown(&found.declarations().required.split(record).kept);
    let (Some(shown), Some(context)) = (shown, &read.view.context) else { return Ok(None) };
    let mut edits = found.declarations().conversion(record, &shown);
    edits.push(Directive::Convert { is_forced: false }.into());
    let action = Action::SetFields(edits);
    let action = ReviewAction::Resolve { action, supersede: Supersede::Shown(context.clone()) };
    Ok(Some(ReviewRequest { keyspace: keyspace.to_owned(), key: key.key_bytes(), action }))
}

fn is_unconverted(found: &Found, record: &Record, kept: &Record) -> bool {
    let shown = document::show(kept, |_, siblings| document::latest(siblings));
    shown.is_some_and(|shown| !found.declarations().conversion(record, &shown).is_empty())
}
