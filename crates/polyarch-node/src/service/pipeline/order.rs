//! The order of a connection's requests, without I/O or a clock.
//!
//! Requests take effect in order, and responses leave in the same order. A read is evaluated when the writes before it
//! are answered, and a later write that it could see waits for it ([`PendingReads`]).

use std::collections::VecDeque;
use std::time::Duration;

use polyarch_model::api::{ClientResponse, Execution, Refusal, Request, RequestClass, Response, Write};
use tokio::time::Instant;

use super::pending_reads::{PendingReads, ReadScope};
use crate::access::admission::RequestPermit;

/// A request for more ids starts only when all earlier responses are sent, so that large responses do not accumulate.
const PIPELINED_IDS_MAX: u32 = 128;
/// The same for a Redis request, if the earlier ones can return this many stored values.
const PIPELINED_VALUES_MAX: usize = 32;

/// The requests whose responses are not sent yet.
#[derive(Default)]
pub(super) struct Order {
    pending: VecDeque<Pending>,
    reads: PendingReads,
    /// The most values that the Redis requests since `pending` was last empty can return.
    pending_values: usize,
    /// The index in `pending` of the last result. Nearly all results come in the order of their requests.
    last_completed: usize,
}

/// How a request starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// It goes to the driver now.
    Send,
    /// It is evaluated when all earlier requests have their responses.
    Defer,
    /// It has to wait for earlier requests before it goes to the driver. No later request starts meanwhile.
    Hold,
}

/// A request that has started.
enum Pending {
    Sent(Sent),
    Due(Due),
}

/// A request that is with the driver.
pub(super) struct Sent {
    /// The tag of its result.
    pub(super) tag: u64,
    pub(super) id: u64,
    /// When it started, if it is routed like a write.
    pub(super) written_since: Option<Instant>,
    /// Whether it is a read nevertheless, as in a certified database.
    pub(super) is_read: bool,
    pub(super) _permit: RequestPermit,
}

/// A request that waits only for those before it.
pub(super) enum Due {
    Deferred(Deferred),
    Ready(ClientResponse),
}

/// A request that is evaluated when it is the first.
pub(super) struct Deferred {
    pub(super) id: u64,
    pub(super) request: Request,
    pub(super) class: RequestClass,
    pub(super) since: Instant,
    /// How long it may wait for other members.
    pub(super) wait: Duration,
    pub(super) permit: RequestPermit,
}

impl Order {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Decides how the next request starts. The caller then pushes it, unless it is held. `routes_writes`: whether the
    /// replica may forward writes.
    pub(super) fn start(&mut self, request: &Request, class: RequestClass, routes_writes: bool) -> Start {
        let is_sent = |pending: &Pending| matches!(pending, Pending::Sent(_));
        // A Redis read goes to the driver with the writes before it, so that later writes share their sync.
        let joins_group = matches!(request, Request::Redis(_))
            && !class.is_bulk
            && !routes_writes
            && self.pending.back().is_some_and(is_sent);
        if matches!(class.execution, Execution::Published | Execution::Deferred) && !joins_group {
            return Start::Defer;
        }
        if self.pending.is_empty() {
            self.pending_values = 0;
        }
        let values = if let Request::Redis(commands) = request { commands.returned_values_max() } else { 0 };
        let could_overtake = routes_writes && class.execution != Execution::Routed && self.pending.iter().any(is_sent);
        let is_large = matches!(request, Request::Write(Write::NextIds(ids)) if ids.count > PIPELINED_IDS_MAX)
            || (values > 0 && self.pending_values >= PIPELINED_VALUES_MAX);
        if could_overtake || (is_large && !self.pending.is_empty()) || self.reads.would_see(request) {
            return Start::Hold;
        }
        self.pending_values = self.pending_values.saturating_add(values);
        Start::Send
    }

    pub(super) fn push_sent(&mut self, sent: Sent) {
        self.pending.push_back(Pending::Sent(sent));
    }

    pub(super) fn push_deferred(&mut self, deferred: Deferred) {
        self.reads.add(&ReadScope::of(&deferred.request));
        self.pending.push_back(Pending::Due(Due::Deferred(deferred)));
    }

    pub(super) fn push_rejected(&mut self, id: u64, refusal: Refusal) {
        self.pending.push_back(Pending::Due(Due::Ready(ClientResponse { id, result: Err(refusal) })));
    }

    /// Stores the driver's result for a request. `observe` sees both first. A result for an unknown tag is dropped.
    pub(super) fn complete(
        &mut self,
        tag: u64,
        result: Result<Response, Refusal>,
        observe: impl FnOnce(&Sent, &Result<Response, Refusal>),
    ) {
        for at in (self.last_completed..self.pending.len()).chain(0..self.last_completed) {
            if let Pending::Sent(sent) = &self.pending[at]
                && sent.tag == tag
            {
                observe(sent, &result);
                self.pending[at] = Pending::Due(Due::Ready(ClientResponse { id: sent.id, result }));
                self.last_completed = at;
                return;
            }
        }
    }

    /// Ends the requests that are with the driver.
    pub(super) fn reject_sent(&mut self, refusal: &Refusal) {
        for pending in &mut self.pending {
            if let Pending::Sent(Sent { id, .. }) = *pending {
                *pending = Pending::Due(Due::Ready(ClientResponse { id, result: Err(refusal.clone()) }));
            }
        }
    }

    /// Whether the first request waits for nothing.
    pub(super) fn is_due(&self) -> bool {
        matches!(self.pending.front(), Some(Pending::Due(_)))
    }

    /// The first request, if it is deferred.
    pub(super) fn first_deferred(&self) -> Option<&Request> {
        let Pending::Due(Due::Deferred(deferred)) = self.pending.front()? else { return None };
        Some(&deferred.request)
    }

    /// Removes the first request if it waits for nothing. The caller evaluates it before it starts another request.
    pub(super) fn pop_due(&mut self) -> Option<Due> {
        let Pending::Due(due) = self.pending.pop_front_if(|first| matches!(first, Pending::Due(_)))? else {
            return None;
        };
        self.last_completed = self.last_completed.saturating_sub(1);
        if let Due::Deferred(deferred) = &due {
            self.reads.remove(ReadScope::of(&deferred.request));
        }
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::edit::{Action, Edit};
    use polyarch_model::api::{Admin, Supersede};

    use super::*;

    fn get(key: &'static str) -> Request {
        Request::get("k", key)
    }

    fn delete(key: &'static str) -> Request {
        let edit =
            Edit { keyspace: "k".to_owned(), key: key.into(), action: Action::Delete, supersede: Supersede::Held };
        vec![edit].into()
    }

    /// Starts a request whose tag is its id.
    fn start(order: &mut Order, id: u64, request: Request, routes_writes: bool) -> Start {
        let class = request.class();
        let start = order.start(&request, class, routes_writes);
        match start {
            Start::Send => order.push_sent(Sent { tag: id, id, written_since: None, is_read: false, _permit: None }),
            Start::Defer => {
                let since = Instant::now();
                order.push_deferred(Deferred { id, request, class, since, wait: Duration::ZERO, permit: None });
            }
            Start::Hold => {}
        }
        start
    }

    fn complete(order: &mut Order, tag: u64) {
        order.complete(tag, Ok(Response::Done), |_, _| {});
    }

    fn due_ids(order: &mut Order) -> Vec<u64> {
        let id = |due| match due {
            Due::Deferred(Deferred { id, .. }) | Due::Ready(ClientResponse { id, .. }) => id,
        };
        std::iter::from_fn(|| order.pop_due()).map(id).collect()
    }

    #[test]
    fn responses_leave_in_the_order_of_their_requests() {
        let mut order = Order::default();
        start(&mut order, 1, delete("a"), false);
        start(&mut order, 2, get("a"), false);
        order.push_rejected(3, Refusal::Token);
        start(&mut order, 4, delete("b"), false);
        start(&mut order, 5, delete("c"), false);
        complete(&mut order, 5);
        assert!(!order.is_due());
        complete(&mut order, 1);
        assert_eq!(due_ids(&mut order), [1, 2, 3]);
        complete(&mut order, 4);
        assert_eq!(due_ids(&mut order), [4, 5]);
        complete(&mut order, 4);
        assert!(order.is_empty());
    }

    #[test]
    fn a_write_is_held_only_while_an_earlier_read_could_see_it() {
        let mut order = Order::default();
        assert_eq!(start(&mut order, 1, get("a"), false), Start::Defer);
        assert_eq!(start(&mut order, 2, delete("b"), false), Start::Send);
        assert_eq!(start(&mut order, 3, delete("a"), false), Start::Hold);
        assert_eq!(due_ids(&mut order), [1]);
        assert_eq!(start(&mut order, 3, delete("a"), false), Start::Send);
    }

    #[test]
    fn administration_does_not_overtake_a_write_that_may_be_forwarded() {
        for (routes_writes, expected) in [(false, Start::Send), (true, Start::Hold)] {
            let mut order = Order::default();
            assert_eq!(start(&mut order, 1, delete("a"), routes_writes), Start::Send);
            assert_eq!(start(&mut order, 2, delete("a"), routes_writes), Start::Send);
            assert_eq!(start(&mut order, 3, Request::from(Admin::CutLink { server_id: 2 }), routes_writes), expected);
        }
    }

    #[test]
    fn a_stop_makes_every_request_due() {
        let mut order = Order::default();
        start(&mut order, 1, delete("a"), false);
        start(&mut order, 2, get("a"), false);
        order.reject_sent(&Refusal::Stopping);
        assert_eq!(due_ids(&mut order), [1, 2]);
    }
}
