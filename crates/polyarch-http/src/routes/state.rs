//! Live state as server-sent events.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use bytes::Bytes;
use polyarch_model::api::state::{StateCursor, StatePosition, StateProgress, StateRequest};
use polyarch_model::api::{Read, Response};
use serde::Serialize;
use utoipa::ToSchema;

use super::conditions::WhereInput;
use super::lean::{Form, Items, has_parameter};
use super::queries;
use super::scans::ListedKey;
use crate::call::{Call, invalid};
use crate::json::{KeyText, parse_state_cursor, state_cursor_text};
use crate::problem::Problem;

/// The `id` of a reset if the URL has a cursor. After an empty id, `EventSource` would resume from that cursor.
const NO_CURSOR: &str = "none";

/// Keys of live state that are listed or have changed.
#[derive(Serialize, ToSchema)]
pub(super) struct StateObject {
    /// Keys that exist, as in a listing with `values`. A set has all its elements.
    items: Vec<ListedKey>,
    /// Keys that do not exist, or do not match `where`.
    gone: Vec<KeyText>,
    /// With `limit`: all keys of the view in their order, if that has changed.
    order: Option<Vec<KeyText>>,
    /// For reads that must include this event.
    token: String,
}

/// The members of a [`StateObject`] that follow its items.
#[derive(Serialize)]
struct StateEnd {
    gone: Vec<KeyText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Vec<KeyText>>,
    token: String,
}

/// The position of one stream.
#[derive(Clone)]
pub(super) struct StateStream {
    /// Whether the last page was a part of a listing or of a larger change.
    pub(super) is_partial: bool,
    request: StateRequest,
    form: Form,
    progress: StateProgress,
    /// The `id` with which a reset replaces the client's last one, if the client has any.
    reset_id: Option<&'static str>,
}

impl StateStream {
    pub(super) fn new(call: &Call, keyspace: String, prefix: Bytes, cursor: Option<&str>) -> Result<Self, Problem> {
        let mut request = StateRequest::default();
        request.keyspace = keyspace;
        request.prefix = prefix;
        request.conditions = WhereInput::of_parameter(call)?.into_conditions()?;
        request.options = queries::state_options(call)?;
        if let Some(key) = call.query_bytes("key") {
            if !request.prefix.is_empty() {
                return Err(invalid("key", "it cannot be combined with `prefix`"));
            }
            request.prefix = key;
            request.options.is_one_key = true;
        }
        let not_a_cursor = || invalid("cursor", "pass the `id` of an event of a stream with `state`");
        request.is_in_parts =
            call.flag("parts")? || has_parameter(call.header("Accept")?.unwrap_or_default(), "parts=true");
        if let Some(text) = cursor.filter(|text| *text != NO_CURSOR) {
            match parse_position(text) {
                Some(position) if request.is_in_parts => request.resume_at(position),
                Some(_) => return Err(invalid("cursor", "the `id` of a `part` needs `parts`")),
                None => request.after = Some(parse_state_cursor(text).ok_or_else(not_a_cursor)?),
            }
        }
        let has_cursor_in_url = call.query_bytes("after").is_some_and(|after| !after.is_empty());
        let reset_id = cursor.map(|_| if has_cursor_in_url { NO_CURSOR } else { "" });
        Ok(Self { is_partial: false, progress: StateProgress::of(&request), request, form: Form::of(call)?, reset_id })
    }

    /// The text of the next page. JSON and cursors contain no line break.
    pub(super) async fn next(&mut self, call: &Call, wait: Duration) -> Result<String, Problem> {
        self.request.wait_ms = wait.as_millis() as u32;
        let Response::State(page) = call.send(Read::State(Box::new(self.request.clone()))).await? else {
            return Err(Problem::unexpected());
        };
        self.request.advance(&page);
        self.is_partial = page.cursor.is_none();
        let (cursor, synced) = self.progress.advance(&page);
        let mut text = String::new();
        if page.is_reset {
            text += &format!("event: reset\n{}data: {{}}\n\n", self.reset_id.map(id_line).unwrap_or_default());
        }
        let mut id = cursor.as_ref().map(|cursor| id_line(&state_cursor_text(cursor))).unwrap_or_default();
        // A part without keys saves the progress of a search for few matches.
        let has_data = !page.keys.is_empty() || (self.request.is_in_parts && page.position.is_some());
        if has_data {
            if self.request.is_in_parts
                && cursor.is_none()
                && let Some(position) = page.end()
            {
                self.reset_id.get_or_insert("");
                text += "event: part\n";
                id = id_line(&URL_SAFE_NO_PAD.encode(position.to_bytes()));
            }
            let mut items = Items::default();
            // The id outlasts a rename.
            let followed = self.request.followed().map(|keyspace| keyspace.to_string());
            items.set_keyspace(call, followed.as_ref().unwrap_or(&self.request.keyspace));
            let order = page.order.as_ref().map(|keys| keys.iter().map(|key| KeyText::of(key)).collect());
            let mut rest = StateEnd { gone: Vec::new(), order, token: BASE64.encode(&page.token) };
            for (key, read) in &page.keys {
                if read.view.siblings.is_empty() {
                    rest.gone.push(KeyText::of(key));
                } else {
                    items.push_listed(key, read, self.form)?;
                }
            }
            let data = String::from_utf8(items.into_object(Some(&rest))?).map_err(Problem::internal)?;
            text.extend([&id, "data: ", &data, "\n\n"]);
        }
        if let Some(cursor) = &synced {
            self.reset_id.get_or_insert("");
            text += &synced_event(cursor);
        }
        if text.is_empty() {
            text = if id.is_empty() { ":\n\n".to_owned() } else { id + "\n" };
        }
        Ok(text)
    }
}

fn parse_position(text: &str) -> Option<StatePosition> {
    StatePosition::from_bytes(&URL_SAFE_NO_PAD.decode(text.trim()).ok()?)
}

fn id_line(id: &str) -> String {
    format!("id: {id}\n")
}

fn synced_event(cursor: &StateCursor) -> String {
    let cursor = state_cursor_text(cursor);
    format!("event: synced\nid: {cursor}\ndata: {{\"cursor\":\"{cursor}\"}}\n\n")
}
