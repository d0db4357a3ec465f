//! The required fields of a document keyspace, and the conversion of documents to their declared forms.

use polyarch_model::api::admin::Command;
use polyarch_model::api::survey::{Survey, SurveyPage, SurveySubject};
use polyarch_model::api::{Refusal, Report, Request, Response, Write};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, Written, administer, edits, json};
use crate::call::Call;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_required, set_required)).routes(routes!(convert))
}

#[derive(Serialize, ToSchema)]
struct RequiredMembers {
    members: Vec<String>,
}

/// Get the required fields of a document keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/required", tag = "keyspaces",
    responses((status = 200, body = RequiredMembers)),
)]
async fn get_required(call: Call) -> Reply {
    match call.send(Report::Required { keyspace: call.keyspace()? }).await? {
        Response::Required(members) => json(&RequiredMembers { members }),
        _ => Err(Problem::unexpected()),
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RequiredInput {
    /// JSON Pointers, in which `*` stands for any field or element.
    #[schema(max_items = 256, example = json!(["/name", "/items/*/id"]))]
    members: Vec<String>,
    /// Accepts the list even if stored documents are missing its fields.
    #[serde(default)]
    force: bool,
}

/// Replace the required fields of a document keyspace
///
/// Reads omit an object that is missing a required field, so a delete wins over a concurrent edit. If that would affect
/// this node's documents, the status is 409 with the code `documents-affected`.
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/required", tag = "keyspaces", request_body = RequiredInput,
    responses((status = 200, body = Written)),
)]
async fn set_required(call: Call) -> Reply {
    let RequiredInput { members, force } = call.json()?;
    let keyspace = call.keyspace()?;
    if !force && !members.is_empty() {
        let survey = Survey::new(&keyspace, SurveySubject::Incomplete(members.clone()));
        polyarch_schema::survey(&call, survey, &mut |_| {}).await?.check_unaffected()?;
    }
    administer(&call, Command::Require { keyspace, members }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConvertInput {
    /// `next` of the previous response.
    after: Option<String>,
    /// Converts even while a member is unreachable.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, ToSchema)]
struct Converted {
    /// The number of documents that were rewritten.
    converted: u64,
    /// The number of documents that still need it: they have an open conflict or a claim, or do not fit their form.
    skipped: u64,
    /// The `after` of the next request, or null at the end.
    next: Option<String>,
}

/// Convert the next documents of a keyspace to their declared forms
///
/// It also runs under a quiesce. While a member is unreachable, the status is 503 with the code `members-missing`.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/convert", tag = "keyspaces", request_body = ConvertInput,
    responses((status = 200, body = Converted)),
)]
async fn convert(call: Call) -> Reply {
    let mut survey = Survey::new(call.keyspace()?, SurveySubject::Conversions);
    let ConvertInput { after, force } = call.json()?;
    survey.after = edits::position(after.as_deref())?;
    if !force && survey.after.is_none() {
        // Without the permission for a barrier, only the node's links show an unreachable member.
        let barrier = Request::command(Command::Barrier { keyspace: None }, call.timeout_ms);
        match call.send(barrier).await {
            Ok(_) | Err(Refusal::Forbidden { .. }) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    let mut page = survey_page(&call, &survey).await?;
    if force {
        page.force();
    }
    let mut converted = 0;
    for request in page.conversions {
        match call.send(Write::Review(Box::new(request))).await {
            Ok(_) => converted += 1,
            Err(refusal) if SurveyPage::skips(&refusal) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    json(&Converted {
        converted,
        skipped: page.found - converted,
        next: page.next.as_deref().map(edits::position_text),
    })
}

async fn survey_page(call: &Call, survey: &Survey) -> Result<SurveyPage, Problem> {
    match call.send(Report::Survey(Box::new(survey.clone()))).await? {
        Response::Survey(page) => Ok(*page),
        _ => Err(Problem::unexpected()),
    }
}
