//! Merge rules in Lua, and the assignment of rules to the fields of keyspaces.

use bytes::Bytes;
use polyarch_model::api::admin::Command;
use polyarch_model::api::rules::{RuleCheck, RuleQuery, RuleReport, StoredRuleView};
use polyarch_model::api::{Admin, Read, Report, Request, Response};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, RuleDefinition};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, Written, administer, fetch, json, list, write};
use crate::call::{Call, invalid};
use crate::json::{FieldRulesObject, RuleCheckObject, RuleTrialObject, StoredRuleObject};
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_rules, set_rules, add_rule, remove_rule))
        .routes(routes!(list_stored_rules))
        .routes(routes!(get_stored_rule, define_rule, undefine_rule))
        .routes(routes!(check_rule))
        .routes(routes!(try_rule))
}

/// Get the merge rules of a document keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/rules", tag = "keyspaces",
    responses((status = 200, body = FieldRulesObject)),
)]
async fn get_rules(call: Call) -> Reply {
    json(&FieldRulesObject::from(&*fetch!(call, Read::FieldRules { keyspace: call.keyspace()? }, FieldRules)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RulesInput {
    rules: Vec<RuleInput>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RuleInput {
    /// A JSON Pointer, which can have wildcards.
    #[schema(example = "/score")]
    fields: String,
    /// A stored, custom or built-in rule, such as `max`, `prefer:first` or `prefer:3,1`.
    #[schema(example = "max")]
    rule: String,
    /// Accepts a custom rule in Rust that fails the rule check.
    #[serde(default)]
    unlawful: bool,
}

impl From<RuleInput> for FieldRule {
    fn from(RuleInput { fields, rule, unlawful }: RuleInput) -> Self {
        Self { pattern: fields, rule, is_unlawful: unlawful }
    }
}

/// Replace all merge rules of a document keyspace
///
/// Assignments that the body does not have are removed. `POST` and `DELETE` change one and keep the others.
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/rules", tag = "keyspaces", request_body = RulesInput,
    responses((status = 200, body = Written)),
)]
async fn set_rules(call: Call) -> Reply {
    let rules = FieldRules { rules: call.json::<RulesInput>()?.rules.into_iter().map(FieldRule::from).collect() };
    write(&call, Request::from(Admin::SetFieldRules { keyspace: call.keyspace()?, rules })).await
}

/// Assign a merge rule to fields
///
/// The assignment replaces one with the same pattern, and takes precedence over more general patterns.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/rules", tag = "keyspaces", request_body = RuleInput,
    responses((status = 200, body = Written)),
)]
async fn add_rule(call: Call) -> Reply {
    let assignment = call.json::<RuleInput>()?.into();
    administer(&call, Command::AssignRule { keyspace: call.keyspace()?, assignment }).await
}

/// Remove one assignment of a merge rule
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}/rules", tag = "keyspaces",
    params(("fields" = String, Query, description = "The pattern of the assignment.")),
    responses((status = 200, body = Written)),
)]
async fn remove_rule(call: Call) -> Reply {
    let pattern = call.query("fields")?.ok_or_else(|| invalid("fields", "the parameter is missing"))?;
    administer(&call, Command::UnassignRule { keyspace: call.keyspace()?, pattern }).await
}

/// List the stored merge rules
#[utoipa::path(get, path = "/v1/merge-rules", tag = "rules", responses((status = 200, body = List<StoredRuleObject>)))]
async fn list_stored_rules(call: Call) -> Reply {
    list(stored_rules(&call).await?.into_iter().map(StoredRuleObject::from))
}

/// Get a stored merge rule
#[utoipa::path(get, path = "/v1/merge-rules/{rule}", tag = "rules", responses((status = 200, body = StoredRuleObject)))]
async fn get_stored_rule(call: Call) -> Reply {
    json(&StoredRuleObject::from(stored_rule(&call).await?))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DefinitionInput {
    /// Lua source that reads `candidates`, and returns one of them, a new value or nothing.
    #[schema(example = "for _, one in ipairs(candidates) do if one.value == true then return one end end")]
    source: String,
    /// Values that the rule merges, for the rule check. Without any, a replacement keeps the earlier ones.
    #[serde(default)]
    #[schema(value_type = Vec<serde_json::Value>, max_items = 24)]
    samples: Vec<Box<RawValue>>,
}

#[derive(Serialize, ToSchema)]
struct RuleDefined {
    gtid: Option<String>,
    hlc: Option<String>,
    /// Its counts are 0 if there is a warning.
    check: RuleCheckObject,
    /// The finding of the rule check, if the rule has failed it.
    warning: Option<String>,
}

/// Store or replace a merge rule in Lua
///
/// Any valid source is stored. If the rule fails the rule check, the response has a `warning`.
#[utoipa::path(
    put, path = "/v1/merge-rules/{rule}", tag = "rules", request_body = DefinitionInput,
    responses((status = 200, body = RuleDefined)),
)]
async fn define_rule(call: Call) -> Reply {
    let DefinitionInput { source, samples } = call.json()?;
    let definition = RuleDefinition::new(source, texts(&samples));
    let draft = CheckInput { source: Some(definition.source.clone()), samples, keyspace: None };
    let (check, warning) = match checked(&call, draft).await {
        Err(ref problem) if let Some(finding) = problem.detail_of("unlawful") => {
            (RuleCheck::default().into(), Some(finding.to_owned()))
        }
        result => (result?, None),
    };
    let command = Command::DefineRule { rule: call.path("rule")?, definition };
    let Response::Written(written) = call.send(Request::command(command, call.timeout_ms)).await? else {
        return Err(Problem::unexpected());
    };
    let gtid = written.dot.map(|dot| dot.to_string());
    json(&RuleDefined { gtid, hlc: written.hlc.map(|hlc| hlc.to_string()), check, warning })
}

/// Remove a stored merge rule that no keyspace uses
#[utoipa::path(delete, path = "/v1/merge-rules/{rule}", tag = "rules", responses((status = 200, body = Written)))]
async fn undefine_rule(call: Call) -> Reply {
    let rule = stored_rule(&call).await?.name;
    administer(&call, Command::UndefineRule { rule }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CheckInput {
    /// Lua source that is checked as a new definition of the rule.
    source: Option<String>,
    /// Further values to check with.
    #[serde(default)]
    #[schema(value_type = Vec<serde_json::Value>, max_items = 24)]
    samples: Vec<Box<RawValue>>,
    /// A keyspace whose values are used too.
    keyspace: Option<String>,
}

/// Run the rule check on any merge rule
///
/// A rule that fails is reported with the code `unlawful` and a counterexample. Nothing is written.
#[utoipa::path(
    post, path = "/v1/merge-rules/{rule}/check", tag = "rules", request_body = CheckInput,
    responses((status = 200, body = RuleCheckObject)),
)]
async fn check_rule(call: Call) -> Reply {
    json(&checked(&call, call.json()?).await?)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TrialInput {
    /// Concurrent values of a field, of which the last is the latest. At least two must differ.
    #[schema(value_type = Vec<serde_json::Value>, min_items = 2)]
    values: Vec<Box<RawValue>>,
    /// Lua source that runs instead of the rule.
    source: Option<String>,
}

/// Get the result of any merge rule for some values
#[utoipa::path(
    post, path = "/v1/merge-rules/{rule}/try", tag = "rules", request_body = TrialInput,
    responses((status = 200, body = RuleTrialObject)),
)]
async fn try_rule(call: Call) -> Reply {
    let TrialInput { values, source } = call.json()?;
    match query(&call, RuleQuery::Try { rule: call.path("rule")?, source, values: texts(&values) }).await? {
        RuleReport::Try(trial) => json(&RuleTrialObject::from(trial)),
        _ => Err(Problem::unexpected()),
    }
}

async fn checked(call: &Call, input: CheckInput) -> Result<RuleCheckObject, Problem> {
    let CheckInput { source, samples, keyspace } = input;
    match query(call, RuleQuery::Check { rule: call.path("rule")?, source, samples: texts(&samples), keyspace }).await?
    {
        RuleReport::Check(check) => Ok(check.into()),
        _ => Err(Problem::unexpected()),
    }
}

async fn stored_rule(call: &Call) -> Result<StoredRuleView, Problem> {
    let name: String = call.path("rule")?;
    let found = stored_rules(call).await?.into_iter().find(|rule| rule.name == name);
    found.ok_or_else(|| Problem::not_found(format!("there is no stored merge rule `{name}`")))
}

async fn stored_rules(call: &Call) -> Result<Vec<StoredRuleView>, Problem> {
    match query(call, RuleQuery::List).await? {
        RuleReport::List(rules) => Ok(rules),
        _ => Err(Problem::unexpected()),
    }
}

async fn query(call: &Call, query: RuleQuery) -> Result<RuleReport, Problem> {
    match call.send(Report::Rules(Box::new(query))).await? {
        Response::Rules(report) => Ok(report),
        _ => Err(Problem::unexpected()),
    }
}

/// The node parses the texts, so that it rejects the numbers that a parser here would round.
fn texts(values: &[Box<RawValue>]) -> Vec<Bytes> {
    values.iter().map(|value| Bytes::copy_from_slice(value.get().as_bytes())).collect()
}
