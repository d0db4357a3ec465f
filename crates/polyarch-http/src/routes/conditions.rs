//! The `where` of a query or of live state: conditions as JSON objects, or as text.

use std::fmt;

use bytes::Bytes;
use polyarch_crdt::query::Expression;
use polyarch_model::api::query::{Condition, Operator, QueryFault};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa::openapi::Ref;
use utoipa::openapi::schema::{Array, ArrayBuilder, SchemaType, Type};

use crate::call::{Call, invalid, parse};
use crate::problem::Problem;

/// The task of the connection reads a text, so it must be quick.
const TEXT_BYTES_MAX: usize = 16 << 10;

pub(super) enum WhereInput {
    Objects(Vec<FilterInput>),
    Text(String),
}

/// A condition on a document. With a `*` in its path, it holds if it holds for any of the values.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FilterInput {
    /// A JSON Pointer, in which `*` stands for any element or member. That of `any` is empty.
    #[schema(example = "/customer")]
    path: String,
    #[serde(default)]
    op: OperatorInput,
    /// Any JSON value, including null. `in` and `nin` take an array, and `prefix` and `contains` a string. `exists`, `absent`
    /// and `mistyped` take none. `any` takes arrays of conditions, of which one must hold completely. `element` takes
    /// conditions on one element of an array, with paths that begin at that element.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Value, required = false)]
    value: Option<Box<RawValue>>,
}

/// Comparisons hold within one type, except that `ne` holds for any other value.
#[derive(Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum OperatorInput {
    #[default]
    Eq,
    Ne,
    Lt,
    Lte,
    Gt,
    Gte,
    In,
    Prefix,
    Exists,
    Absent,
    Mistyped,
    Nin,
    Contains,
    Any,
    Element,
}

/// Reads null as a value.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

impl From<FilterInput> for Condition {
    fn from(FilterInput { path, op, value }: FilterInput) -> Self {
        let operator = match op {
            OperatorInput::Eq => Operator::Equal,
            OperatorInput::Ne => Operator::NotEqual,
            OperatorInput::Lt => Operator::Less,
            OperatorInput::Lte => Operator::AtMost,
            OperatorInput::Gt => Operator::Greater,
            OperatorInput::Gte => Operator::AtLeast,
            OperatorInput::In => Operator::OneOf,
            OperatorInput::Prefix => Operator::StartsWith,
            OperatorInput::Exists => Operator::Exists,
            OperatorInput::Absent => Operator::Absent,
            OperatorInput::Mistyped => Operator::Mistyped,
            OperatorInput::Nin => Operator::NoneOf,
            OperatorInput::Contains => Operator::Contains,
            OperatorInput::Any => Operator::AnyOf,
            OperatorInput::Element => Operator::Element,
        };
        Self::of_text(path, operator, value.as_deref().map(text_of))
    }
}

impl WhereInput {
    /// The query parameter, which is an array if it begins like one. No text does.
    pub(super) fn of_parameter(call: &Call) -> Result<Self, Problem> {
        let Some(bytes) = call.query_bytes("where") else { return Ok(Self::default()) };
        let input = if bytes.trim_ascii_start().starts_with(b"[") {
            serde_json::from_slice(&bytes).map_err(|error| invalid("where", error))
        } else {
            parse("where", &bytes).map(Self::Text)
        };
        input.map_err(invalid_query)
    }

    pub(super) fn into_conditions(self) -> Result<Vec<Condition>, Problem> {
        match self {
            Self::Objects(inputs) => Ok(inputs.into_iter().map(Condition::from).collect()),
            Self::Text(text) if text.len() > TEXT_BYTES_MAX => {
                let reason = format!("a text can have {TEXT_BYTES_MAX} bytes; send an array of conditions instead");
                Err(invalid("where", reason).of_query(QueryFault::Limit))
            }
            Self::Text(text) => {
                let expression: Expression = text.parse().map_err(|error| invalid_query(invalid("where", error)))?;
                Ok(expression.conditions())
            }
        }
    }

    pub(super) fn schema() -> Array {
        let description = "The conditions, all of which must hold. A string has the syntax of `polyarch find`, as in \
                           `/stage=paid and /total>=100`.";
        ArrayBuilder::new()
            .schema_type(SchemaType::from_iter([Type::Array, Type::String]))
            .items(Ref::from_schema_name(FilterInput::name()))
            .max_items(Some(32))
            .description(Some(description))
            .build()
    }
}

impl Default for WhereInput {
    fn default() -> Self {
        Self::Objects(Vec::new())
    }
}

/// An untagged enum would buffer the values, which loses their text.
impl<'de> Deserialize<'de> for WhereInput {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(WhereVisitor)
    }
}

struct WhereVisitor;

impl<'de> Visitor<'de> for WhereVisitor {
    type Value = WhereInput;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of conditions, or their text")
    }

    fn visit_str<E>(self, text: &str) -> Result<WhereInput, E> {
        Ok(WhereInput::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inputs: A) -> Result<WhereInput, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(inputs)).map(WhereInput::Objects)
    }
}

pub(super) fn invalid_query(problem: Problem) -> Problem {
    problem.of_query(QueryFault::Invalid)
}

pub(super) fn text_of(value: &RawValue) -> Bytes {
    Bytes::copy_from_slice(value.get().as_bytes())
}
