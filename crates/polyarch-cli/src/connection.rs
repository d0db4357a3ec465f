//! Creates a client from the profile and the command-line flags.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use futures_util::future::LocalBoxFuture;
use polyarch_client::{
    Client, ClientSettings, Error, MemberStatus, NodeAddress, PlacementName, PlacementView, Profile, ProfileError,
    Refusal, Session, StatusView, WriteConcern,
};
pub(crate) use polyarch_transfer::text::parse_duration;
use polyarch_transport::PlacementPattern;
use tokio::runtime::Builder;

use crate::failure::Failure;
use crate::json::coordination::ErrorObject;
use crate::local_cluster::files::{DEV_DIRECTORY, profile_path};

/// How long a command that is done waits for its connections to be closed.
const CLOSE_MAX: Duration = Duration::from_millis(5);
/// How long a failed command waits for the details of its hint.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(2);

/// The part of a command that uses a connection.
type Work<'a> = Box<dyn FnOnce(Connection) -> LocalBoxFuture<'a, Result<(), Failure>> + 'a>;

/// Connection options. Every command accepts them; commands that contact no node ignore them.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct ConnectionArguments {
    /// Client profile: a TOML file with node addresses and certificates [default: $POLYARCH_PROFILE, else
    /// ./polyarch-dev/client.toml]
    #[arg(long, global = true, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Connect only to this node
    #[arg(long, global = true, value_name = "ADDR")]
    node: Option<NodeAddress>,
    /// Use this placement instead of the root [default: the profile's]. `schema apply`, `user`, `export`, `undo`,
    /// `find`, `report`, `mirror`, some listings and bulk changes take several, or a pattern such as 'shop-*'. For
    /// `certs`: the placements that a node may hold
    #[arg(long, global = true, value_name = "NAME", value_delimiter = ',')]
    placement: Vec<PlacementPattern>,
    /// The one of several placements for which this process runs
    #[arg(long, hide = true)]
    pub(crate) part: Option<PlacementName>,
    /// Total time for each request, such as 500ms, 5s or 2m; for bulk commands, time without progress [default: the
    /// profile's, else 15s without progress]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Acknowledge a write only when this many members have it on disk: a number, `majority` or `all`
    #[arg(long, global = true, value_name = "N|majority|all")]
    write_concern: Option<WriteConcern>,
}

/// A client and the settings that it was created with.
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// The node given with `--node`, or else the profile's nodes.
    pub(crate) nodes: Vec<NodeAddress>,
    /// Whether `--node` was given.
    pub(crate) is_picked: bool,
    /// How long each call may take.
    pub(crate) timeout: Duration,
    /// The concern of the client's writes.
    pub(crate) write_concern: Option<WriteConcern>,
}

/// The session that a command continues.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SessionArguments {
    /// Continue a session, so that its earlier writes and reads are visible: the "token" of an earlier --json result
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
}

/// The consistency of reads.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct ReadArguments {
    /// Read a certified keyspace from the node alone; this needs no quorum, and can miss committed transactions
    #[arg(long)]
    stale: bool,
}

impl ReadArguments {
    pub(crate) fn client(self, client: &Client) -> Client {
        if self.stale { client.with_stale_reads() } else { client.clone() }
    }
}

impl ConnectionArguments {
    /// Runs `work` with a client.
    pub(crate) fn run(self, work: impl AsyncFnOnce(&Connection) -> Result<(), Failure>) -> Result<(), Failure> {
        self.run_boxed(Box::new(|connection| Box::pin(async move { work(&connection).await })))
    }

    /// Not generic, so that the runtime is compiled once and not for each command.
    fn run_boxed(self, work: Work<'_>) -> Result<(), Failure> {
        let settings = self.settings()?;
        let is_picked = self.node.is_some();
        // One thread: a command waits for nodes far more than it computes.
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start a runtime", &error))?;
        let ended = runtime.block_on(async {
            let (nodes, timeout) = (settings.profile.nodes.clone(), Duration::from_millis(settings.profile.timeout_ms));
            let (client, write_concern) = (settings.connect()?, self.write_concern);
            let client = write_concern.map_or_else(|| client.clone(), |concern| client.with_write_concern(concern));
            let connection = Connection { client: client.clone(), nodes, is_picked, timeout, write_concern };
            let ended = match work(connection).await {
                Err(failure) => {
                    let failure = with_quorum_advice(failure, &client).await;
                    let failure = with_placement_advice(failure, &client).await;
                    Err(with_keyspace_advice(failure, &client).await)
                }
                Ok(()) => Ok(()),
            };
            // The close is sent immediately, but its acknowledgement takes longer than most commands. A node that misses
            // it drops the connection after its idle timeout.
            let _ = tokio::time::timeout(CLOSE_MAX, client.close()).await;
            ended
        });
        // Names that are still being looked up are not waited for.
        runtime.shutdown_background();
        ended
    }

    pub(crate) fn has_write_concern(&self) -> bool {
        self.write_concern.is_some()
    }

    /// Removes the write concern, for a command that waits for it once, after all of its writes.
    pub(crate) fn take_write_concern(&mut self) -> Option<WriteConcern> {
        self.write_concern.take()
    }

    /// All values of `--placement`.
    pub(crate) fn placement_patterns(&self) -> &[PlacementPattern] {
        &self.placement
    }

    /// Whether `--placement` has a pattern or several names.
    pub(crate) fn selects_several(&self) -> bool {
        self.placement().is_err()
    }

    /// Removes the values of `--placement`, for a command that begins at the root.
    pub(crate) fn take_patterns(&mut self) -> Vec<PlacementPattern> {
        std::mem::take(&mut self.placement)
    }

    /// The one placement that `--placement` names.
    pub(crate) fn placement(&self) -> Result<Option<PlacementName>, Failure> {
        let invalid = || {
            Failure::usage(
                "--placement takes one name here; only `schema`, `user`, `find`, `update`, `delete --where`, `import`, \
                 `export`, `undo`, `report`, `mirror`, `keyspace list`, `conflicts list` and `certs` take several, or a pattern",
            )
        };
        match &self.placement[..] {
            _ if self.part.is_some() => Ok(self.part.clone()),
            [] => Ok(None),
            [one] => one.to_string().parse().map(Some).map_err(|_| invalid()),
            _ => Err(invalid()),
        }
    }

    /// The profile, with `--node`, `--placement` and `--timeout` applied.
    pub(crate) fn settings(&self) -> Result<ClientSettings, Failure> {
        let placement = self.placement()?;
        let mut settings = match &self.profile {
            Some(path) => ClientSettings::load(path)?,
            None => default_settings()?,
        };
        settings.placement = placement.or(settings.placement);
        if let Some(timeout) = self.timeout {
            settings.profile = settings.profile.with_timeout(timeout);
        }
        if let Some(node) = &self.node {
            settings.profile.nodes = vec![node.clone()];
        }
        Ok(settings)
    }
}

/// The profile that `$POLYARCH_PROFILE` names, or else the one that `polyarch dev` wrote in the working directory.
fn default_settings() -> Result<ClientSettings, ProfileError> {
    let dev_profile = profile_path(Path::new(DEV_DIRECTORY));
    match ClientSettings::from_env() {
        // A directory that cannot be read is reported as such.
        Err(ProfileError::NotSet) if dev_profile.try_exists().unwrap_or_else(|_| Path::new(DEV_DIRECTORY).is_dir()) => {
            ClientSettings::load(dev_profile)
        }
        settings => settings,
    }
}

impl Connection {
    /// The same nodes, for a placement or with `None` for the root.
    pub(crate) fn in_placement(&self, placement: Option<&PlacementName>) -> Self {
        let client = placement.map_or_else(|| self.client.root(), |placement| self.client.placement(placement));
        Self { client, nodes: self.nodes.clone(), ..*self }
    }

    /// The placements, from a node that serves data. The directory of any other node can be incomplete.
    pub(crate) async fn placements(&self) -> Result<Vec<PlacementView>, Error> {
        let root = self.client.root();
        root.keyspaces().await?;
        root.placements().await
    }

    /// Fails unless the connection is to the root, as `--all-placements` needs.
    pub(crate) fn require_root(&self) -> Result<(), Failure> {
        match self.client.placement_name() {
            Some(placement) => Err(Failure::usage(format_args!(
                "--all-placements begins at the root, but --placement or the profile selects `{placement}`"
            ))),
            None => Ok(()),
        }
    }

    /// For a command about the whole cluster, to which `--node` only gives the first node to query.
    pub(crate) fn whole_cluster(&self) -> Self {
        Self { client: self.client.clone(), nodes: self.nodes.clone(), is_picked: false, ..*self }
    }

    /// The status of a node that knows the cluster's present state. A removed or loading node responds too, and is returned
    /// only if no other does.
    pub(crate) async fn member_status(&self) -> Result<(NodeAddress, StatusView), Error> {
        let is_member = |status: &StatusView| status.status.is_some_and(|own| own != MemberStatus::Removed);
        let (first, status) = self.client.status_with_node().await?;
        if !is_member(&status) {
            for other in self.nodes.iter().filter(|other| **other != first) {
                if let Some(status) = self.client.status_of(other).await.ok().filter(is_member) {
                    return Ok((other.clone(), status));
                }
            }
        }
        Ok((first, status))
    }

    /// Whether neither `--timeout` nor the profile sets a timeout.
    pub(crate) fn has_default_timeout(&self) -> bool {
        self.timeout == Duration::from_millis(Profile::TIMEOUT_MS_DEFAULT)
    }

    /// The client for a command that keeps many calls in flight. They queue behind each other on a slow link, so an
    /// explicit timeout counts time without progress.
    pub(crate) fn bulk_client(&self) -> Client {
        match self.has_default_timeout() {
            true => self.client.clone(),
            false => self.client.with_idle_timeout(self.timeout),
        }
    }
}

impl SessionArguments {
    /// A new session, or the one of the token.
    pub(crate) fn session(&self, client: &Client) -> Result<Session, Failure> {
        match &self.token {
            None => Ok(client.session()),
            Some(token) => {
                let refused = || Failure::usage("--token: not a session token; pass the \"token\" of a --json result");
                client.resume(&BASE64.decode(token).map_err(|_| refused())?).map_err(|_| refused())
            }
        }
    }
}

/// Adds the members that the node waits for to a quorum failure. The released error has no field for that.
async fn with_quorum_advice(failure: Failure, client: &Client) -> Failure {
    if !matches!(failure.object(), Some(ErrorObject::NoQuorum { .. })) {
        return failure;
    }
    match client.with_timeout(ADVICE_TIMEOUT).certification().await.ok().and_then(|view| view.quorum_advice()) {
        Some(advice) => failure.or_hint(advice),
        None => failure,
    }
}

/// Names the placement of a command whose advice would act on the root, and the placements that the user may have meant.
async fn with_placement_advice(failure: Failure, client: &Client) -> Failure {
    match client.placement_name() {
        Some(placement) if failure.mentions("`polyarch ") && !failure.mentions("placement") => {
            failure.and_hint(format_args!(
                "this concerns placement `{placement}`, so the suggested commands need `--placement {placement}` too"
            ))
        }
        None if matches!(failure.refusal(), Some(Refusal::UnknownKeyspace(_) | Refusal::NoSuchUser(_)))
            && !failure.mentions("placement ")
            && client.with_timeout(ADVICE_TIMEOUT).placements().await.is_ok_and(|views| !views.is_empty()) =>
        {
            failure.and_hint("the command used the root; if you meant a placement, pass --placement")
        }
        _ => failure,
    }
}

/// Names the keyspace that the user may have misspelled.
async fn with_keyspace_advice(failure: Failure, client: &Client) -> Failure {
    let Some(Refusal::UnknownKeyspace(typed)) = failure.refusal() else { return failure };
    let keyspaces = client.with_timeout(ADVICE_TIMEOUT).keyspaces().await.unwrap_or_default();
    match nearest(typed, keyspaces.iter().map(|view| view.name.as_str())) {
        Some(name) => failure.and_hint(format_args!("did you mean `{name}`?")),
        None => failure,
    }
}

/// The most similar other name, if at most a third of the characters differ.
fn nearest<'a>(typed: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |name: &str| strsim::osa_distance(&typed.to_lowercase(), &name.to_lowercase());
    let name = names.filter(|name| *name != typed).min_by_key(|name| distance(name))?;
    (distance(name) <= typed.len().max(name.len()) / 3).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let suggested = |typed| nearest(typed, ["lww", "mv", "orders"].into_iter());
        assert_eq!(["lwww", "MV", "odrers", "order"].map(suggested), ["lww", "mv", "orders", "orders"].map(Some));
        assert_eq!(["kv", "notes", "lww"].map(suggested), [None; 3]);
    }
}
