//! `POLYARCH.EXPLAIN`: the stored values behind a key, with the writes that made them.

use polyarch_model::api::edit::{ExplainedField, FieldOutcome};
use polyarch_model::api::{Read, Refusal, Request, Response, SiblingView};
use polyarch_redis::{Arguments, ErrorReply, Value};

use super::Session;
use super::replies::UNEXPECTED;
use crate::errors::refused;

impl Session<'_> {
    pub(super) async fn explain(&self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let request =
            Request::from(Read::Explain { keyspace: self.client.database.keyspace().to_owned(), key: arguments.at(1) });
        match self.node()?.call(request).await {
            Ok(Response::Explained(explanation)) => {
                Ok(Value::Array(explanation.fields.into_iter().map(part).collect()))
            }
            Ok(_) => Err(UNEXPECTED),
            Err(Refusal::UnknownKeyspace(_)) => Ok(Value::Array(Vec::new())),
            Err(refusal) => Err(refused(refusal)),
        }
    }
}

fn part(ExplainedField { path, siblings, outcome, rule }: ExplainedField) -> Value {
    let result = match outcome {
        FieldOutcome::Hidden => Value::Null,
        FieldOutcome::Agreed(value)
        | FieldOutcome::Merged(value)
        | FieldOutcome::Kept(value)
        | FieldOutcome::NotMerged(value, _) => Value::Bulk(value),
    };
    Value::map([
        ("part", Value::bulk(if path.as_str().is_empty() { "value" } else { path.as_str() })),
        ("rule", rule.map_or(Value::Null, Value::bulk)),
        ("result", result),
        ("writes", Value::Array(siblings.into_iter().map(write).collect())),
    ])
}

fn write(SiblingView { dot, hlc, value }: SiblingView) -> Value {
    Value::map([
        ("gtid", Value::bulk(dot)),
        ("time", Value::Integer(hlc.millis() as i64)),
        ("value", Value::Bulk(value)),
    ])
}
