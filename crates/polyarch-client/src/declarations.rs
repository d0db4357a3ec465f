//! The required members of a document keyspace, and the conversion of documents to their declared forms.

use futures_util::{StreamExt, stream};
use polyarch_model::admin::Command;
use polyarch_model::client::{RequestV3, ResponseV3, Written};
use polyarch_model::sequence::Sequence;
use polyarch_model::survey::{Survey, SurveyPage, SurveySubject};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// The conversions that are sent before the first response, so that they share syncs.
const CONVERSIONS_IN_FLIGHT: usize = 64;

/// The progress or the result of [`Client::convert`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Converted {
    /// The number of records that were read.
    pub examined: u64,
    /// The number of documents that were rewritten.
    pub converted: u64,
    /// The number of documents that still need it: they have an open conflict or a claim, or changed meanwhile.
    pub skipped: u64,
}

impl Client {
    /// Creates a `doc` keyspace with [required members](Client::set_required). Requires the role `admin`.
    ///
    /// # Errors
    /// As [`Client::create_keyspace`].
    pub async fn create_requiring(
        &self,
        name: &str,
        sequence: Sequence,
        members: &[impl AsRef<str>],
    ) -> Result<Written, Error> {
        self.administer(Command::CreateRequiring { name: name.to_owned(), sequence, members: owned(members) }, written)
            .await
    }

    /// Returns the required members of a `doc` keyspace.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn required(&self, keyspace: &str) -> Result<Vec<String>, Error> {
        let members = |response| match response {
            ResponseV3::Required(members) => Some(members),
            _ => None,
        };
        self.read(RequestV3::Required { keyspace: keyspace.to_owned() }, members).await
    }

    /// Replaces the required members of a `doc` keyspace. Requires the role `admin`.
    ///
    /// Reads omit an object that is missing a required member, so a delete wins over a concurrent edit. A member is a
    /// JSON Pointer, in which `*` stands for any member or element.
    ///
    /// ```no_run
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// client.set_required("shop", &["/name", "/items/*/id"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::DocumentsAffected`](crate::Refusal::DocumentsAffected) if reads would omit parts of the node's documents.
    pub async fn set_required(&self, keyspace: &str, members: &[impl AsRef<str>]) -> Result<Written, Error> {
        if !members.is_empty() {
            let survey = Survey::new(keyspace, SurveySubject::Incomplete(owned(members)));
            self.survey(survey, &mut |_| {}).await?.check_unaffected().map_err(Error::Refused)?;
        }
        self.force_required(keyspace, members).await
    }

    /// Like [`Client::set_required`], even if stored documents are missing the members. They become remnants, and
    /// reappear when the member is no longer required.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn force_required(&self, keyspace: &str, members: &[impl AsRef<str>]) -> Result<Written, Error> {
        self.administer(Command::Require { keyspace: keyspace.to_owned(), members: owned(members) }, written).await
    }

    /// Counts documents. `progress` receives the sums after each page.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn survey(
        &self,
        mut survey: Survey,
        progress: &mut (dyn FnMut(&SurveyPage) + Send),
    ) -> Result<SurveyPage, Error> {
        let mut sum = SurveyPage::default();
        loop {
            sum.add(&self.survey_page(&survey).await?);
            progress(&sum);
            survey.after.clone_from(&sum.next);
            if survey.after.is_none() {
                return Ok(sum);
            }
        }
    }

    /// Rewrites the documents of a keyspace that are not stored in their declared form. `progress` receives the sums
    /// after each page. It can be interrupted and repeated.
    ///
    /// A rewritten value survives a concurrent delete, so call it at one node, while the keyspace is idle.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn convert(
        &self,
        keyspace: &str,
        progress: &mut (dyn FnMut(Converted) + Send),
    ) -> Result<Converted, Error> {
        let mut survey = Survey::new(keyspace, SurveySubject::Conversions);
        let mut sum = Converted::default();
        loop {
            let page = self.survey_page(&survey).await?;
            sum.examined += page.examined;
            sum.skipped += page.found.saturating_sub(page.conversions.len() as u64);
            let writes = stream::iter(page.conversions).map(|request| self.review(request));
            let mut results = writes.buffer_unordered(CONVERSIONS_IN_FLIGHT);
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) => sum.converted += 1,
                    Err(Error::Refused(refusal)) if SurveyPage::skips(&refusal) => sum.skipped += 1,
                    Err(error) => return Err(error),
                }
            }
            progress(sum);
            survey.after = page.next;
            if survey.after.is_none() {
                return Ok(sum);
            }
        }
    }

    async fn survey_page(&self, survey: &Survey) -> Result<SurveyPage, Error> {
        let page = |response| match response {
            ResponseV3::Survey(page) => Some(*page),
            _ => None,
        };
        self.read(RequestV3::Survey(Box::new(survey.clone())), page).await
    }
}

fn owned(members: &[impl AsRef<str>]) -> Vec<String> {
    members.iter().map(|member| member.as_ref().to_owned()).collect()
}
