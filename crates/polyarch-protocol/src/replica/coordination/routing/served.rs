//! The receiving end of forwarding: the groups that other members have sent to this node, and their results.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::controls::Login;
use polyarch_model::api::{Refusal, Response, WireLayout};
use polyarch_redis::Reply;

use super::Router;
use super::streams::{Queued, Rejections, Stream};
use crate::api::forward::{self, ForwardedGroup, ForwardedReplies, ForwardedResults, Submission, Work};
use crate::replica::coordination::calls::Caller;
use crate::replica::{Now, Requester, StreamId};

/// Bytes of forwarded groups that may be waiting on this node. Each counts as at least [`SERVED_BYTES_MIN`],
/// and as at most a quarter.
const SERVED_BYTES_MAX: usize = 64 << 20;
const SERVED_BYTES_MIN: usize = 4 << 10;
/// The longest client name in a group. It becomes part of a write set, and certificates allow far less.
const CLIENT_BYTES_MAX: usize = 255;
/// More than the groups in any JWT.
const GROUPS_BYTES_MAX: usize = 128 << 10;

/// The groups that other members forwarded to this node, by their ids.
#[derive(Debug, Default)]
pub(super) struct Served {
    groups: BTreeMap<u64, ServedGroup>,
    bytes: usize,
}

#[derive(Debug)]
struct ServedGroup {
    caller: Caller,
    bytes: usize,
    len: usize,
    results: BTreeMap<usize, Result<Response, Refusal>>,
}

/// Why no request of a group runs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unaccepted {
    Invalid,
    ScriptMissing,
}

impl Served {
    pub(super) fn contains(&self, group: u64) -> bool {
        self.groups.contains_key(&group)
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.bytes != self.groups.values().map(|group| group.bytes).sum::<usize>() {
            return Err("the bytes of forwarded groups are miscounted");
        }
        if self.groups.values().any(|group| group.results.len() >= group.len) {
            return Err("a forwarded group has all results, but no response");
        }
        Ok(())
    }
}

impl Router<'_> {
    /// Makes a forwarded group a stream. Returns that stream and the requests that cannot enter it.
    pub(super) fn accept_group(
        &mut self,
        caller: Caller,
        body: &[u8],
        now: Now,
    ) -> Result<(StreamId, Rejections), Unaccepted> {
        let ForwardedGroup { after, requests } = forward::decode(body)
            .filter(|group: &ForwardedGroup<&[u8]>| !group.requests.is_empty())
            .ok_or(Unaccepted::Invalid)?;
        let group = self.ids.next();
        let decode =
            |(index, encoded)| decode_request(Requester::Member { group, index }, caller.server_id, encoded, now);
        let mut requests: Vec<Option<Queued>> = requests.into_iter().enumerate().map(decode).collect();
        for queued in requests.iter_mut().flatten() {
            if !self.restore_scripts(&mut queued.submission.work, caller.server_id) {
                return Err(Unaccepted::ScriptMissing);
            }
        }

        let bytes = body.len().clamp(SERVED_BYTES_MIN, SERVED_BYTES_MAX / 4);
        let served = &mut self.state.served;
        let is_full = served.bytes > SERVED_BYTES_MAX;
        served.bytes += bytes;
        served.groups.insert(group, ServedGroup { caller, bytes, len: requests.len(), results: BTreeMap::new() });

        let awaited = (!seeded_bug("owner-ignores-session")).then_some(after);
        let mut stream = Stream { awaited, ..Stream::default() };
        let mut rejections = Vec::new();
        for (index, decoded) in requests.into_iter().enumerate() {
            let tag = Requester::Member { group, index };
            let Some(mut queued) = decoded else {
                rejections.push((tag, Refusal::Malformed("the forwarded request is invalid".into())));
                continue;
            };
            if !is_full && self.state.admit(&mut queued) {
                stream.queue.push_back(queued);
            } else {
                rejections.push((tag, Refusal::Busy));
            }
        }
        self.state.keep_stream(StreamId::Group(group), stream);
        Ok((StreamId::Group(group), rejections))
    }

    /// Keeps the result of a forwarded request. Returns the response to its group when that is complete.
    pub(super) fn collect(
        &mut self,
        group: u64,
        index: usize,
        result: Result<Response, Refusal>,
    ) -> Option<(Caller, ForwardedResults)> {
        let served = &mut self.state.served;
        let incomplete = served.groups.get_mut(&group)?;
        incomplete.results.insert(index, result);
        if incomplete.results.len() < incomplete.len {
            return None;
        }
        let ServedGroup { caller, bytes, results, .. } = served.groups.remove(&group)?;
        served.bytes -= bytes;
        let mut replies = Vec::new();
        let layout = WireLayout::of_level(self.catalog.schema().level());
        let written = |result: Result<_, _>| match result.map_err(|refusal| layout.readable(refusal))? {
            Response::Written(written) => Ok(written),
            Response::Replies(result) => {
                replies.push(ForwardedReplies { replies: result.encoded().into_owned() });
                Ok(result.written)
            }
            Response::Ids { ids, token } => {
                replies.push(ForwardedReplies { replies: vec![Reply::Value(Some(forward::encode(&ids)))] });
                Ok(polyarch_model::api::Written { dot: None, hlc: None, token })
            }
            _ => Err(Refusal::Busy),
        };
        let results: Vec<_> = results.into_values().map(written).collect();
        let has_moved = results.iter().any(|result| matches!(result, Err(Refusal::NotOwner { .. })));
        let applied = has_moved.then(|| self.applied.beyond_base());
        Some((caller, ForwardedResults { results, applied, replies }))
    }
}

/// `sender` is the member that has received the request from its client.
fn decode_request(tag: Requester, sender: u32, encoded: &[u8], now: Now) -> Option<Queued> {
    let (request, rest) = WireLayout::take_from_bytes(encoded)?;
    let (client, timeout_ms, wait_ms, mut work): (String, u32, u32, Work) = request;
    let mut login = Login::new(client, Vec::new(), false).with_home(sender);
    match (&mut work, rest) {
        (_, []) => {}
        (Work::Batch(batch), rest) => batch.events_for = Some(forward::decode(rest)?),
        (Work::Commit(_) | Work::Review(_), rest) if rest.len() <= GROUPS_BYTES_MAX => {
            let home;
            ((login.groups, login.is_admin), home) = postcard::take_from_bytes(rest).ok()?;
            if !home.is_empty() {
                login.home = Some(forward::decode(home)?);
            }
        }
        _ => return None,
    }
    let is_local = matches!(&work, Work::Ids(request) if request.is_snowflake)
        || matches!(&work, Work::Commands(request) if request.uses_watch());
    let is_valid = login.name.len() <= CLIENT_BYTES_MAX && !is_local;
    let login = (!login.name.is_empty() || matches!(work, Work::Commit(_))).then(|| login.into());
    let submission = Submission { work, login, seen: Some(AppliedSet::new()), wait_ms };
    is_valid
        .then(|| Queued::new(tag, submission, now.mono_ms + u64::from(wait_ms), now.mono_ms + u64::from(timeout_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::RequestTag;
    use crate::replica::fixture::at;

    #[test]
    fn a_batch_of_0_6_0_requests_key_events_by_a_server_id_at_its_end() {
        let tag = Requester::Client(RequestTag { connection: 7, request: 1 });
        let queued = decode_request(tag, 2, b"\0\x64\x05\x07\0\0\0\0\x09", at(0)).unwrap();
        assert!(matches!(&queued.submission.work, Work::Batch(batch) if batch.events_for == Some(9)));
    }
}
