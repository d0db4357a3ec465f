//! The headers that specify how to read a request's body. A body that a route would misread is rejected.

use axum::http::header::{CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, TRANSFER_ENCODING};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::problem::Problem;

const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";
/// Types that name no format of a patch. Clients send them by default.
const GENERIC: [&str; 5] =
    [JSON, "text/json", "text/plain", "application/octet-stream", "application/x-www-form-urlencoded"];
/// Types that wrap a value or a part of one.
const ENVELOPES: [&str; 3] = ["multipart/form-data", "multipart/byteranges", "message/byterange"];

/// Rejects a body that is compressed or partial.
pub(crate) fn check_complete(request: &HeaderMap) -> Result<(), Problem> {
    if request.contains_key(CONTENT_RANGE) {
        return Err(Problem::malformed(
            "`Content-Range` is not supported, so nothing was written; send the whole body",
        ));
    }
    if !has_only(request, TRANSFER_ENCODING, "chunked") {
        let detail = "the only supported `Transfer-Encoding` is `chunked`, so nothing was written; do not compress";
        return Err(Problem::malformed(detail));
    }
    if !has_only(request, CONTENT_ENCODING, "identity") {
        let detail = "`Content-Encoding` is not supported, so nothing was written; send the body uncompressed, or \
                      omit the header to store the compressed bytes as the value";
        let problem = Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "content-encoding", detail);
        return Err(problem.with_header(&("accept-encoding", "identity")));
    }
    Ok(())
}

/// Accepts only JSON, which an HTML form cannot send.
pub(crate) fn check_json(request: &HeaderMap) -> Result<(), Problem> {
    if media_type(request) != JSON {
        return Err(unsupported(format!("send the body with `Content-Type: {JSON}`")));
    }
    Ok(())
}

/// Accepts any type whose body is the value itself.
pub(crate) fn check_value(request: &HeaderMap) -> Result<(), Problem> {
    let media_type = media_type(request);
    let is_patch = media_type.ends_with("-patch+json") || media_type.ends_with("-patch+yaml");
    if is_patch || ENVELOPES.contains(&media_type.as_str()) {
        return Err(unsupported(format!(
            "a body of type `{media_type}` is not a whole value, so nothing was written; use PATCH for a merge patch, \
             or send the value itself as `application/octet-stream`"
        )));
    }
    Ok(())
}

/// Accepts a JSON merge patch. Read as one, a JSON Patch would replace the document with its list of operations.
pub(crate) fn check_merge_patch(request: &HeaderMap, body: &[u8]) -> Result<(), Problem> {
    let media_type = media_type(request);
    let cause = if media_type == MERGE_PATCH {
        return Ok(());
    } else if !media_type.is_empty() && !GENERIC.contains(&media_type.as_str()) {
        format!("the body has the type `{media_type}`")
    } else if is_json_patch(body) {
        "the body is a JSON Patch (RFC 6902)".to_owned()
    } else {
        return Ok(());
    };
    let detail = format!("{cause}, so nothing was written; send a JSON merge patch (RFC 7396) as `{MERGE_PATCH}`");
    Err(unsupported(detail).with_header(&("accept-patch", MERGE_PATCH)))
}

/// The type without its parameters, in lower case. It is empty if the request has none.
fn media_type(request: &HeaderMap) -> String {
    let text = request.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default();
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Whether a header is absent or lists no other coding.
fn has_only(request: &HeaderMap, name: HeaderName, coding: &str) -> bool {
    let listed = request.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    listed.map(<[u8]>::trim_ascii).all(|one| one.is_empty() || one.eq_ignore_ascii_case(coding.as_bytes()))
}

fn is_json_patch(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Operation {
        #[serde(rename = "op")]
        _op: IgnoredAny,
        #[serde(rename = "path")]
        _path: IgnoredAny,
    }
    // serde would also read a struct from an array.
    let mut tokens = body.iter().filter(|byte| !byte.is_ascii_whitespace());
    let is_list_of_objects = matches!((tokens.next(), tokens.next()), (Some(b'['), Some(b'{' | b']')));
    is_list_of_objects && serde_json::from_slice::<Vec<Operation>>(body).is_ok()
}

fn unsupported(detail: String) -> Problem {
    Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "media-type", detail)
}
