//! The Redis clients. Each pipelines requests on one connection, and opens another when that one ends.

use std::collections::BTreeMap;

use polyarch_model::api as client;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::{DatabaseId, Mode};
use polyarch_protocol::{Input, RequestTag, Work};

use super::checks::ONLY_LEADERS_WRITE;
use super::database;
use super::faults::Interception;
use super::history::{History, Outcome, Response};
use super::model::reply_of;
use super::requests::Request;
use crate::certified::cluster::{Cluster, Event, server_id};
use crate::invariants::{Checked, Violation, require};

/// The list-append clients use smaller numbers.
pub(in crate::certified) const FIRST_CONNECTION: u64 = 1_000;
const CLIENTS: usize = 6;
const PAUSE_MS: (u64, u64) = (0, 600);
/// A client with this many unanswered requests sends no more.
const PIPELINED_MAX: usize = 4;

#[derive(Default)]
pub(in crate::certified) struct Connections {
    /// By client.
    open: BTreeMap<usize, Connection>,
    /// By their numbers in the history.
    unanswered: BTreeMap<usize, Sent>,
    pub(super) history: History,
    pub(super) are_stopping: bool,
    pub(super) interception: Interception,
}

#[derive(Clone, Copy)]
struct Connection {
    number: u64,
    at: usize,
    /// The `WATCH` that no transaction has followed yet.
    watch: Option<usize>,
}

struct Sent {
    connection: Connection,
    database: DatabaseId,
    /// Whether the node knew that the database is certified.
    needs_leader: bool,
}

impl Connections {
    pub(super) fn are_idle(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Ends the connections of a process. The outcomes of their requests stay unknown.
    pub(in crate::certified) fn close_all_at(&mut self, at: usize) {
        self.open.retain(|_, connection| connection.at != at);
        self.unanswered.retain(|_, sent| sent.connection.at != at);
    }
}

impl Cluster {
    pub(super) fn start_connections(&mut self) {
        (0..CLIENTS).for_each(|client| self.schedule_within(PAUSE_MS, Event::Connection(client)));
    }

    /// Sends a client's next requests.
    pub(in crate::certified) fn run_connection(&mut self, client: usize) {
        self.schedule_within(PAUSE_MS, Event::Connection(client));
        let open = self.connections.open.get(&client).copied();
        let mut connection = open.unwrap_or_else(|| self.connect(client % self.machines.len()));
        let unanswered =
            self.connections.unanswered.values().filter(|sent| sent.connection.number == connection.number);
        if self.connections.are_stopping || self.process(connection.at).is_none() || unanswered.count() >= PIPELINED_MAX
        {
            return;
        }
        let is_certified = self.sees_certified(connection.at);
        let count = if is_certified { self.rng.between((1, 4)) } else { self.rng.below(2) };
        for _ in 0..count {
            let id = self.connections.history.next_id();
            let request = match connection.watch {
                _ if !is_certified => Request::plain(id, connection.at, &mut self.rng),
                Some(watch) if self.rng.chance(500) => self.connections.history.request(watch).exec(id),
                None if self.rng.chance(150) => Request::watch(&mut self.rng),
                _ => Request::certified(id, &mut self.rng),
            };
            self.send_request(&mut connection, database(), request);
        }
        self.connections.open.insert(client, connection);
    }

    fn connect(&mut self, at: usize) -> Connection {
        Connection { number: FIRST_CONNECTION + self.next_id(), at, watch: None }
    }

    /// Sends a request on a connection of its own. `request` receives its number, which is also returned.
    pub(super) fn send_alone(
        &mut self,
        at: usize,
        database: DatabaseId,
        request: impl FnOnce(usize) -> Request,
    ) -> usize {
        let id = self.connections.history.next_id();
        let mut connection = self.connect(at);
        self.send_request(&mut connection, database, request(id));
        id
    }

    fn send_request(&mut self, connection: &mut Connection, to: DatabaseId, request: Request) {
        let id = self.connections.history.next_id();
        let Connection { number, at, .. } = *connection;
        let Request { mode, text } = &request;
        self.note(format_args!("Redis request {id} on connection {number} to node {}: {mode:?} {text}", server_id(at)));
        let watch = connection.watch.take_if(|_| *mode == Mode::Watched);
        if *mode == Mode::Watch {
            connection.watch = Some(id);
        }
        let work = Work::Commands(request.encode(to));
        self.connections.history.invoke(number, request, watch, self.now_ms);
        if self.process(at).is_some() {
            let needs_leader = to == database() && self.sees_certified(at);
            self.connections.unanswered.insert(id, Sent { connection: *connection, database: to, needs_leader });
            self.push(at, Input::Submit(RequestTag { connection: number, request: id as u64 }, Box::new(work.into())));
        }
    }

    pub(in crate::certified) fn take_replies(
        &mut self,
        tag: RequestTag,
        result: Result<client::Response, Refusal>,
    ) -> Checked {
        let id = tag.request as usize;
        let sent = self.connections.unanswered.remove(&id).expect("a request has one response");
        let outcome = match result {
            Ok(client::Response::Replies(result)) => {
                let replies = result.values.iter().map(reply_of).collect();
                let response = Response { replies, dot: result.written.dot, at_ms: self.now_ms };
                self.note(format_args!("Redis request {id}: {response:?}"));
                self.outcome_of(id, &sent, response)?
            }
            Ok(response) => unreachable!("unexpected response {response:?}"),
            Err(Refusal::Undecided) => {
                self.note(format_args!("Redis request {id}: unknown"));
                self.counts.unknown += 1;
                self.connections.open.retain(|_, connection| connection.number != tag.connection);
                Outcome::Unknown
            }
            Err(refusal) => {
                self.note(format_args!("Redis request {id}: {refusal:?}"));
                self.counts.failed += 1;
                Outcome::Void
            }
        };
        self.connections.history.complete(id, outcome);
        Ok(())
    }

    fn outcome_of(&mut self, id: usize, sent: &Sent, response: Response) -> Result<Outcome, Violation> {
        if !response.is_plain() {
            let is_watched = self.connections.history.request(id).mode == Mode::Watched;
            self.counts.replies += 1;
            self.counts.shared += u64::from(self.connections.history.names_last_write_set(&response));
            self.counts.watched += u64::from(is_watched && !response.replies.is_empty());
            return Ok(Outcome::Replied(response));
        }
        require(ONLY_LEADERS_WRITE, !sent.needs_leader, || format!("request {id} ran at its node: {response:?}"))?;
        // A node that is restored from before the conversion serves the dropped database until it catches up.
        if sent.database != database() || self.faults.was_restored(sent.connection.at) {
            return Ok(Outcome::Void);
        }
        Ok(Outcome::Replied(response))
    }
}
