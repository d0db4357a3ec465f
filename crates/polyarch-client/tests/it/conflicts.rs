//! Tests of paging through the conflict ledger, and of restoring a value that lost.

use bytes::Bytes;
use polyarch_client::{
    Action, ConflictOrder, ConflictPage, ConflictQuery, ConflictState, ConflictValue, ConflictView, CountersView, Dot,
    Error, Hlc, MemberStatus, PeerView, Refusal, ReviewAction, Settler, StatusView, Supersede, Topology,
};
use polyarch_model::api::{Read, Report, Request, Response, Write};

use crate::support::{Cluster, Node, Stream, dot, in_time, seen, token, written};

/// A conflict of two values, `v` and the number of the write, of which the second is omitted.
fn conflict(first: u64) -> ConflictView {
    let value = Some((Hlc::new(first, 0), Bytes::from(format!("v{first}"))));
    let values =
        vec![ConflictValue { dot: dot(1, first), known: value }, ConflictValue { dot: dot(2, first), known: None }];
    ConflictView {
        keyspace: "k".to_owned(),
        key: Bytes::from_static(b"a"),
        field: "".into(),
        state: ConflictState::Settled,
        rule: None,
        values,
        claims: Vec::new(),
        settled_by: None,
    }
}

/// A page with such a conflict.
fn page(first: u64, next: Option<&'static str>) -> Result<Response, Refusal> {
    let settled_by = Some(Settler { hlc: Hlc::new(first, 1), dot: dot(3, first), reviewer: None });
    let conflict = ConflictView { settled_by, ..conflict(first) };
    let next = next.map(Bytes::from);
    let page = ConflictPage { conflicts: vec![conflict], has_more: next.is_some(), next, token: token(&[]) };
    Ok(Response::Conflicts(Box::new(page)))
}

/// Responds to the request for one value.
async fn respond_with_value(stream: &mut Stream, dot: Dot, value: Option<&'static str>) {
    let request = stream.next().await;
    let Request::Read(Read::Report(Report::ConflictValue(query))) = &request.request else { panic!("{request:?}") };
    assert_eq!((query.keyspace.as_str(), &query.key[..], query.dot), ("k", &b"a"[..], dot));
    let known = value.map(|value| (Hlc::new(1, 0), Bytes::from(value)));
    stream.answer(&request, Ok(Response::ConflictValue { known, token: token(&[]) })).await;
}

/// Responds to the request for the list of members.
async fn respond_with_members(stream: &mut Stream, others: &[Node]) {
    let request = stream.next().await;
    assert_eq!(request.request, Request::from(Report::Status));
    let peer = |(node, server_id): (&Node, u32)| PeerView {
        server_id,
        name: String::new(),
        status: MemberStatus::Active,
        addresses: vec!["no address".to_owned(), node.address().to_string()],
        linked: false,
        planned: true,
        reachable: false,
        links: Vec::new(),
        cut: false,
        behind: 0,
        ahead: 0,
        equal: None,
        clock_offset_ms: None,
    };
    let status = StatusView {
        cluster_id: String::new(),
        server_id: 1,
        version: String::new(),
        writes_refused: None,
        write_stop: None,
        name: String::new(),
        status: Some(MemberStatus::Active),
        topology: Topology::Mesh,
        applied: Vec::new(),
        digest: String::new(),
        peers: others.iter().zip(2..).map(peer).collect(),
        feeds: Vec::new(),
        counters: CountersView::default(),
    };
    stream.answer(&request, Ok(Response::Status(Box::new(status)))).await;
}

/// Expects a put of this value that replaces the values of the [`conflict`] with this number.
async fn expect_restore(stream: &mut Stream, value: &'static str, first: u64) {
    let request = stream.next().await;
    let Request::Write(Write::Review(review)) = &request.request else { panic!("{request:?}") };
    let supersede = Supersede::of_conflict([dot(1, first), dot(2, first)]);
    assert_eq!(review.action, ReviewAction::Resolve { action: Action::Put(value.into()), supersede });
    stream.answer(&request, written(dot(1, 9))).await;
}

#[tokio::test]
async fn a_value_of_any_page_is_rewritten_and_replaces_the_values_of_its_conflict() {
    let cluster = Cluster::of(1);
    let client = cluster.client();
    let calls = async {
        client.restore("k", "a", None, dot(1, 6)).await.unwrap();
        client.restore("k", "a", None, dot(2, 5)).await.unwrap();
        for lost in [dot(2, 5), dot(1, 7)] {
            let error = client.restore("k", "a", None, lost).await.unwrap_err();
            assert!(matches!(error, Error::ValueNotKnown { dot } if dot == lost), "{error}");
        }
    };
    let node = async {
        let mut stream = cluster.nodes[0].accept().await;
        let pages = [(None, page(5, Some("on"))), (Some("on"), page(6, None))];
        for (after, page) in pages {
            let request = stream.next().await;
            let Request::Read(Read::Report(Report::Conflicts(query))) = &request.request else { panic!("{request:?}") };
            assert_eq!((query.order, &query.after), (ConflictOrder::Ledger, &after.map(Bytes::from)));
            stream.answer(&request, page).await;
        }
        expect_restore(&mut stream, "v6", 6).await;
        // Only the values that a page omits are requested.
        for value in [Some("left out"), None] {
            let request = stream.next().await;
            stream.answer(&request, page(5, None)).await;
            respond_with_value(&mut stream, dot(2, 5), value).await;
            match value {
                Some(value) => expect_restore(&mut stream, value, 5).await,
                None => respond_with_members(&mut stream, &[]).await,
            }
        }
        let request = stream.next().await;
        stream.answer(&request, page(5, None)).await;
    };
    in_time(async { tokio::join!(calls, node) }).await;
}

#[tokio::test]
async fn a_value_is_missing_only_if_no_member_has_it() {
    let cluster = Cluster::of(1);
    let client = cluster.client();
    let query = |states| ConflictQuery {
        keyspace: None,
        key: None,
        states,
        since_ms: 0,
        limit: 10,
        order: ConflictOrder::Newest,
        after: None,
    };
    // A conflict that appeared to be resolved can turn out to be benign.
    let expected = [
        (Some("v6"), vec![], None),
        (Some("v6"), vec![ConflictState::Benign], Some(ConflictState::Benign)),
        (Some("v5"), vec![], Some(ConflictState::Settled)),
        (None, vec![], Some(ConflictState::Settled)),
        (None, vec![ConflictState::Benign], None),
    ];
    let calls = async {
        for (value, states, state) in expected.clone() {
            let told = client.conflicts(query(states)).await.unwrap().conflicts;
            assert_eq!(told.first().map(|conflict| conflict.state), state, "{told:?}");
            let known = told.first().map(|conflict| conflict.values[1].known.as_ref().map(|(_, known)| &known[..]));
            assert_eq!(known, state.map(|_| value.map(str::as_bytes)));
        }
    };
    let node = async {
        let mut stream = cluster.nodes[0].accept().await;
        for (value, ..) in expected.clone() {
            let request = stream.next().await;
            stream.answer(&request, page(6, None)).await;
            respond_with_value(&mut stream, dot(2, 6), value).await;
            if value.is_none() {
                respond_with_members(&mut stream, &[]).await;
            }
        }
    };
    in_time(async { tokio::join!(calls, node) }).await;
}

#[tokio::test]
async fn a_missing_value_is_requested_from_the_other_members_once_and_a_failed_member_is_skipped() {
    let cluster = Cluster::of(3);
    let session = cluster.client().only(&cluster.nodes[0].address()).session();
    let calls = async {
        let told = session.conflicts_of("k", "a").await.unwrap();
        let known = told.iter().map(|conflict| conflict.values[1].known.as_ref().map(|(_, value)| &value[..]));
        assert_eq!(known.collect::<Vec<_>>(), [Some(&b"from afar"[..]), Some(b"from afar"), None]);
        assert_eq!(seen(&session.token()), [], "its own node need not have what the others have");
    };
    let nodes = async {
        let mut asked = cluster.nodes[0].accept().await;
        for page in [page(5, Some("on")), page(6, Some("further")), page(6, None)] {
            let request = asked.next().await;
            asked.answer(&request, page).await;
        }
        respond_with_value(&mut asked, dot(2, 5), None).await;
        respond_with_members(&mut asked, &cluster.nodes[1..]).await;
        let (mut old, mut other) = tokio::join!(cluster.nodes[1].accept(), cluster.nodes[2].accept());
        let request = old.next().await;
        old.answer(&request, Err(Refusal::Malformed("it is of an earlier version".into()))).await;
        respond_with_value(&mut other, dot(2, 5), None).await;

        respond_with_value(&mut asked, dot(2, 6), None).await;
        let (request, known) = (other.next().await, Some((Hlc::new(1, 0), Bytes::from("from afar"))));
        other.answer(&request, Ok(Response::ConflictValue { known, token: token(&[dot(3, 9)]) })).await;
        assert!(old.ends().await);
    };
    in_time(async { tokio::join!(calls, nodes) }).await;
}

#[tokio::test]
async fn the_newest_are_those_of_the_whole_ledger_without_gaps() {
    let cluster = Cluster::of(1);
    let client = cluster.client();
    // For each limit: the returned conflicts, and whether there are more.
    let expected = [(2, vec![9, 8], true), (4, vec![9, 8, 7], true)];
    let calls = async {
        for (limit, times, has_more) in expected.clone() {
            let (keyspace, key, states, order) = (None, None, Vec::new(), ConflictOrder::Newest);
            let query = ConflictQuery { keyspace, key, states, since_ms: 0, limit, order, after: None };
            let told = client.conflicts(query).await.unwrap();
            let latest: Vec<u64> = told.conflicts.iter().map(|conflict| conflict.latest().millis()).collect();
            assert_eq!((latest, told.has_more), (times, has_more));
        }
    };
    let node = async {
        let mut stream = cluster.nodes[0].accept().await;
        // The first page omitted a conflict that is older than 7 and may be newer than 6.
        let pages = [(None, [9, 7], true, Some("on")), (Some("on"), [8, 6], false, None)];
        for (after, times, has_more, next) in [pages, pages].concat() {
            let request = stream.next().await;
            let Request::Read(Read::Report(Report::Conflicts(query))) = &request.request else { panic!("{request:?}") };
            assert_eq!((query.order, &query.after), (ConflictOrder::Newest, &after.map(Bytes::from)));
            let conflicts = times.map(|time| {
                let mut conflict = conflict(time);
                conflict.values.truncate(1);
                conflict
            });
            let (conflicts, next) = (conflicts.to_vec(), next.map(Bytes::from));
            let page = ConflictPage { conflicts, has_more, next, token: token(&[]) };
            stream.answer(&request, Ok(Response::Conflicts(Box::new(page)))).await;
        }
    };
    in_time(async { tokio::join!(calls, node) }).await;
}
