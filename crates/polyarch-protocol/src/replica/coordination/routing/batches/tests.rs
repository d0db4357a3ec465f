use polyarch_model::api::redis::DatabaseId;
use polyarch_redis::{Invocation, Value};

use super::*;
use crate::api::forward::ForwardedReplies;
use crate::replica::RequestTag;
use crate::replica::coordination::Ids;
use crate::replica::fixture::{Fixture, at};

struct Node {
    fixture: Fixture,
    state: Routing,
    ids: Ids,
}

impl Node {
    fn new() -> Self {
        Self { fixture: Fixture::new([]), state: Routing::default(), ids: Ids::default() }
    }

    fn router(&mut self) -> Router<'_> {
        let Fixture { config, catalog, peers, applied, counters } = &mut self.fixture;
        Router { state: &mut self.state, ids: &mut self.ids, counters, config, catalog, peers, applied }
    }

    /// A batch with one request for each command, all on one key.
    fn batch(&mut self, commands: &[&'static str]) -> OpenBatch {
        let mut batch = self.router().new_batch(at(0));
        for (request, command) in (0..).zip(commands) {
            let invocation = Invocation::new([Bytes::from(*command), "key".into()]).unwrap();
            let work = Work::Commands(Commands::of(Mode::Single, vec![(DatabaseId::default(), invocation)]));
            let queued = Queued::of_client(RequestTag { connection: 7, request }, work.into(), at(0));
            self.router().add_to_batch(&mut batch, queued, at(0));
        }
        batch
    }

    fn send(&mut self, batch: &mut OpenBatch) -> Batch {
        match forward::decode::<(String, u32, u32, Work)>(&self.router().next_copy(batch, 100, None)) {
            Some((.., Work::Batch(copy))) => copy,
            other => panic!("{other:?}"),
        }
    }

    fn give_up(&mut self, batch: OpenBatch) -> Vec<Refusal> {
        self.state.batches.give_up(batch, &Refusal::Busy).into_iter().map(|(_, refusal)| refusal).collect()
    }
}

fn arrive(batch: &mut OpenBatch, result: Result<usize, Refusal>) -> Arrival {
    let token = SessionToken { seen: AppliedSet::new() }.to_bytes().into();
    let written = Written { dot: None, hlc: None, token };
    let mut replies = Replies::new(Vec::new(), written.clone());
    replies.values.push(Value::OK);
    let outcome = Reply::Value(Some(forward::encode(&Ok::<_, Refusal>(replies))));
    let replies = result.iter().map(|ran| ForwardedReplies { replies: vec![outcome.clone(); *ran] }).collect();
    let results = ForwardedResults { results: vec![result.map(|_| written)], applied: None, replies };
    batch.arrive(Some(results), |_| AppliedSet::new(), at(0))
}

#[test]
fn a_copy_is_a_repeat_only_if_an_earlier_one_may_have_run() {
    let mut node = Node::new();
    let mut batch = node.batch(&["incr"]);
    let first = node.send(&mut batch);
    assert!(matches!(arrive(&mut batch, Err(Refusal::LeaderChanged)), Arrival::Retry));
    let unanswered = node.send(&mut batch);
    let last = node.send(&mut batch);
    assert_eq!([first.is_repeat, unanswered.is_repeat, last.is_repeat], [false, false, true]);
    assert_eq!((first.ticket.is_some(), first.ticket), (true, last.ticket));
}

#[test]
fn the_requests_that_did_not_run_become_a_later_batch_of_the_same_slot() {
    let mut node = Node::new();
    let mut batch = node.batch(&["incr", "lpop"]);
    let first = node.send(&mut batch).ticket.unwrap();
    assert!(matches!(arrive(&mut batch, Ok(1)), Arrival::Answered(responses) if responses.len() == 1));
    node.router().renew_batch(&mut batch, at(0));
    let rest = node.send(&mut batch);
    let ticket = rest.ticket.unwrap();
    assert_eq!((rest.requests.len(), rest.is_repeat, ticket.slot), (1, false, first.slot));
    assert!(ticket.number > first.number);
}

#[test]
fn a_batch_that_makes_progress_does_not_time_out() {
    let mut node = Node::new();
    let mut batch = node.batch(&["incr", "lpop"]);
    assert_eq!(batch.time_left_ms(at(BATCH_MS)), None);
    arrive(&mut batch, Ok(1));
    node.router().renew_batch(&mut batch, at(BATCH_MS - 1));
    assert_eq!(batch.time_left_ms(at(BATCH_MS)), Some(COPY_MS_MAX));
}

#[test]
fn only_a_write_that_may_have_run_ends_undecided() {
    let mut node = Node::new();
    let mut batch = node.batch(&["incr", "get"]);
    node.send(&mut batch);
    arrive(&mut batch, Err(Refusal::LeaderChanged));
    assert_eq!(node.give_up(batch), [Refusal::Busy, Refusal::Busy]);

    let mut batch = node.batch(&["incr", "get"]);
    node.send(&mut batch);
    node.send(&mut batch);
    arrive(&mut batch, Err(Refusal::LeaderChanged));
    assert_eq!(node.give_up(batch), [Refusal::Undecided, Refusal::Busy]);
}

#[test]
fn open_batches_have_different_slots_and_reads_need_no_ticket() {
    let mut node = Node::new();
    let one = node.batch(&["incr"]);
    let mut other = node.batch(&["get"]);
    assert_ne!(one.ticket.slot, other.ticket.slot);
    assert_eq!(node.send(&mut other).ticket, None);
    let slot = one.ticket.slot;
    node.give_up(one);
    assert_eq!(node.batch(&["incr"]).ticket.slot, slot);
    assert_eq!(node.state.batches.validate(2), Ok(()));
}

#[test]
fn a_batch_whose_retries_are_stopped_gets_one_copy_at_most() {
    let mut node = Node::new();
    let mut batch = node.batch(&["lpop"]);
    assert!(!batch.is_abandoned(false));
    batch.is_impatient = true;
    assert_eq!([batch.is_abandoned(false), batch.is_abandoned(true)], [true, false]);
    node.send(&mut batch);
    assert!(batch.is_abandoned(true));
}

#[test]
fn a_rejected_session_is_replaced_only_if_no_copy_may_have_run() {
    let mut node = Node::new();
    let ended = || Err(Refusal::IdempotencyUnavailable(String::new().into()));
    let floor_ms = at(0).wall_ms + 7_200_000;
    let mut batch = node.batch(&["incr"]);
    node.send(&mut batch);
    assert!(matches!(arrive(&mut batch, ended()), Arrival::SessionRejected));
    node.router().replace_session(&mut batch, floor_ms, at(0));
    let copy = node.send(&mut batch);
    assert_eq!((key_ms(copy.ticket.unwrap().session), copy.is_repeat), (floor_ms + 1, false));
    node.send(&mut batch);
    assert!(matches!(arrive(&mut batch, ended()), Arrival::Failed(_)));
    assert_eq!(node.give_up(batch), [Refusal::Undecided]);
}

#[test]
fn a_session_lasts_until_the_wall_clock_has_passed_it() {
    let mut node = Node::new();
    let mut session_at = |wall_ms| key_ms(node.router().ticket(0, Now { wall_ms, mono_ms: 0 }).session);
    assert_eq!([500_000, 559_999, 1_000, 1_400_000].map(&mut session_at), [500_000, 500_000, 500_000, 1_400_000]);
}
