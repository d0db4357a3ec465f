//! How many stored documents a guard covers, and which of its paths and values none has.

use polyarch_client::{Client, Error, Filter, Guard, RefusalKind};
use polyarch_crdt::document::Declarations;
use polyarch_crdt::query::Condition;

use crate::terminal::{counted, printable_line, warn};

/// The documents of a keyspace, as far as the login may read them.
pub(super) struct GuardSurvey<'a> {
    client: &'a Client,
    keyspace: &'a str,
    declarations: Declarations,
    /// `None` if the login may not query them.
    pub(super) documents: Option<u64>,
}

pub(super) struct Findings {
    /// `None` if the guard applies only to new documents, or if the node has rejected the query.
    pub(super) covered: Option<u64>,
    pub(super) warnings: Vec<String>,
    /// The count as a phrase.
    pub(super) summary: String,
}

impl<'a> GuardSurvey<'a> {
    pub(super) async fn new(
        client: &'a Client,
        keyspace: &'a str,
        declarations: Declarations,
        exists: bool,
    ) -> Result<Self, Error> {
        let documents =
            if exists { unless_rejected(client.find(keyspace, Filter::new()).count().await)? } else { Some(0) };
        Ok(Self { client, keyspace, declarations, documents })
    }

    pub(super) async fn examine(&self, guard: &Guard) -> Result<Findings, Error> {
        let guard = match guard.parse() {
            Ok(parsed) => parsed,
            Err(cause) => {
                return Ok(Findings { covered: None, warnings: vec![cause], summary: "is invalid".to_owned() });
            }
        };
        let mut warnings = guard.warnings(&self.declarations);
        let is_empty = self.documents.unwrap_or(0) == 0;
        for probe in guard.probes() {
            if is_empty {
                warnings.extend(probe.is_suspect.then_some(probe.warning));
            } else if self.is_missing(probe.path).await? {
                warnings.push(probe.warning);
            } else {
                for (condition, warning) in probe.values {
                    warnings.extend(self.is_missing(condition).await?.then_some(warning));
                }
            }
        }
        let Some(conditions) = guard.coverage() else {
            return Ok(Findings { covered: None, warnings, summary: "covers only new documents".to_owned() });
        };
        let covered = if is_empty || conditions.is_empty() {
            self.documents
        } else {
            // One group can have more conditions than a query.
            let filter =
                filter_of(if conditions.len() > 1 { Condition::any_of(&[conditions]) } else { conditions[0].clone() });
            unless_rejected(self.client.find(self.keyspace, filter).count().await)?
        };
        let summary = match covered.zip(self.documents) {
            Some((covered, documents)) => format!("covers {covered} of {}", counted(documents, "document")),
            None => "covers documents that the node cannot count for this login".to_owned(),
        };
        Ok(Findings { covered, warnings, summary })
    }

    async fn is_missing(&self, condition: Condition) -> Result<bool, Error> {
        let mut find = self.client.find(self.keyspace, filter_of(condition)).without_contexts().limit(1);
        Ok(matches!(unless_rejected(find.next().await)?, Some(None)))
    }
}

impl Findings {
    pub(super) fn print_warnings(&self, keyspace: &str, guard: &str) {
        for warning in &self.warnings {
            warn(&printable_line(&format!("guard `{guard}` of `{keyspace}`: {warning}")));
        }
    }
}

fn filter_of(Condition { path, operator, value, .. }: Condition) -> Filter {
    Filter::new().condition(&path, operator, value)
}

/// A login can lack the grant, and a dry run has not declared the types of its conditions.
fn unless_rejected<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused(refusal)) if matches!(refusal.kind(), RefusalKind::Forbidden | RefusalKind::Invalid) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
