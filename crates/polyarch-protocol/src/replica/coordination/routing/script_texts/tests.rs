use polyarch_crdt::AppliedSet;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::{DatabaseId, Mode};
use polyarch_redis::ScriptGrants;

use super::*;
use crate::api::forward::{self, ForwardedGroup};
use crate::replica::coordination::Ids;
use crate::replica::coordination::calls::Caller;
use crate::replica::coordination::routing::flight::{Departure, Group};
use crate::replica::coordination::routing::served::Unaccepted;
use crate::replica::coordination::routing::streams::Stream;
use crate::replica::coordination::routing::{Queued, Routing, Target};
use crate::replica::fixture::{Fixture, at};
use crate::replica::{RequestTag, StreamId};

const STREAM: StreamId = StreamId::Connection(7);
const TEXT_BYTES: usize = 4_096;

struct Node {
    fixture: Fixture,
    state: Routing,
    ids: Ids,
}

impl Node {
    fn new() -> Self {
        let fixture = Fixture::new([]);
        Self { fixture, state: Routing::default(), ids: Ids::default() }
    }

    fn router(&mut self) -> Router<'_> {
        let Fixture { config, catalog, peers, applied, counters } = &mut self.fixture;
        Router { state: &mut self.state, ids: &mut self.ids, counters, config, catalog, peers, applied }
    }

    /// Forwards the first request of a stream. Returns the id and the body of the call.
    fn forward(&mut self, stream: &mut Stream, to: u32) -> (u64, Bytes) {
        let queued = stream.queue.pop_front().unwrap();
        let target = Target { server_id: to, after: AppliedSet::new(), keyspace: None, is_leader: false };
        let mut group = Group::new(&queued, &target);
        let mut router = self.router();
        let abbreviates_for = router.may_abbreviate(&mut stream.needs_texts, to).then_some(to);
        let encoded = router.encode_for_group(&queued, abbreviates_for, at(0)).unwrap();
        router.add_to_group(&mut group, queued, encoded, &target);
        let Departure { id, message, .. } = router.depart(stream, group, at(0));
        (id, forward::encode(&message))
    }

    /// The request of a group from member 3, as it would run.
    fn accept(&mut self, body: &[u8]) -> Result<Work, Unaccepted> {
        let caller = Caller { server_id: 3, boot_id: 1, id: 1 };
        let (id, _) = self.router().accept_group(caller, body, at(0))?;
        assert_eq!(self.state.validate(), Ok(()));
        Ok(self.state.take_stream(id).unwrap().queue.pop_front().unwrap().submission.work)
    }
}

/// A user's cache, which has one script under every name.
struct Cached(Bytes);

impl polyarch_redis::ScriptTexts for Cached {
    fn get(&mut self, _: &[u8]) -> Option<Bytes> {
        Some(self.0.clone())
    }

    fn insert(&mut self, _: &[u8]) {}

    fn clear(&mut self) {}
}

fn script(command: &'static str, filler: u8) -> Commands {
    let text = Bytes::from(vec![filler; TEXT_BYTES]);
    let first = if command == "eval" { text.clone() } else { Bytes::from("name") };
    let mut invocation = Invocation::new([Bytes::from(command), first, Bytes::from("0")]).unwrap();
    let grants = ScriptGrants::new(vec!["read".into()], vec!["write".into()], Vec::new());
    invocation.prepare_script(&mut Cached(text), grants, &mut BTreeSet::new());
    Commands::of(Mode::Single, vec![(DatabaseId::default(), invocation)])
}

fn queued(request: &Commands) -> Queued {
    Queued::of_client(RequestTag { connection: 7, request: 0 }, Work::Commands(request.clone()).into(), at(0))
}

fn stream_of(request: &Commands) -> Stream {
    Stream { queue: [queued(request)].into(), ..Stream::default() }
}

#[test]
fn each_member_gets_a_text_once_and_runs_the_same_request_afterwards() {
    for command in ["eval", "evalsha"] {
        let mut sender = Node::new();
        let mut recipient = Node::new();
        // The two texts have one name.
        for request in [script(command, b'a'), script(command, b'b')] {
            let (_, first) = sender.forward(&mut stream_of(&request), 2);
            let (_, second) = sender.forward(&mut stream_of(&request), 2);
            let (_, to_other) = sender.forward(&mut stream_of(&request), 3);
            assert!(second.len() < TEXT_BYTES_MIN);
            assert_eq!(to_other, first);
            let complete = recipient.accept(&first).unwrap();
            assert_eq!(recipient.accept(&second), Ok(complete));
        }
    }
}

#[test]
fn a_group_with_a_missing_text_is_repeated_with_its_texts() {
    let request = script("evalsha", b'a');
    let mut sender = Node::new();
    let mut restarted = Node::new();
    let (_, first) = sender.forward(&mut stream_of(&request), 2);
    let mut stream = stream_of(&request);
    let (id, hashed) = sender.forward(&mut stream, 2);
    sender.state.keep_stream(STREAM, stream);

    // The request before the hash does not run either.
    let mut group: ForwardedGroup = forward::decode(&hashed).unwrap();
    let complete = sender.router().encode_for_group(&queued(&script("eval", b'b')), None, at(0)).unwrap();
    group.requests.insert(0, complete);
    assert_eq!(restarted.accept(&forward::encode(&group)), Err(Unaccepted::ScriptMissing));
    assert!(restarted.state.is_idle());

    assert_eq!(sender.state.recall(3, id), None);
    assert_eq!(sender.state.recall(2, id), Some(STREAM));
    assert_eq!(sender.state.recall(2, id), None);
    assert_eq!(sender.state.validate(), Ok(()));
    let mut stream = sender.state.take_stream(STREAM).unwrap();
    let (_, repeated) = sender.forward(&mut stream, 2);
    assert_eq!(repeated, first);
    assert!(sender.router().may_abbreviate(&mut stream.needs_texts, 2));
    assert!(restarted.accept(&repeated).is_ok());
    assert!(restarted.accept(&hashed).is_ok());
}

#[test]
fn a_batch_with_a_missing_text_certainly_had_no_effect() {
    let mut sender = Node::new();
    let request = script("evalsha", b'a');
    sender.forward(&mut stream_of(&request), 2);
    let mut router = sender.router();
    let mut batch = router.new_batch(at(0));
    router.add_to_batch(&mut batch, queued(&request), at(0));
    let copy = router.next_copy(&mut batch, 100, Some(2));
    assert!(copy.len() < TEXT_BYTES_MIN);
    let flight = router.flight_to_leader(2, copy.len(), 100);
    let id = flight.id;
    let body = forward::encode(&ForwardedGroup { after: AppliedSet::new(), requests: vec![copy] });
    assert_eq!(Node::new().accept(&body), Err(Unaccepted::ScriptMissing));

    sender.state.keep_stream(STREAM, Stream { flight: Some(flight), batch: Some(batch), ..Stream::default() });
    assert_eq!(sender.state.recall(2, id), Some(STREAM));
    let rejections = sender.state.abandon(&Refusal::Stopping);
    assert!(rejections.into_iter().map(|(_, refusal)| refusal).eq([Refusal::Stopping]));
}

#[test]
fn both_ends_discard_their_texts_at_the_limit() {
    let mut texts = ScriptTexts::default();
    let zeros = Bytes::from(vec![0; 1 << 20]);
    for cut in 0..=TEXTS_BYTES_MAX >> 20 {
        let text = zeros.slice(cut..);
        assert_eq!(texts.send(&text, 2), None);
        assert_eq!(texts.send(&text, 2), Some(hash_of(&text)));
        texts.keep(&text);
        assert_eq!(texts.validate(), Ok(()));
    }
    assert_eq!((texts.sent.len(), texts.received.len()), (1, 1));
}
