//! The query for a peer's cluster, and the response of a node that has none.
//!
//! The query is a hello without a cluster id. A member responds with a hello that has one, and a node that is waiting for
//! its cluster with a hello that has none. A member is then asked whether it reaches a process with the asking node's
//! server id. After the join that is too late: both processes would have data, and both would reject writes.

use std::fmt;
use std::time::Duration;

use polyarch_model::limits::wire;
use polyarch_protocol::peer::{ClusterId, Hello, OUTDATED_PEER, PeerMessage, PeerVersion};
use polyarch_transport::{
    Alpn, CloseCode, Connection, Credentials, DialError, Endpoint, Expect, FrameReader, Obstacle, StreamError,
    TransportConfig, nobody_listens,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::peers::links::SERVER_ID_QUERY;
use crate::random::random_u128;

/// How long a peer may take to report its identity.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `join` waits for a peer whose port is closed: the peer may be starting.
const STARTING_MAX: Duration = Duration::from_secs(5);
/// The pause between two dials of a peer.
const REDIAL_PAUSE: Duration = Duration::from_millis(200);
/// The time to send the close of a query. After a dial without a response, all of it passes.
const CLOSE_TIMEOUT_MS: u64 = 100;

/// How long a peer may take to notice a lost link, in addition to the idle timeout.
const LINK_LOSS_MAX: Duration = Duration::from_secs(10);

/// A peer's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Report {
    /// It belongs to this cluster.
    Member(ClusterId),
    /// It belongs to this cluster, and reaches a member that has the asking node's server id.
    InUse(ClusterId),
    /// The node with this server id has an empty data directory.
    Empty(u32),
}

/// Why a peer did not respond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) address: String,
    pub(super) text: String,
    pub(super) obstacle: Obstacle,
}

/// How long to wait for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// [`RESPONSE_TIMEOUT`], or [`STARTING_MAX`] if its port is closed.
    Full,
    /// [`RESPONSE_TIMEOUT`], but only until its host reports that the port is closed.
    UntilPortClosed,
}

impl Problem {
    pub(super) fn new(address: &str, text: impl fmt::Display) -> Self {
        Self { address: address.to_owned(), text: text.to_string(), obstacle: Obstacle::NoAnswer }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.text.contains(&self.address) {
            return f.write_str(&self.text);
        }
        write!(f, "{}: {}", self.address, self.text)
    }
}

/// How long [`Report::InUse`] can refer to a process that has ended.
pub(super) fn in_use_max(config: &NodeConfig) -> Duration {
    Duration::from_millis(config.gossip.idle_timeout_ms) + LINK_LOSS_MAX
}

pub(super) fn no_answer(problems: &[Problem]) -> StartError {
    let tried = problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("; ");
    match problems.iter().all(|problem| problem.obstacle != Obstacle::NoAnswer) {
        true => StartError::NoMemberTrusted { tried },
        false => StartError::NoMemberAnswers { tried },
    }
}

/// A peer that has a cluster.
pub(super) struct Member {
    pub(super) address: String,
    pub(super) cluster_id: ClusterId,
    /// Whether it reaches a member that has the asking node's server id.
    pub(super) is_id_in_use: bool,
}

/// The first peer that reports its cluster, or the error of each peer. All are queried concurrently, because an absent
/// peer uses its entire timeout.
pub(super) async fn ask_any(credentials: &Credentials, peers: &[String], wait: Wait) -> Result<Member, Vec<Problem>> {
    let mut asking = JoinSet::new();
    for address in peers {
        let (credentials, address) = (credentials.clone(), address.clone());
        asking.spawn(async move {
            let config = TransportConfig { close_timeout_ms: CLOSE_TIMEOUT_MS, ..TransportConfig::default() };
            let endpoint = Endpoint::client(credentials, config);
            let endpoint = endpoint.map_err(|error| Problem::new(&address, error))?;
            let report = ask(&endpoint, &address, wait).await;
            endpoint.close(CloseCode::NONE, "asked").await;
            match report? {
                Report::Member(cluster_id) => Ok(Member { address, cluster_id, is_id_in_use: false }),
                Report::InUse(cluster_id) => Ok(Member { address, cluster_id, is_id_in_use: true }),
                Report::Empty(_) => Err(Problem::new(&address, "it has no cluster yet")),
            }
        });
    }
    let mut problems = Vec::new();
    while let Some(answer) = asking.join_next().await {
        match answer {
            Ok(Ok(founded)) => return Ok(founded),
            Ok(Err(problem)) => problems.push(problem),
            // The runtime is shutting down.
            Err(error) => problems.push(Problem::new("a peer", error)),
        }
    }
    problems.sort_by_cached_key(Problem::to_string);
    Err(problems)
}

/// Queries one peer.
pub(super) async fn ask(endpoint: &Endpoint, address: &str, wait: Wait) -> Result<Report, Problem> {
    let closed = async {
        if wait == Wait::Full {
            sleep(STARTING_MAX).await;
        }
        nobody_listens(address).await;
    };
    tokio::select! {
        report = timeout(RESPONSE_TIMEOUT, exchange(endpoint, address)) => {
            report.unwrap_or_else(|_| Err(Problem::new(address, "no response")))
        }
        () = closed => Err(Problem::new(address, "nothing is listening at this address")),
    }
}

/// Reads the hello of a node that has dialled. `respond` gets the cluster of that node, and returns the reason for a
/// rejection. Otherwise the node learns that this one has no cluster.
pub(super) async fn report_empty(
    connection: Connection,
    own_id: u32,
    respond: impl FnOnce(Option<ClusterId>) -> Option<&'static str>,
) {
    let reported = async {
        let (mut writer, mut reader) = connection.accept_bi().await.ok()?;
        let theirs = read_hello(&mut reader).await.ok()??;
        if let Some(reason) = respond(theirs.cluster_id) {
            connection.close(CloseCode::NONE, reason);
            return None;
        }
        writer.queue(&hello(own_id));
        writer.flush().await.ok()?;
        // Closing first could discard the response.
        Some(connection.closed().await)
    };
    // The peer repeats a query that fails.
    let _ = timeout(RESPONSE_TIMEOUT, reported).await;
}

async fn read_hello(reader: &mut FrameReader) -> Result<Option<Hello>, StreamError> {
    let mut frame = reader.next(wire::FRAME_BYTES_MAX).await?;
    while frame
        .as_ref()
        .is_some_and(|frame| matches!(PeerMessage::decode(frame), Ok(PeerMessage::Base(_) | PeerMessage::Returned(_))))
    {
        frame = reader.next(wire::FRAME_BYTES_MAX).await?;
    }
    match frame.map(|frame| PeerMessage::decode(&frame)) {
        Some(Ok(PeerMessage::Hello(hello))) => Ok(Some(hello)),
        _ => Ok(None),
    }
}

async fn exchange(endpoint: &Endpoint, address: &str) -> Result<Report, Problem> {
    let connection = connect(endpoint, address).await?;
    let own_id = endpoint.identity().server_id().unwrap_or_default();
    let peer_id = connection.identity().server_id().unwrap_or_default();
    if peer_id == own_id {
        let text = format!("it has the same server id as this node, {own_id}; server ids must be unique");
        return Err(Problem::new(address, text));
    }
    let failed = |error: StreamError| Problem::new(address, error);
    let (mut writer, mut reader) = connection.open_bi().await.map_err(|error| Problem::new(address, error))?;
    writer.queue(&hello(own_id));
    writer.flush().await.map_err(failed)?;
    let Some(hello) = read_hello(&mut reader).await.map_err(failed)? else {
        return Err(Problem::new(address, "it did not report its cluster"));
    };
    match hello.cluster_id {
        None => Ok(Report::Empty(peer_id)),
        Some(cluster_id) if is_id_in_use(&connection, address).await? => Ok(Report::InUse(cluster_id)),
        Some(cluster_id) => Ok(Report::Member(cluster_id)),
    }
}

async fn is_id_in_use(connection: &Connection, address: &str) -> Result<bool, Problem> {
    let failed = |error: StreamError| Problem::new(address, error);
    let (mut writer, mut reader) = connection.open_bi().await.map_err(|error| Problem::new(address, error))?;
    writer.queue(&SERVER_ID_QUERY);
    writer.flush().await.map_err(failed)?;
    let response = reader.next(wire::CONTROL_BYTES_MAX).await.map_err(failed)?;
    Ok(response.is_some_and(|frame| frame[..] == [1]))
}

async fn connect(endpoint: &Endpoint, address: &str) -> Result<Connection, Problem> {
    loop {
        match endpoint.connect_host(address, Expect::AnyNode, Alpn::Peer).await {
            Ok(connection) if PeerVersion::of(connection.version()) == Some(PeerVersion::Outdated) => {
                connection.close(CloseCode::NONE, OUTDATED_PEER);
                return Err(Problem::new(address, OUTDATED_PEER));
            }
            Ok(connection) => return Ok(connection),
            // An outage may have ended the handshake.
            Err(error @ DialError::Failed(_)) if error.obstacle() == Obstacle::NoAnswer && !error.is_lasting() => {
                sleep(REDIAL_PAUSE).await;
            }
            Err(error) => return Err(Problem { obstacle: error.obstacle(), ..Problem::new(address, error) }),
        }
    }
}

fn hello(server_id: u32) -> Vec<u8> {
    PeerMessage::Hello(Hello { cluster_id: None, server_id, boot_id: random_u128() }).encode()
}
