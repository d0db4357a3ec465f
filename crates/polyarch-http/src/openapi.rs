//! The OpenAPI document. Each route describes what is particular to it, and this module adds what routes have in common.

use std::collections::HashMap;

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use serde_json::{Value, json};
use utoipa::openapi::OpenApi;

use crate::json::{CandidateObject, DocumentObject, WatchObject};
use crate::media;
use crate::problem::{self, Problem, ProblemObject};

pub(crate) const SERVER_ID: &str = "Polyarch-Server-Id";
pub(crate) const TOKEN: &str = "Polyarch-Token";
pub(crate) const PLACEMENT: &str = "Polyarch-Placement";
pub(crate) const CONTEXT: &str = "Polyarch-Context";
pub(crate) const HOME: &str = "Polyarch-Home";
pub(crate) const UPDATE: &str = "Polyarch-Update";
pub(crate) const CONFLICTS: &str = "Polyarch-Conflicts";
pub(crate) const CONCERN: &str = "Polyarch-Write-Concern";
pub(crate) const TIMEOUT: &str = "Polyarch-Timeout-Ms";
pub(crate) const IDEMPOTENCY: &str = "Idempotency-Key";
pub(crate) const DECIDING_MEMBER: &str = "Polyarch-Deciding-Member";
pub(crate) const FIRST_ATTEMPT: &str = "Polyarch-First-Attempt";
pub(crate) const IF_MATCH: &str = "If-Match";
pub(crate) const IF_NONE_MATCH: &str = "If-None-Match";
/// The query parameter that accompanies those two.
pub(crate) const LOCAL: &str = "local";
pub(crate) const TIMEOUT_MS_DEFAULT: u32 = 5_000;
pub(crate) const TIMEOUT_MS_MAX: u32 = 60_000;

/// A route that changes something must not ignore these.
const WRITE_HEADERS: [&str; 8] =
    [CONCERN, IDEMPOTENCY, DECIDING_MEMBER, FIRST_ATTEMPT, UPDATE, CONTEXT, IF_MATCH, IF_NONE_MATCH];

/// The document without its routes.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Polyarch", description = "The HTTP API of a Polyarch node. Every node accepts every request."),
    components(schemas(CandidateObject, DocumentObject, ProblemObject, WatchObject))
)]
pub(crate) struct Base;

/// The finished document, and its description of each route. Requests are checked against it.
pub(crate) struct Description {
    pub(crate) text: Bytes,
    operations: HashMap<String, Vec<Operation>>,
}

pub(crate) struct Operation {
    method: String,
    /// Whether it needs no credentials.
    pub(crate) is_public: bool,
    has_body: bool,
    query: Vec<String>,
    unsupported_headers: Vec<&'static str>,
}

impl Description {
    pub(crate) fn new(routes: &OpenApi) -> Self {
        let (mut document, mut operations) = (json!(routes), HashMap::<_, Vec<_>>::new());
        document["security"] = json!([{"token": []}]);
        let description = "A user's token, or a JWT of the issuer that the node's `[http.jwt]` names.";
        let token = json!({"type": "http", "scheme": "bearer", "description": description});
        document["components"]["securitySchemes"] = json!({"token": token});
        document["components"]["responses"] = error_responses();
        add_documents_to_reads(&mut document);
        for (path, methods) in members(&mut document["paths"]) {
            for (method, operation) in members(methods) {
                complete(path, operation);
                operations.entry(path.clone()).or_default().push(Operation::of(method, operation));
            }
        }
        Self { text: format!("{document}\n").into(), operations }
    }

    pub(crate) fn operation(&self, route: &str, method: &Method) -> &Operation {
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        let found = self.operations[route].iter().find(|operation| operation.method == method);
        found.expect("the router and the document are built together")
    }
}

impl Operation {
    fn of(method: &str, operation: &Value) -> Self {
        let names = |place: &str| -> Vec<String> {
            let parameters = operation["parameters"].as_array().into_iter().flatten().filter(|one| one["in"] == place);
            parameters.filter_map(|one| one["name"].as_str().map(str::to_owned)).collect()
        };
        let is_unsupported = |name: &&str| method != "get" && !names("header").iter().any(|known| known == name);
        Self {
            method: method.to_ascii_uppercase(),
            is_public: operation["security"] == json!([{}]),
            has_body: operation["requestBody"].is_object(),
            query: names("query"),
            unsupported_headers: WRITE_HEADERS.into_iter().filter(is_unsupported).collect(),
        }
    }

    /// Rejects parameters and headers that the route would ignore.
    pub(crate) fn check<'a>(&self, query: impl Iterator<Item = &'a str>, headers: &HeaderMap) -> Result<(), Problem> {
        let mut seen = Vec::new();
        for name in query {
            if !self.query.iter().any(|known| known == name) {
                let known = if self.query.is_empty() { "none".to_owned() } else { self.query.join(", ") };
                return Err(Problem::malformed(format!("unknown query parameter `{name}`; this route has {known}")));
            }
            if seen.contains(&name) {
                return Err(Problem::malformed(format!("the query parameter `{name}` is given twice")));
            }
            seen.push(name);
        }
        if self.has_body {
            media::check_complete(headers)?;
        }
        match self.unsupported_headers.iter().find(|name| headers.contains_key(**name)) {
            Some(name) => Err(Problem::malformed(format!("this route does not support the header `{name}`"))),
            None => Ok(()),
        }
    }
}

fn members(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

/// The members of a document are not in the schema `Record`, which `KeyConflicts` extends with another `conflicts`.
fn add_documents_to_reads(document: &mut Value) {
    let members = json!({"$ref": "#/components/schemas/DocumentObject"});
    let listed = &mut document["components"]["schemas"]["List_Record"]["properties"]["items"]["items"];
    listed["allOf"].as_array_mut().expect("a record consists of its key and the rest").push(members.clone());
    let response = &mut document["paths"]["/v1/keyspaces/{keyspace}/keys/{key}"]["get"]["responses"]["200"];
    response["content"]["application/json"]["schema"]["allOf"] = json!([members]);
}

fn error_responses() -> Value {
    let content = json!({problem::MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/ProblemObject"}}});
    let header = |description: &str| json!({"description": description, "schema": {"type": "string"}});
    json!({
        "Problem": {"description": "An error. After 500 or 504 a write may have taken effect.", "content": content},
        "Malformed": {
            "description": "A parameter or the body is invalid, or the request has `Content-Range`. Nothing was written.",
            "content": content,
        },
        "Changed": {
            "description": "A condition does not hold: the key has other values, or a new lifetime. Nothing was written.",
            "content": content,
        },
        "UnsupportedMedia": {
            "description": "The route cannot read this `Content-Type` or `Content-Encoding`. Nothing was written.",
            "content": content,
            "headers": {
                "Accept-Patch": header("For the type of a patch: `application/merge-patch+json`."),
                "Accept-Encoding": header("For a `Content-Encoding`: `identity`."),
            },
        },
    })
}

fn complete(path: &str, operation: &mut Value) {
    let headers: &[&str] = match operation["operationId"].as_str().unwrap_or_default() {
        "put_key" | "patch_key" | "delete_key" | "edit_key" => &WRITE_HEADERS,
        "get_key" => &[IF_NONE_MATCH],
        "write_batch" => &[CONCERN, IDEMPOTENCY, DECIDING_MEMBER, FIRST_ATTEMPT, UPDATE],
        "next_ids" => &[CONCERN],
        _ => &[],
    };
    let has_conditions = headers.contains(&IF_MATCH)
        || matches!(operation["operationId"].as_str(), Some("write_batch" | "edit_redis_key"));
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let own = operation["parameters"].as_array().into_iter().flatten().filter(|one| one["in"] != "path").cloned();
    let local = headers.contains(&IF_MATCH).then(|| {
        let description = "In a strict keyspace, allows a conditional header for a key that is neither certified nor \
                           owned. It then holds on this node only.";
        json!({"name": LOCAL, "in": "query", "description": description, "schema": {"type": "boolean"}})
    });
    let own = own.chain(local);
    // The other routes accept it too, so that a client can send it with every request.
    let home = headers.contains(&IDEMPOTENCY).then_some(&HOME);
    let headers = headers.iter().chain(home).chain(&[TOKEN, TIMEOUT, PLACEMENT]).map(|name| parameter(name, "header"));
    operation["parameters"] = in_path.map(|name| parameter(name, "path")).chain(own).chain(headers).collect();
    for (_, response) in members(&mut operation["responses"]) {
        response["headers"][SERVER_ID] =
            json!({"description": "The responding member.", "schema": {"type": "integer"}});
        response["headers"][TOKEN] = json!({"description": "The new session token.", "schema": {"type": "string"}});
        if response["description"].as_str().is_none_or(str::is_empty) {
            response["description"] = "Success.".into();
        }
    }
    let mut errors = vec![("4XX", "Problem"), ("5XX", "Problem")];
    if operation["requestBody"].is_object() {
        errors.extend([("400", "Malformed"), ("415", "UnsupportedMedia")]);
    }
    if has_conditions {
        errors.push(("412", "Changed"));
    }
    for (status, name) in errors {
        operation["responses"][status] = json!({"$ref": format!("#/components/responses/{name}")});
    }
}

fn parameter(name: &str, place: &str) -> Value {
    let description = match name {
        "keyspace" => "The keyspace's name or id.",
        "key" => "The key's bytes as one percent-encoded segment.",
        "server_id" => "The member's server id.",
        "conflict" => "The `id` of a conflict: the keyspace, `/` and the key, in base64url without padding.",
        "rule" => "The merge rule's name.",
        "group" => "The group's name.",
        "user" => "The user's name.",
        "token" => "The `id` of a token.",
        TOKEN => "The session token of an earlier response from any node. The node first catches up with it.",
        PLACEMENT => {
            "The placement. Default: that of the bearer token, and otherwise the root. Any other token is rejected."
        }
        TIMEOUT => "How long the node may wait for the session token and for other members.",
        CONTEXT => {
            "The context of a read. The write replaces the values that the read returned. `*` stands for all values."
        }
        HOME => {
            "The `Polyarch-Server-Id` of the first node that the client reached. With the login, it identifies the writer, \
             whose put without a context replaces only its own earlier ones in an `mv` keyspace. Default: this node."
        }
        UPDATE => {
            "The write was computed from a read of its keys. With a context, the status is 412 if the values of that \
             read are gone. Without `ttl`, a key keeps its deadline. An `lww` keyspace rejects the write, unless the \
             keyspace is certified, or the key is owned and the write has a condition."
        }
        CONCERN => "How many members must have the write on disk: a number, `majority` or `all`.",
        IDEMPOTENCY => "A UUIDv7. The write takes effect once, however often it is sent within 10 minutes.",
        DECIDING_MEMBER => {
            "The server id of the member that decides the idempotency key for keys without an owner. Every attempt must \
             name the same member. Default: the lowest server id."
        }
        FIRST_ATTEMPT => {
            "`true` if the idempotency key was never sent before. The deciding member, which must be named, then \
             accepts keys without an owner although it is not confirmed. A retry must omit it."
        }
        IF_MATCH => "Write only if the key has this ETag, or with `*` if it exists. A new lifetime changes the ETag.",
        IF_NONE_MATCH => "With `*`, write only if the key is absent. A read of a key with this ETag returns 304.",
        _ => unreachable!("the parameter `{name}` needs a description"),
    };
    let schema = match name {
        "server_id" | DECIDING_MEMBER | HOME => json!({"type": "integer", "minimum": 1, "maximum": u32::MAX}),
        TIMEOUT => json!({"type": "integer", "minimum": 1, "maximum": TIMEOUT_MS_MAX, "default": TIMEOUT_MS_DEFAULT}),
        CONCERN => json!({"type": "string", "pattern": "^([1-9][0-9]*|majority|all)$"}),
        PLACEMENT => json!({"type": "string", "pattern": "^[a-z0-9][a-z0-9-]{0,62}$"}),
        FIRST_ATTEMPT | UPDATE => json!({"type": "boolean"}),
        IDEMPOTENCY => json!({"type": "string", "format": "uuid"}),
        _ => json!({"type": "string"}),
    };
    json!({"name": name, "in": place, "required": place == "path", "description": description, "schema": schema})
}
