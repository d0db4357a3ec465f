//! The requests that a schema needs.

use polyarch_model::api::admin::Command;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::api::survey::{Survey, SurveyPage};
use polyarch_model::api::{Refusal, Report, Request, Response};
use polyarch_model::cluster::catalog::FieldRules;

/// A session with a cluster.
pub trait Cluster: Sync {
    /// The failure of a request.
    type Error: Send;

    /// Sends a read.
    fn read(&self, request: Request) -> impl Future<Output = Result<Response, Self::Error>> + Send;
    /// Runs a command to its end.
    fn run(&self, command: Command) -> impl Future<Output = Result<(), Self::Error>> + Send;
    /// Replaces the types, forms and merge rules of a keyspace.
    fn set_fields(&self, keyspace: &str, rules: FieldRules) -> impl Future<Output = Result<(), Self::Error>> + Send;
    /// The error for a refusal.
    fn refused(refusal: Refusal) -> Self::Error;
    /// The refusal in an error.
    fn refusal(error: &Self::Error) -> Option<&Refusal>;
}

/// Receives the sum of a survey's pages so far.
pub type Progress<'a> = &'a mut (dyn FnMut(&SurveyPage) + Send);

/// Returns the sum of all pages of a survey.
///
/// # Errors
/// Those of the requests.
pub async fn survey<C: Cluster>(
    cluster: &C,
    mut survey: Survey,
    progress: Progress<'_>,
) -> Result<SurveyPage, C::Error> {
    let mut sum = SurveyPage::default();
    loop {
        sum.add(&survey_page(cluster, survey.clone()).await?);
        progress(&sum);
        survey.after.clone_from(&sum.next);
        if survey.after.is_none() {
            return Ok(sum);
        }
    }
}

pub(crate) async fn survey_page<C: Cluster>(cluster: &C, survey: Survey) -> Result<SurveyPage, C::Error> {
    match cluster.read(Request::from(Report::Survey(Box::new(survey)))).await? {
        Response::Survey(page) => Ok(*page),
        _ => Err(unexpected::<C>()),
    }
}

/// The settings that a keyspace has, if it exists.
pub(crate) async fn held<C: Cluster>(cluster: &C, name: &str) -> Result<Option<KeyspaceSchema>, C::Error> {
    match cluster.read(Request::from(Report::Schema { keyspace: name.to_owned() })).await? {
        Response::Schema(held) => Ok(held.map(|held| *held)),
        _ => Err(unexpected::<C>()),
    }
}

pub(crate) fn unexpected<C: Cluster>() -> C::Error {
    C::refused(Refusal::Malformed("the node's response does not match the request".into()))
}
