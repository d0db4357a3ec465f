//! The source of the messages that the newest release added. The samples of the next release replace these.

use std::fs;

use polyarch_crdt::document::{Directive, ReadId};
use polyarch_crdt::{Dot, Origin};
use polyarch_protocol::admin::Command;
use polyarch_protocol::call::{Call, CallBody, Report};
use polyarch_protocol::client::{
    ClientCodec, ClientRequest, ClientResponse, NodeCodec, Refusal, Request, RequestV3, ResponseV3, StatePage,
    StateRequest, Supersede,
};
use polyarch_protocol::edit::{Action, Edit};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::query::{Condition, Operator, Query, QueryPage};
use polyarch_protocol::{BasedSet, MemberProgress, PackedProgress};
use serde_json::{from_value, json};

use crate::{fixture_text, new_fixtures};

#[test]
fn peer_messages_have_the_released_bytes() {
    let dot = |server_id| Dot::new(Origin::new(server_id, 7), 9);
    let progress = [1, 2].map(|server_id| {
        let applied = BasedSet { base: Some(dot(3)), rest: [dot(server_id)].into_iter().collect() };
        MemberProgress { server_id, boot_id: 4, version: 5, applied }
    });
    let body = CallBody::Reach { set: Default::default(), report: Report::NodeOfLevel7 };
    let samples = vec![
        ("NodeOfLevel7", PeerMessage::Call(Call { from: 1, to: 2, caller: 3, id: 4, hops_left: 5, body }.into())),
        ("SubscribeMore", PeerMessage::SubscribeMore(vec![dot(1).origin])),
        ("PackedProgress", PeerMessage::PackedProgress(PackedProgress::new(&progress))),
    ];
    check("peer_message", samples, |message| message.encode());
}

#[test]
fn requests_have_the_released_bytes() {
    let defaults = json!([["/stock", "0"]]);
    let mut query = Query::new("shop");
    query.options = from_value(json!({"then_by": ["-/a"], "skip": 7, "fields": ["/b"], "defaults": defaults})).unwrap();
    query.conditions = vec![
        Condition::of_text("/a", Operator::Mistyped, None),
        Condition::new("/a", Operator::NoneOf, &json!([1])),
        Condition::new("/b", Operator::Contains, &json!("x")),
    ];
    query.conditions.push(Condition::any_of(&[query.conditions.clone()]));
    query.conditions.push(Condition::element("/items", &query.conditions[..1]));
    let mut state = Box::<StateRequest>::default();
    let options = json!({"is_one_key": false, "limit": 20, "sort": ["/a"], "is_reverse": true, "defaults": defaults});
    state.options = from_value(options).unwrap();
    let action = Action::SetFields(vec![
        Directive::Default { path: "/stock", text: b"5" }.into(),
        Directive::Read(ReadId::new(1, 2)).into(),
        Directive::Convert { is_forced: true }.into(),
    ]);
    let edit = Edit { keyspace: "shop".into(), key: "tea".into(), action, supersede: Supersede::Held };
    let command = Command::SetBlocked { login: "jwt:mallory".into(), is_blocked: true };
    let samples = vec![
        ("Sequence", RequestV3::Sequence { keyspace: "shop".into() }),
        ("extended/Query", RequestV3::Query(query.into())),
        ("extended/State", RequestV3::State(state)),
        ("ShortHistory", RequestV3::ShortHistory),
        ("Logins", RequestV3::Logins),
        ("SetBlocked", RequestV3::Frozen(Request::Administer { command, timeout_ms: 5 })),
        ("directives/Commit", RequestV3::Frozen(Request::Commit(Box::new(vec![edit].into())))),
    ];
    let codec = ClientCodec::new(5);
    check("client_request", samples, |request| {
        codec.encode(&ClientRequest { id: 1, wait_ms: 0, token: None, request })
    });
}

#[test]
fn responses_have_the_released_bytes() {
    let mut page = Box::<QueryPage>::default();
    let causes = "MissingPath NumberAsString TimeAsString DurationAsString Array OtherType NestedOperand Mistyped";
    let warnings = causes.split(' ').map(|cause| json!({"path": "/a", "cause": cause, "count": 9}));
    page.warnings = from_value(warnings.collect()).unwrap();
    let mut state = Box::<StatePage>::default();
    state.order = Some(vec!["b".into(), "a".into()]);
    let history = json!({"kept_seconds": 1, "configured_seconds": 2});
    let logins = json!({
        "logins": [{"name": "ada", "streams": 1, "scan_ms": 2, "written_bytes": 3, "response_bytes": 4, "rejections": 5}],
        "blocked": ["jwt:mallory"],
    });
    let samples = vec![
        ("Sequence", Ok(ResponseV3::Sequence(Default::default()))),
        ("warned/Query", Ok(ResponseV3::Query(page))),
        ("ordered/State", Ok(ResponseV3::State(state))),
        ("ShortHistory", Ok(ResponseV3::ShortHistory(from_value(history).unwrap()))),
        ("Logins", Ok(ResponseV3::Logins(from_value(logins).unwrap()))),
        ("AlreadySaved", Err(Refusal::AlreadySaved)),
    ];
    check("client_response", samples, |result| NodeCodec::new(5, false, 1).encode(ClientResponse { id: 1, result }));
}

fn check<T>(kind: &str, samples: Vec<(&str, T)>, encode: impl Fn(T) -> Vec<u8>) {
    let hex = |sample| encode(sample).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let text: String = samples.into_iter().map(|(name, sample)| format!("{name} {}\n", hex(sample))).collect();
    if let Some(folder) = new_fixtures() {
        fs::create_dir_all(folder.join("messages")).unwrap();
        fs::write(folder.join(format!("messages/{kind}.hex")), &text).unwrap();
    }
    assert_eq!(text, fixture_text(&format!("0.7.0/messages/{kind}.hex")));
}
