use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::commit::{Check, Commit, Condition};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Response, Supersede, WireLayout, Written};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::cluster::ownership::{Boundary, routing_key};
use polyarch_model::model::range::{Owner, RoutingPolicy};

use super::flight::{Departure, Group, encode_request};
use super::streams::Stream;
use super::{Queued, Route, Router, Routing, Target};
use crate::api::forward::{self, ForwardedGroup, ForwardedResults, Submission, Work};
use crate::replica::coordination::Ids;
use crate::replica::coordination::calls::Caller;
use crate::replica::fixture::{Fixture, at, dot, keyspace, keyspace_id};
use crate::replica::{RequestTag, Requester, StreamId};

const STREAM: StreamId = StreamId::Connection(7);
const CALLER: Caller = Caller { server_id: 2, boot_id: 1, id: 1 };
const WAIT_MS: u32 = 100;

/// Member 1. Member 2 owns the keyspace `two`, and member 3 the keyspace `three`.
struct Node {
    fixture: Fixture,
    state: Routing,
    ids: Ids,
}

impl Node {
    fn new(policy: RoutingPolicy) -> Self {
        let records = [("two", 2), ("three", 3)].into_iter().flat_map(|(name, owner)| {
            let id = keyspace_id(name);
            let boundary = Boundary { keyspace: id, order: None, start: Bytes::new(), owner: Owner::Server(owner) };
            [
                keyspace(name),
                (boundary.key(), SystemRecord::Boundary(boundary)),
                (routing_key(id), SystemRecord::Routing(policy)),
            ]
        });
        Self { fixture: Fixture::new(records), state: Routing::default(), ids: Ids::default() }
    }

    fn linked() -> Self {
        let mut node = Self::new(RoutingPolicy::Route);
        node.fixture.peers.link_to(2);
        node
    }

    fn router(&mut self) -> Router<'_> {
        let Fixture { config, catalog, peers, applied, counters } = &mut self.fixture;
        Router { state: &mut self.state, ids: &mut self.ids, counters, config, catalog, peers, applied }
    }

    fn choose(&mut self, tag: Requester, commit: &Commit, now_ms: u64) -> Result<Route, Refusal> {
        let queued = Queued::new(tag, Work::Commit(commit.clone()).into(), WAIT_MS.into(), 5_000);
        let router = self.router();
        router.choose(&queued, &router.commit_needs(commit)?, at(now_ms))
    }

    /// Forwards the requests `0..count` to member 2 as one group, and returns the id of the call.
    fn forward(&mut self, count: u64) -> u64 {
        let target = Target { server_id: 2, after: AppliedSet::new(), keyspace: None, is_leader: false };
        let mut group = Group::new(&request(0), &target);
        for mut queued in (0..count).map(request) {
            assert!(self.state.admit(&mut queued));
            let encoded = encode_request(&queued, WireLayout::Current, at(0)).unwrap();
            self.router().add_to_group(&mut group, queued, encoded, &target);
        }
        let mut stream = Stream::default();
        let Departure { id, .. } = self.router().depart(&mut stream, group, at(0));
        assert!(self.state.keep_stream(STREAM, stream));
        assert_eq!(self.state.validate(), Ok(()));
        id
    }
}

fn client(request: u64) -> Requester {
    RequestTag { connection: 7, request }.into()
}

fn delete(keyspaces: &[&str]) -> Commit {
    let edit = |keyspace: &&str| Edit {
        keyspace: (*keyspace).to_owned(),
        key: "k".into(),
        action: Action::Delete,
        supersede: Supersede::Held,
    };
    keyspaces.iter().map(edit).collect::<Vec<_>>().into()
}

fn request(request: u64) -> Queued {
    let submission = Submission { wait_ms: WAIT_MS, ..Work::Commit(delete(&["two"])).into() };
    Queued::of_client(RequestTag { connection: 7, request }, submission, at(0))
}

fn written() -> Written {
    Written { dot: Some(dot(2)), hlc: None, token: Bytes::new() }
}

fn not_owner(owner: u32) -> Refusal {
    Refusal::NotOwner { owner, addresses: Vec::new() }
}

fn results(results: Vec<Result<Written, Refusal>>, applied: Option<AppliedSet>) -> Bytes {
    forward::encode(&ForwardedResults { results, applied, replies: Vec::new() })
}

#[test]
fn a_write_goes_to_its_owner_but_a_forwarded_one_goes_no_further() {
    let mut node = Node::linked();
    let after = [dot(1)].into_iter().collect();
    let target = Target { server_id: 2, after, keyspace: Some(keyspace_id("two")), is_leader: false };
    assert_eq!(node.choose(client(0), &delete(&["two"]), 0), Ok(Route::Forward(target)));
    assert_eq!(node.choose(Requester::Member { group: 1, index: 0 }, &delete(&["two"]), 0), Err(not_owner(2)));
    let several = Refusal::SeveralOwners { owners: vec![2, 3] };
    assert_eq!(node.choose(client(0), &delete(&["two", "three"]), 0), Err(several));
}

#[test]
fn the_policy_decides_about_a_write_whose_owner_is_unreachable() {
    let choose = |policy, now_ms| Node::new(policy).choose(client(0), &delete(&["two"]), now_ms);
    assert_eq!(choose(RoutingPolicy::Route, 0), Ok(Route::Wait));
    assert_eq!(choose(RoutingPolicy::Route, WAIT_MS.into()), Err(Refusal::OwnerUnreachable { owner: 2 }));
    assert_eq!(choose(RoutingPolicy::Refuse, 0), Err(not_owner(2)));
    assert_eq!(choose(RoutingPolicy::Prefer, 0), Ok(Route::Misrouted(keyspace_id("two"))));
}

#[test]
fn a_conditional_write_never_runs_without_its_owner() {
    let mut commit = delete(&["two"]);
    commit.conditions.push(Condition { keyspace: "two".to_owned(), key: "k".into(), check: Check::Absent });
    let route = Node::new(RoutingPolicy::Prefer).choose(client(0), &commit, WAIT_MS.into());
    assert_eq!(route, Err(Refusal::OwnerUnreachable { owner: 2 }));
}

#[test]
fn requests_that_a_former_owner_did_not_run_wait_for_its_boundaries_in_order() {
    let mut node = Node::linked();
    let id = node.forward(3);
    let boundaries: AppliedSet = [dot(5)].into_iter().collect();
    let body = results(vec![Ok(written()), Err(not_owner(3)), Err(not_owner(3))], Some(boundaries.clone()));
    let arrival = node.state.arrive(2, id, &body, at(1)).unwrap();
    assert_eq!(arrival.responses, [(client(0), Ok(Response::Written(written())))]);
    assert_eq!(node.state.validate(), Ok(()));
    let mut stream = node.state.take_stream(STREAM).unwrap();
    assert!(stream.queue.iter().map(|queued| queued.tag).eq([client(1), client(2)]));
    assert_eq!(stream.missing(&AppliedSet::new()), Some(&boundaries));
    assert_eq!(stream.missing(&boundaries), None);
}

#[test]
fn a_response_counts_only_if_its_sender_id_and_length_match() {
    let mut node = Node::linked();
    let id = node.forward(1);
    let body = results(vec![Ok(written())], None);
    assert!(node.state.arrive(3, id, &body, at(1)).is_none());
    assert!(node.state.arrive(2, id + 1, &body, at(1)).is_none());
    assert!(node.state.arrive(2, id, &results(Vec::new(), None), at(1)).is_none());
    assert!(node.state.arrive(2, id, &body, at(1)).is_some());
}

#[test]
fn errors_about_the_owner_itself_name_the_owner() {
    let mut node = Node::linked();
    let id = node.forward(3);
    let errors = vec![Err(Refusal::StorageFailed(String::new())), Err(Refusal::Stopping), Err(Refusal::KeyEmpty)];
    let arrival = node.state.arrive(2, id, &results(errors, None), at(1)).unwrap();
    let unavailable = Refusal::OwnerUnavailable { owner: 2, reason: Refusal::Stopping.to_string() };
    let expected = [Refusal::OutcomeUnknown { owner: 2 }, unavailable, Refusal::KeyEmpty];
    assert!(arrival.responses.into_iter().map(|(_, result)| result).eq(expected.map(Err)));
}

#[test]
fn the_loss_of_the_link_ends_a_flight_early_with_an_unknown_outcome() {
    let mut node = Node::linked();
    node.forward(1);
    let mut stream = node.state.take_stream(STREAM).unwrap();
    assert_eq!(node.router().check_flight(&mut stream, at(2_000)), []);
    node.fixture.peers.shut_down();
    assert_eq!(node.router().check_flight(&mut stream, at(2_000)), []);
    let lost = node.router().check_flight(&mut stream, at(3_000));
    assert_eq!(lost, [(client(0), Refusal::OutcomeUnknown { owner: 2 })]);
    assert!(!node.state.keep_stream(STREAM, stream));
}

#[test]
fn a_stop_distinguishes_forwarded_from_queued_requests() {
    let mut node = Node::linked();
    node.forward(1);
    assert_eq!(node.state.enqueue(request(1)), Ok(true));
    let expected = [(client(0), Refusal::OutcomeUnknown { owner: 2 }), (client(1), Refusal::Stopping)];
    assert_eq!(node.state.abandon(&Refusal::Stopping), expected);
    assert!(node.state.is_idle());
    assert_eq!(node.state.validate(), Ok(()));
}

#[test]
fn a_served_group_gets_one_response_in_the_order_of_its_requests() {
    let mut node = Node::linked();
    let requests =
        vec![encode_request(&request(0), WireLayout::Current, at(0)).unwrap(), Bytes::from_static(b"invalid")];
    let body = forward::encode(&ForwardedGroup { after: AppliedSet::new(), requests });
    let (stream, mut rejections) = node.router().accept_group(CALLER, &body, at(0)).unwrap();
    let Some((Requester::Member { group, index: 1 }, malformed)) = rejections.pop() else { panic!("one is invalid") };
    assert!(node.router().collect(group, 1, Err(malformed.clone())).is_none());
    assert_eq!(node.state.validate(), Ok(()));

    assert_eq!(node.state.take_stream(stream).unwrap().queue.len(), 1);
    let (caller, response) = node.router().collect(group, 0, Ok(Response::Written(written()))).unwrap();
    assert_eq!((caller, response.results), (CALLER, vec![Ok(written()), Err(malformed)]));
    assert_eq!(node.state.validate(), Ok(()));
}

#[test]
fn validation_finds_an_empty_stream_and_leaked_memory() {
    let mut state = Routing::default();
    state.streams.insert(STREAM, Stream::default());
    assert!(state.validate().is_err());

    let state = Routing::default();
    let mut leaked = request(0);
    assert!(state.admit(&mut leaked));
    assert!(state.validate().is_err());
}

#[test]
fn a_stall_postpones_the_end_of_a_flight_unless_its_path_has_broken() {
    let mut node = Node::linked();
    node.forward(1);
    let lost_at = |node: &mut Node, now_ms| {
        let mut stream = node.state.take_stream(STREAM).unwrap();
        let lost = node.router().check_flight(&mut stream, at(now_ms));
        node.state.keep_stream(STREAM, stream);
        lost
    };
    node.state.postpone(60_000);
    assert_eq!(lost_at(&mut node, 60_000), []);
    node.fixture.peers.shut_down();
    assert_eq!(lost_at(&mut node, 60_000), []);
    node.state.postpone(60_000);
    assert_eq!(lost_at(&mut node, 61_000), [(client(0), Refusal::OutcomeUnknown { owner: 2 })]);
}
