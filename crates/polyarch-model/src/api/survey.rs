//! Surveys of a keyspace's documents: for remnants, and for values that are not stored in their declared form.

use bytes::Bytes;
use polyarch_crdt::document::Directive;
use serde::{Deserialize, Serialize};

use crate::api::conflict::{ReviewAction, ReviewRequest};
use crate::api::edit::Action;
use crate::api::{Refusal, RefusalKind};
use crate::codec;

/// A request for the next page of a survey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survey {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The documents to find.
    pub subject: SurveySubject,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// [`SurveyPage::next`] of the previous page.
    pub after: Option<Bytes>,
}

/// The documents that a [`Survey`] finds. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SurveySubject {
    /// Those that have remnants.
    Remnants,
    /// Those of which reads would omit more if these members were required.
    Incomplete(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// Those that have a value in another form than the declared one.
    Unconverted,
    /// The same documents, with the writes that convert them.
    Conversions,
    /// Those with a value that would not fit the types among these settings.
    Mistyped(crate::cluster::catalog::FieldSettings),
}

/// The result of a part of a [`Survey`], or the sum of several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SurveyPage {
    /// The number of records that were read.
    pub examined: u64,
    /// The number of documents that were found.
    pub found: u64,
    /// The key of the first of them.
    pub first: Option<Bytes>,
    /// For [`SurveySubject::Conversions`]: a write for each found document without an open conflict or a claim.
    #[serde(deserialize_with = "codec::large_items")]
    pub conversions: Vec<ReviewRequest>,
    /// The position of the next page; `None` at the end.
    pub next: Option<Bytes>,
}

impl Survey {
    /// The request for the first page of all keys.
    pub fn new(keyspace: impl Into<String>, subject: SurveySubject) -> Self {
        Self { keyspace: keyspace.into(), subject, prefix: Bytes::new(), after: None }
    }
}

impl SurveyPage {
    /// Adds the counts of the next page.
    pub fn add(&mut self, page: &Self) {
        self.examined += page.examined;
        self.found += page.found;
        self.first = self.first.take().or_else(|| page.first.clone());
        self.next.clone_from(&page.next);
    }

    /// Lets the conversions run while a member is unreachable.
    pub fn force(&mut self) {
        for request in &mut self.conversions {
            if let ReviewAction::Resolve { action: Action::SetFields(edits), .. } = &mut request.action {
                for edit in edits.iter_mut().filter(|edit| Directive::of(edit).is_some()) {
                    *edit = Directive::Convert { is_forced: true }.into();
                }
            }
        }
    }

    /// Whether the error of a conversion concerns only its document, so that the others can continue.
    pub fn skips(refusal: &Refusal) -> bool {
        matches!(refusal, Refusal::Claimed(_) | Refusal::Outdated { .. } | Refusal::Document(_))
            || refusal.kind() == RefusalKind::TooLarge
    }

    /// Checks the sum of a survey of [`SurveySubject::Incomplete`].
    ///
    /// # Errors
    /// [`Refusal::DocumentsAffected`] if it found any document.
    pub fn check_unaffected(&self) -> Result<(), Refusal> {
        match &self.first {
            Some(key) => Err(Refusal::DocumentsAffected { count: self.found, key: key.clone() }),
            None => Ok(()),
        }
    }
}
