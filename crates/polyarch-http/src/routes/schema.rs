//! The schema that a program declares at each start.

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Admin, Refusal, Request, Response};
use polyarch_model::cluster::catalog::FieldRules;
use polyarch_schema::{Cluster, Ensured, Schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{Reply, json};
use crate::call::Call;
use crate::problem::Problem;

/// Any login can send a file, so its limit is lower than on the command line.
const TEXT_BYTES_MAX: usize = 256 << 10;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(ensure_schema))
}

/// Either `keyspace` and `model`, or `file`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SchemaInput {
    /// A `doc` keyspace.
    keyspace: Option<String>,
    /// The JSON Schema of its documents.
    #[schema(value_type = Option<Object>)]
    model: Option<Value>,
    /// The text of a schema file.
    file: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct EnsuredObject {
    /// The settings that were missing.
    added: Vec<String>,
    /// The number of documents that need converting to the added forms.
    unconverted: u64,
    /// What is left to an operator.
    warnings: Vec<String>,
}

/// Add the missing keyspaces and declarations of a program
///
/// Nothing is removed or replaced: a contradiction has the code `field-rules`. The request can be repeated, and needs
/// the role `admin` only if something is missing.
#[utoipa::path(
    post, path = "/v1/schema/ensure", tag = "keyspaces", request_body = SchemaInput,
    responses((status = 200, body = EnsuredObject)),
)]
async fn ensure_schema(call: Call) -> Reply {
    let input = call.json()?;
    let schema = tokio::task::spawn_blocking(move || parse(input)).await.map_err(Problem::internal)??;
    let Ensured { added, unconverted, warnings, .. } = schema.ensure(&call).await?;
    json(&EnsuredObject { added, unconverted, warnings })
}

fn parse(SchemaInput { keyspace, model, file }: SchemaInput) -> Result<Schema, Problem> {
    let parsed = match (keyspace, model, file) {
        (Some(keyspace), Some(model), None) => Schema::from_json_schema(&keyspace, &model),
        (None, None, Some(text)) if text.len() > TEXT_BYTES_MAX => {
            return Err(Problem::too_large(format_args!("`file` exceeds {TEXT_BYTES_MAX} bytes; divide the schema")));
        }
        (None, None, Some(text)) => text.parse(),
        _ => return Err(Problem::malformed("expected either `keyspace` and `model`, or `file`")),
    };
    parsed.map_err(Problem::malformed)
}

impl Cluster for Call {
    type Error = Refusal;

    async fn read(&self, request: Request) -> Result<Response, Refusal> {
        self.send(request).await
    }

    async fn run(&self, command: Command) -> Result<(), Refusal> {
        self.send(Request::command(command, self.timeout_ms)).await.map(drop)
    }

    async fn set_fields(&self, keyspace: &str, rules: FieldRules) -> Result<(), Refusal> {
        self.send(Admin::SetFieldRules { keyspace: keyspace.to_owned(), rules }).await.map(drop)
    }

    fn refused(refusal: Refusal) -> Refusal {
        refusal
    }

    fn refusal(error: &Refusal) -> Option<&Refusal> {
        Some(error)
    }
}
