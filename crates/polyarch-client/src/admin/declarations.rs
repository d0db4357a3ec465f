//! The required fields of a document keyspace, and the conversion of documents to their declared forms.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use polyarch_model::api::admin::Command;
use polyarch_model::api::survey::{Survey, SurveyPage, SurveySubject};
use polyarch_model::api::{Refusal, Report, Response, Written};
use polyarch_model::model::sequence::Sequence;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// The conversions that are sent before the first response, so that they share syncs.
const CONVERSIONS_IN_FLIGHT: usize = 64;
const REJECTIONS_REPORTED: usize = 10;

/// The progress or the result of [`Client::convert`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Converted {
    /// The number of records that were read.
    pub examined: u64,
    /// The number of documents that were rewritten.
    pub converted: u64,
    /// The number of documents that still need it: they have an open conflict or a claim, or do not fit their form.
    pub skipped: u64,
}

/// The result of [`Client::convert_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConversionReport {
    /// The numbers of documents.
    pub counts: Converted,
    /// The number of skipped documents that have an open conflict or a claim.
    pub conflicting: u64,
    /// The keys of the first ten other skipped documents, each with its cause.
    pub rejected: Vec<(Bytes, Refusal)>,
}

/// # Schema: required fields and conversion
impl Client {
    /// Creates a `doc` keyspace with [required fields](Client::set_required). Requires the role `admin`.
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

    /// Returns the required fields of a `doc` keyspace.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn required(&self, keyspace: &str) -> Result<Vec<String>, Error> {
        let members = |response| match response {
            Response::Required(members) => Some(members),
            _ => None,
        };
        self.call(Report::Required { keyspace: keyspace.to_owned() }, members).await
    }

    /// Replaces the required fields of a `doc` keyspace. Requires the role `admin`.
    ///
    /// Reads omit an object that is missing a required field, so a delete wins over a concurrent edit. A field is a
    /// JSON Pointer, in which `*` stands for any field or element.
    ///
    /// ```no_run
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// client.set_required("shop", &["/name", "/items/*/id"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::DocumentsAffected`] if reads would omit parts of the node's documents.
    pub async fn set_required(&self, keyspace: &str, members: &[impl AsRef<str>]) -> Result<Written, Error> {
        if !members.is_empty() {
            let survey = Survey::new(keyspace, SurveySubject::Incomplete(owned(members)));
            self.survey(survey, &mut |_| {}).await?.check_unaffected().map_err(Error::Refused)?;
        }
        self.force_required(keyspace, members).await
    }

    /// Like [`Client::set_required`], even if stored documents are missing the fields. They become remnants, and
    /// reappear when the field is no longer required.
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
        survey: Survey,
        progress: &mut (dyn FnMut(&SurveyPage) + Send),
    ) -> Result<SurveyPage, Error> {
        polyarch_schema::survey(self, survey, progress).await
    }

    /// Rewrites the documents of a keyspace that are not stored in their declared form. `progress` receives the sums
    /// after each page. It can be interrupted and repeated.
    ///
    /// It also runs under a [quiesce](Client::quiesce), which rules out concurrent writes at other sites.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::MembersMissing`] while a member is unreachable.
    pub async fn convert(
        &self,
        keyspace: &str,
        progress: &mut (dyn FnMut(Converted) + Send),
    ) -> Result<Converted, Error> {
        Ok(self.convert_with(keyspace, false, progress).await?.counts)
    }

    /// Like [`Client::convert`], and reports why documents were skipped. If it `is_forced`, it also runs while a member is
    /// unreachable. That member's edits then conflict with the conversion, and its deletes leave the converted values.
    ///
    /// # Errors
    /// As [`Client::convert`].
    pub async fn convert_with(
        &self,
        keyspace: &str,
        is_forced: bool,
        progress: &mut (dyn FnMut(Converted) + Send),
    ) -> Result<ConversionReport, Error> {
        if !is_forced {
            // Without the permission for a barrier, only the node's links show an unreachable member.
            match self.barrier(None).await {
                Ok(_) | Err(Error::Refused(Refusal::Forbidden { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        let mut survey = Survey::new(keyspace, SurveySubject::Conversions);
        let mut report = ConversionReport::default();
        loop {
            let mut page = self.survey_page(&survey).await?;
            if is_forced {
                page.force();
            }
            survey.after = page.next.take();
            self.convert_page(page, &mut report).await?;
            progress(report.counts);
            if survey.after.is_none() {
                return Ok(report);
            }
        }
    }

    async fn convert_page(&self, page: SurveyPage, report: &mut ConversionReport) -> Result<(), Error> {
        let conflicting = page.found.saturating_sub(page.conversions.len() as u64);
        report.conflicting += conflicting;
        report.counts.skipped += conflicting;
        report.counts.examined += page.examined;
        let writes =
            stream::iter(page.conversions).map(|request| async { (request.key.clone(), self.review(request).await) });
        let mut results = writes.buffer_unordered(CONVERSIONS_IN_FLIGHT);
        while let Some((key, result)) = results.next().await {
            match result {
                Ok(_) => report.counts.converted += 1,
                Err(Error::Refused(refusal)) if SurveyPage::skips(&refusal) => {
                    report.counts.skipped += 1;
                    report.rejected.push((key, refusal));
                    report.rejected.truncate(REJECTIONS_REPORTED);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn survey_page(&self, survey: &Survey) -> Result<SurveyPage, Error> {
        let page = |response| match response {
            Response::Survey(page) => Some(*page),
            _ => None,
        };
        self.call(Report::Survey(Box::new(survey.clone())), page).await
    }
}

fn owned(members: &[impl AsRef<str>]) -> Vec<String> {
    members.iter().map(|member| member.as_ref().to_owned()).collect()
}
