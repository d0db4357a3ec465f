//! `polyarch diff`: compare the data of two nodes and list the keys that differ.
//!
//! At equal applied-sets, the digests show which buckets differ. The records of those buckets are then read from both
//! nodes in key order, while writes continue. An apparent difference is rechecked before it is listed, by three reads
//! in one session: on the first node, on the second, and on the first again. If both reads on the first node are equal,
//! the key has that value in all states between them, which include the state of the second node's read. The difference
//! is therefore certain, even under concurrent writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use polyarch_client::{
    BucketScan, Client, DIGEST_BUCKETS, Dot, Error, KeyspaceId, NodeAddress, PeerDigest, RecordKey, RecordOutline,
    Refusal, SiblingOutline, StatusView, of_all_buckets,
};
use polyarch_model::text::plural;

use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::json::{DiffObject, DifferenceObject, element_path};
use crate::terminal::{Output, escaped};
use crate::waiting::wait_until;

/// Records that a node examines for one page.
const PAGE_RECORDS: u32 = 4_096;
/// How often a key that keeps changing is rechecked.
const RECHECKS_MAX: usize = 5;
/// The displayed name of the system keyspace.
const SYSTEM: &str = "system";
/// The displayed name of the keyspace that holds reviews of conflicts.
const REVIEWS: &str = "reviews";

/// Compare the records of two nodes and list the keys that differ
#[derive(Debug, Args)]
#[command(after_help = "\
Compares a node (any node of the profile, or --node) with PEER, and changes nothing. The command waits until both \
nodes have applied the same write sets, compares their digests, and then compares the records in the digest buckets \
that differ. Each node scans all its records, at about 500,000 per second, and sends only the records in those \
buckets.

A digest is updated with each write, so it misses corruption on disk until the record is written again. --all \
compares all records instead. It does not wait for equal applied-sets, so it works while the nodes are replicating.

Prints one line per key: the keyspace, the key, and the GTIDs of the values on each node. With --json:
  {\"keyspace\", \"keyspace_id\", \"key\",
   \"here\": [{\"field\", \"gtid\", \"hlc\", \"value_hash\"}], \"there\": \
[..]}
The last line is a summary:
  {\"here\": ID, \"there\": ID, \"equal\", \"buckets_equal\", \"keys\", \"more\", \"unsettled\"}
\"unsettled\" counts the keys that changed too often to be compared. A key that is not UTF-8 is in \"key_base64\". \
Each field of a Redis hash and each member of a Redis set has its own line, with \"element\": \"/NAME\".

Exit status: 0 equal, 1 different, 4 if a node is unreachable or the applied-sets were not equal within --wait. \
Without --keyspace or --placement, it is 6 if the root is equal and one of the nodes holds a placement.

Examples:
  polyarch diff 2 --node 127.0.0.1:7401
  polyarch diff 10.0.0.2:7400 --keyspace notes --all --json")]
pub(crate) struct Diff {
    /// The other node: a member's server id, or its address
    peer: Peer,
    /// Compare only this keyspace: a name, an id or `system`
    #[arg(long)]
    keyspace: Option<String>,
    /// Maximum number of keys to list
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Compare all records, not only the records in digest buckets that differ
    #[arg(long)]
    all: bool,
    /// Seconds to wait for both nodes to have applied the same write sets
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    wait: u64,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

/// A node, given by server id or address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::commands) enum Peer {
    Member(u32),
    At(NodeAddress),
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<u32>() {
            Ok(server_id @ 1..) => Ok(Self::Member(server_id)),
            Ok(0) => Err("a server id must be at least 1".to_owned()),
            Err(_) => {
                text.parse().map(Self::At).map_err(|error| format!("neither a server id nor an address: {error}"))
            }
        }
    }
}

impl Diff {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let pair = Pair::find(connection, &self.peer).await?;
            let keyspaces = Keyspaces::load(&pair.here.client, self.keyspace.as_deref()).await?;
            let buckets = match self.all {
                true => None,
                false => Some(pair.differing_buckets(Duration::from_secs(self.wait)).await?),
            };
            let mut output = Output::stdout();
            let mut found = Found { buckets: buckets.as_ref().map(Vec::len), ..Found::default() };
            if buckets.as_ref().is_none_or(|differing| !differing.is_empty()) {
                self.compare(&pair, &keyspaces, buckets.unwrap_or_default(), &mut found, &mut output).await?;
            }
            self.conclude(&pair, &found, &mut output)?;
            if self.keyspace.is_some() {
                return Ok(());
            }
            let is_compared = |server_id: u32| server_id == pair.here.server_id || server_id == pair.there.server_id;
            Coverage::of_root_only(&pair.here.client, is_compared).await?.finish(self.coverage)
        })
    }

    /// Reads both sides and lists what differs.
    async fn compare(
        &self,
        pair: &Pair,
        keyspaces: &Keyspaces,
        buckets: Vec<u16>,
        found: &mut Found,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let progress = ProgressBar::new_spinner()
            .with_style(ProgressStyle::with_template("{spinner} {msg}  {elapsed}").expect("it is well formed"));
        let mut here = Side::new(&pair.here.client, &buckets, keyspaces.only);
        let mut there = Side::new(&pair.there.client, &buckets, keyspaces.only);
        while let Some(key) = next_suspect(&mut here, &mut there, &progress).await? {
            match pair.recheck(&key).await? {
                Recheck::Same => {}
                Recheck::Unsettled => found.unsettled += 1,
                Recheck::Differs(_) if found.keys == self.limit => {
                    found.more = true;
                    break;
                }
                Recheck::Differs(sides) => {
                    found.keys += 1;
                    progress.suspend(|| self.list(pair, keyspaces, &key, &sides, output))?;
                }
            }
        }
        progress.finish_and_clear();
        Ok(())
    }

    fn list(
        &self,
        pair: &Pair,
        keyspaces: &Keyspaces,
        key: &RecordKey,
        [here, there]: &[Vec<SiblingOutline>; 2],
        output: &mut Output,
    ) -> Result<(), Failure> {
        let keyspace = keyspaces.name(key.keyspace());
        match self.json {
            true => output.json(&DifferenceObject::of(&keyspace, key, here, there)),
            false => {
                let element = element_path(key).map(|path| format!(" {}", escaped(path.as_bytes())));
                let shown = escaped(&key.logical_key()) + &element.unwrap_or_default();
                let sides = described([(pair.here.server_id, here), (pair.there.server_id, there)]);
                output.line(format_args!("{keyspace}\t{shown}\t{sides}"))
            }
        }
    }

    fn conclude(&self, pair: &Pair, found: &Found, output: &mut Output) -> Result<(), Failure> {
        let (here, there) = (pair.here.server_id, pair.there.server_id);
        if self.json {
            output.json(&DiffObject {
                here,
                there,
                equal: found.is_equal(),
                buckets_equal: found.buckets.map(|differing| DIGEST_BUCKETS - differing),
                keys: found.keys,
                more: found.more,
                unsettled: found.unsettled,
            })?;
        }
        let unsettled = match found.unsettled {
            0 => String::new(),
            keys => format!("; {keys} changed too often to be compared", keys = plural(keys, "key")),
        };
        if found.is_equal() {
            let of_what = match found.buckets {
                Some(_) => of_all_buckets(DIGEST_BUCKETS),
                None => "all records".to_owned(),
            };
            if !self.json {
                output.line(format_args!("nodes {here} and {there} are equal: {of_what}{unsettled}"))?;
            }
            return output.flush();
        }
        output.flush()?;
        let buckets = match found.buckets {
            Some(differing) => format!(", in {}", of_all_buckets(differing)),
            None => String::new(),
        };
        let keys = match (found.keys, found.more) {
            (keys, true) => format!("at least {keys}", keys = plural(keys, "key")),
            (1, false) => "1 key".to_owned(),
            (keys, false) => format!("{keys} keys"),
        };
        let failure = Failure::different(format_args!("nodes {here} and {there} differ: {keys}{buckets}{unsettled}"));
        Err(match found.keys == 0 && found.unsettled == 0 && self.keyspace.is_none() {
            true => failure.hint(
                "the records are equal, so the digest of one of the two nodes is wrong; stop each node and run \
                 `polyarch verify`",
            ),
            false => failure,
        })
    }
}

/// The result of a comparison.
#[derive(Debug, Default)]
struct Found {
    /// How many buckets of the digest differ, if digests were compared.
    buckets: Option<usize>,
    keys: u64,
    /// There are more keys than may be listed.
    more: bool,
    unsettled: u64,
}

impl Found {
    fn is_equal(&self) -> bool {
        self.keys == 0 && self.buckets.unwrap_or(0) == 0
    }
}

/// One of the two nodes.
pub(in crate::commands) struct Node {
    pub(in crate::commands) server_id: u32,
    pub(in crate::commands) client: Client,
    /// A client in the session that both nodes share.
    in_session: Client,
}

pub(in crate::commands) struct Pair {
    pub(in crate::commands) here: Node,
    pub(in crate::commands) there: Node,
}

/// The result of rechecking a key.
enum Recheck {
    Same,
    /// The values on the first and on the second node.
    Differs([Vec<SiblingOutline>; 2]),
    /// The key changed during every attempt.
    Unsettled,
}

impl Pair {
    pub(in crate::commands) async fn find(connection: &Connection, peer: &Peer) -> Result<Self, Failure> {
        let (address, status) = connection.client.status_with_node().await?;
        let session = connection.client.session();
        let node = |server_id, address: &NodeAddress| Node {
            server_id,
            client: connection.client.only(address),
            in_session: session.only(address),
        };
        let mut unreached = None;
        for candidate in addresses(peer, &status)? {
            match connection.client.status_of(&candidate).await {
                Ok(other) if other.cluster_id != status.cluster_id => {
                    return Err(Failure::usage(format_args!("{candidate} belongs to another cluster")));
                }
                Ok(other) if other.server_id == status.server_id => {
                    return Err(Failure::usage(format_args!("{candidate} is node {} itself", status.server_id))
                        .hint("use --node to choose the first node of the comparison"));
                }
                Ok(other) => {
                    let [here, there] = [node(status.server_id, &address), node(other.server_id, &candidate)];
                    return Ok(Self { here, there });
                }
                Err(error) => unreached = Some(error),
            }
        }
        Err(unreached.map_or_else(|| Failure::refused("that member has no known address"), Failure::from))
    }

    /// The buckets that differ, at a moment at which both have applied the same write sets.
    async fn differing_buckets(&self, at_most: Duration) -> Result<Vec<u16>, Failure> {
        let mut last: Option<(PeerDigest, PeerDigest)> = None;
        let is_equal = wait_until(at_most, async || {
            let (here, there) = (self.here.client.digest().await?, self.there.client.digest().await?);
            let is_equal = here.applied == there.applied;
            last = Some((here, there));
            Ok(is_equal)
        });
        let is_equal = is_equal.await?;
        let (here, there) = last.expect("it was asked at least once");
        if is_equal {
            return Ok(here.digest.differing(&there.digest).into_iter().map(|bucket| bucket as u16).collect());
        }
        let lacks = |one: &PeerDigest, other: &PeerDigest| -> u64 {
            let missing = other.applied.since(&one.applied);
            missing.iter().map(|dot| dot.seq - one.applied.seq(dot.origin)).sum()
        };
        Err(Failure::unreachable(format_args!(
            "nodes {} and {} did not reach the same applied-set within {} s: node {} is missing {} of the other, \
             node {} is missing {}",
            self.here.server_id,
            self.there.server_id,
            at_most.as_secs(),
            self.here.server_id,
            plural(lacks(&here, &there), "write set"),
            self.there.server_id,
            lacks(&there, &here)
        ))
        .hint("raise --wait, or use --all to compare all records without waiting"))
    }

    async fn recheck(&self, key: &RecordKey) -> Result<Recheck, Failure> {
        for _ in 0..RECHECKS_MAX {
            let before = siblings_of(&self.here.in_session, key).await?;
            let there = siblings_of(&self.there.in_session, key).await?;
            if before == there {
                return Ok(Recheck::Same);
            }
            let after = siblings_of(&self.here.in_session, key).await?;
            if before == after {
                return Ok(Recheck::Differs([after, there]));
            }
        }
        Ok(Recheck::Unsettled)
    }
}

/// The addresses of a node.
fn addresses(peer: &Peer, status: &StatusView) -> Result<Vec<NodeAddress>, Failure> {
    let server_id = match peer {
        Peer::At(address) => return Ok(vec![address.clone()]),
        Peer::Member(server_id) => *server_id,
    };
    if server_id == status.server_id {
        return Err(Failure::usage(format_args!("node {server_id} cannot be compared with itself"))
            .hint("use --node to choose the first node of the comparison"));
    }
    let member = status.peers.iter().find(|peer| peer.server_id == server_id);
    let member = member.ok_or_else(|| Failure::refused(format_args!("member {server_id} is unknown to this node")))?;
    Ok(member.addresses.iter().filter_map(|address| address.parse().ok()).collect())
}

/// A node's values of one key. In a session, the node first waits for the session's writes.
async fn siblings_of(node: &Client, key: &RecordKey) -> Result<Vec<SiblingOutline>, Failure> {
    let from = Bytes::copy_from_slice(key.as_bytes());
    let page = node.scan_buckets(BucketScan { buckets: Vec::new(), from, limit: 1 }).await?;
    let record = page.records.into_iter().find(|record| record.key == *key);
    Ok(record.map(|record| record.siblings).unwrap_or_default())
}

/// The records of one node, in order of keys.
struct Side<'a> {
    client: &'a Client,
    buckets: &'a [u16],
    only: Option<KeyspaceId>,
    page: VecDeque<RecordOutline>,
    /// The start of the next page; `None` after the last.
    from: Option<Bytes>,
    examined: u64,
}

impl<'a> Side<'a> {
    fn new(client: &'a Client, buckets: &'a [u16], only: Option<KeyspaceId>) -> Self {
        let from = only.map(|id| Bytes::copy_from_slice(RecordKey::new(id, b"").as_bytes())).unwrap_or_default();
        Self { client, buckets, only, page: VecDeque::new(), from: Some(from), examined: 0 }
    }

    /// Fetches pages until there is a next record or the scan has ended.
    async fn fill(&mut self, progress: &ProgressBar) -> Result<(), Failure> {
        while self.page.is_empty()
            && let Some(from) = self.from.take()
        {
            let scan = BucketScan { buckets: self.buckets.to_vec(), from, limit: PAGE_RECORDS };
            let page = self.client.scan_buckets(scan).await?;
            self.examined += u64::from(page.examined);
            progress.set_message(format!("{} scanned", plural(self.examined, "record")));
            progress.tick();
            let is_within = |key: &RecordKey| self.only.is_none_or(|only| key.keyspace() == only);
            let next_keyspace = page.next.as_ref().and_then(|next| RecordKey::from_bytes(next.clone()));
            self.from = page.next.filter(|_| next_keyspace.as_ref().is_none_or(is_within));
            self.page = page.records.into_iter().filter(|record| is_within(&record.key)).collect();
        }
        Ok(())
    }
}

/// The next key whose records differ between the two nodes.
async fn next_suspect(
    here: &mut Side<'_>,
    there: &mut Side<'_>,
    progress: &ProgressBar,
) -> Result<Option<RecordKey>, Failure> {
    loop {
        here.fill(progress).await?;
        there.fill(progress).await?;
        let key = match (here.page.front(), there.page.front()) {
            (Some(one), Some(other)) => one.key.clone().min(other.key.clone()),
            (Some(one), None) | (None, Some(one)) => one.key.clone(),
            (None, None) => return Ok(None),
        };
        let ours = here.page.pop_front_if(|record| record.key == key);
        let theirs = there.page.pop_front_if(|record| record.key == key);
        if ours != theirs {
            return Ok(Some(key));
        }
    }
}

/// The names of keyspaces.
struct Keyspaces {
    names: BTreeMap<KeyspaceId, String>,
    only: Option<KeyspaceId>,
}

impl Keyspaces {
    async fn load(node: &Client, only: Option<&str>) -> Result<Self, Failure> {
        let views = node.keyspaces().await?;
        // A keyspace whose name resolves to another keyspace is shown by its id.
        let called = |by_name, name: &str, id: KeyspaceId| if by_name { name.to_owned() } else { id.to_string() };
        let names = views.iter().map(|view| (view.id, called(view.by_name, &view.name, view.id)));
        let names: BTreeMap<_, _> =
            names.chain([(KeyspaceId::SYSTEM, SYSTEM.to_owned()), (KeyspaceId::REVIEWS, REVIEWS.to_owned())]).collect();
        let is_it = |wanted: &str, id: &KeyspaceId, name: &str| name == wanted || id.to_string() == wanted;
        // A client keyspace named `system` takes precedence over the system keyspace.
        let find = |wanted: &str| names.iter().rev().find(|(id, name)| is_it(wanted, id, name)).map(|(id, _)| *id);
        let unknown = |wanted: &str| Failure::from(Error::Refused(Refusal::UnknownKeyspace(wanted.to_owned())));
        let only = only.map(|wanted| find(wanted).ok_or_else(|| unknown(wanted))).transpose()?;
        Ok(Self { names, only })
    }

    fn name(&self, id: KeyspaceId) -> String {
        self.names.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

/// Describes which node has which values, by the write sets that stored them.
fn described([(here, ours), (there, theirs)]: [(u32, &Vec<SiblingOutline>); 2]) -> String {
    let place = |sibling: &SiblingOutline| (sibling.field.clone(), sibling.dot);
    let [ours_at, theirs_at] = [ours, theirs].map(|side| side.iter().map(place).collect::<BTreeSet<_>>());
    let only_in = |side: &[SiblingOutline], others: &BTreeSet<(_, Dot)>| {
        listed(side.iter().filter(|sibling| !others.contains(&place(sibling))))
    };
    let in_both = |sibling: &&SiblingOutline| theirs_at.contains(&place(sibling));
    let parts = [
        (format!("only on {here}"), only_in(ours, &theirs_at)),
        (format!("only on {there}"), only_in(theirs, &ours_at)),
        (
            "different values for".to_owned(),
            listed(ours.iter().filter(in_both).filter(|sibling| !theirs.contains(sibling))),
        ),
        ("on both".to_owned(), listed(ours.iter().filter(|sibling| theirs.contains(sibling)))),
    ];
    let parts =
        parts.iter().filter(|(_, what)| !what.is_empty()).map(|(where_it_is, what)| format!("{where_it_is}: {what}"));
    parts.collect::<Vec<_>>().join("; ")
}

fn listed<'a>(siblings: impl Iterator<Item = &'a SiblingOutline>) -> String {
    let shown = siblings.map(|sibling| match sibling.field.as_str() {
        "" => sibling.dot.to_string(),
        field => format!("{} of {}", sibling.dot, escaped(field.as_bytes())),
    });
    shown.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use polyarch_client::{Hlc, Origin};

    use super::*;

    fn sibling(seq: u64, value: u8) -> SiblingOutline {
        let dot = Dot::new(Origin::new(1, 7), seq);
        SiblingOutline { field: Default::default(), dot, hlc: Hlc::default(), value: [value; 16] }
    }

    #[test]
    fn a_node_is_named_by_its_id_or_address() {
        assert_eq!("2".parse(), Ok(Peer::Member(2)));
        assert_eq!("db:7400".parse(), Ok(Peer::At("db:7400".parse().unwrap())));
        for text in ["0", "", "nowhere", "4294967296"] {
            assert!(text.parse::<Peer>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_difference_lists_the_write_sets_of_each_node() {
        let said = |ours: &[SiblingOutline], theirs: &[SiblingOutline]| {
            described([(1, &ours.to_vec()), (2, &theirs.to_vec())])
        };
        assert_eq!(said(&[sibling(1, 0)], &[]), "only on 1: 1-00000007:1");
        assert_eq!(
            said(&[sibling(1, 0), sibling(2, 0)], &[sibling(2, 0), sibling(3, 0)]),
            "only on 1: 1-00000007:1; only on 2: 1-00000007:3; on both: 1-00000007:2"
        );
        assert_eq!(said(&[sibling(1, 0)], &[sibling(1, 1)]), "different values for: 1-00000007:1");
    }
}
