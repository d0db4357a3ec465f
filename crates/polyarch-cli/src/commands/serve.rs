//! `polyarch init`, `join`, `serve` and `start`: initialize a data directory and run a node.

use std::convert::Infallible;
use std::env;
use std::future::Future;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use polyarch_node::{ConfigSource, Node, NodeBuilder, NodeConfig, NodeIdentity, NodeSettings, Reloader, StartError};
use polyarch_store::OpenError;
use polyarch_store::state::StateError;
use polyarch_transport::{CredentialsError, nobody_listens};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::commands::{QUIET_WAIT, gateways};
use crate::failure::Failure;
use crate::json::IdentityObject;
use crate::logging::{self, LogFormat};
use crate::node_config::ConfigArguments;
use crate::signals::{StopSignals, reload_signal, stdin_closed};
use crate::terminal::{Output, note};
use crate::version::UNOPTIMIZED_WARNING;
use crate::{log_queue, systemd};

/// How long `init` waits for the peers' hosts to report closed ports.
const PORT_CLOSED_MAX: Duration = Duration::from_secs(1);

/// How long a node whose supervisor has ended may take to stop gracefully.
const ORPHAN_STOP_MAX: Duration = Duration::from_secs(10);

/// The pause between two attempts of `serve --join`.
const JOIN_RETRY: Duration = Duration::from_secs(1);

const NEW_CLUSTER: &str = "for a new cluster, set `bootstrap.founder` and run `polyarch start` on all nodes";

/// The options of `init` and `join`.
#[derive(Debug, Args)]
pub(crate) struct Initialize {
    #[command(flatten)]
    config: ConfigArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    supervision: Supervision,
}

/// The options of `serve`.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// If the data directory is empty, first join the cluster of `peers`, waiting until a member responds
    #[arg(long)]
    join: bool,
    #[command(flatten)]
    run: Run,
}

/// The options of `start`.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// An invitation from `polyarch cluster` or `site invite`, a node.toml, or a directory with one of them
    #[arg(conflicts_with = "file", value_name = "FILE")]
    invitation: Option<PathBuf>,
    /// The directory for the invited node's node.toml, certificates and data
    #[arg(long, requires = "invitation", default_value = "polyarch-site")]
    dir: PathBuf,
    /// After the loss of all hubs and backups: let this empty hub load the cluster from the sites that dial it. It
    /// trusts those sites completely
    #[arg(long)]
    from_sites: bool,
    #[command(flatten)]
    run: Run,
}

/// The options that `start` and `serve` share.
#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    config: ConfigArguments,
    /// Format of the log on standard error
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Log level: error, warn, info, debug or trace, or directives as in RUST_LOG [default: $RUST_LOG, else info]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    #[command(flatten)]
    supervision: Supervision,
}

/// Ties a process of a local cluster to the command that started it.
#[derive(Debug, Clone, Copy, Args)]
struct Supervision {
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Supervision {
    /// Completes when the supervisor has ended or requests a stop; never without a supervisor.
    async fn ended(self) {
        match self.supervised {
            true => stdin_closed().await,
            false => std::future::pending().await,
        }
    }
}

impl Initialize {
    pub(crate) fn init(&self) -> Result<(), Failure> {
        self.run("initialized", async |config| {
            let founded = polyarch_node::init(config).await?;
            if !founded.unanswered.is_empty() {
                note(&peers_note(config, &founded.unanswered).await);
            }
            Ok::<_, StartError>(founded.identity)
        })
    }

    pub(crate) fn join(&self) -> Result<(), Failure> {
        self.run("joined", polyarch_node::join)
    }

    fn run<E: Into<Failure>>(
        &self,
        done: &str,
        initialize: impl AsyncFnOnce(&NodeConfig) -> Result<NodeIdentity, E>,
    ) -> Result<(), Failure> {
        let config = self.config.load()?;
        let identity = runtime(1)?.block_on(async {
            tokio::select! {
                biased;
                identity = initialize(&config) => identity.map_err(Into::into),
                never = note_wait(&config) => match never {},
                () = self.supervision.ended() => Err(Failure::refused("the supervising process has ended")),
            }
        })?;
        let mut output = Output::stdout();
        match self.json {
            true => output.json(&IdentityObject::from(&identity))?,
            false => {
                let NodeIdentity { cluster, cluster_id, server_id, .. } = &identity;
                let directory = config.data_dir.display();
                output.line(format_args!(
                    "{done} cluster {cluster} ({cluster_id}) as server {server_id} in {directory}"
                ))?;
            }
        }
        output.flush()
    }
}

/// Peers that drop packets use their entire timeout.
async fn note_wait(config: &NodeConfig) -> Infallible {
    sleep(QUIET_WAIT).await;
    note(&format!("waiting for a response from the peers ({})", config.other_peers().join(", ")));
    std::future::pending().await
}

/// Peers that are not running are normal for a new cluster. Any other peer may be part of an existing one.
async fn peers_note(config: &NodeConfig, problems: &[String]) -> String {
    let peers = config.other_peers();
    match timeout(PORT_CLOSED_MAX, join_all(peers.iter().map(|peer| nobody_listens(peer)))).await {
        Ok(_) => format!(
            "this is the first node of a new cluster. Start it with `polyarch serve`, then run `polyarch join` for its \
             peers ({})",
            peers.join(", ")
        ),
        Err(_) => format!(
            "no configured peer responded ({}), so a new cluster was created. If the peers already form a cluster, \
             remove {} and run `polyarch join` instead",
            problems.join("; "),
            config.data_dir.display()
        ),
    }
}

/// What a node does if its data directory is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfEmpty {
    Fail,
    Join,
    Bootstrap,
    LoadFromSites,
}

impl Serve {
    pub(crate) fn run(&self, node: NodeBuilder) -> Result<(), Failure> {
        logging::start(self.run.log_format, self.run.log_level.as_deref())?;
        let settings = self.run.config.load_with(|warning| warn!("{warning}"))?;
        self.run.until_stopped(node, settings, if self.join { IfEmpty::Join } else { IfEmpty::Fail })
    }
}

impl Start {
    pub(crate) fn run(self, node: NodeBuilder) -> Result<(), Failure> {
        let Self { invitation, dir, from_sites, mut run } = self;
        logging::start(run.log_format, run.log_level.as_deref()).map_err(Failure::misconfigured)?;
        if let Some(invitation) = invitation {
            run.config.file = Some(runtime(1)?.block_on(super::site::prepare(&invitation, &dir))?);
        }
        let settings =
            run.config.load_strictly().map_err(|failure| with_file_hint(failure, &run.config).misconfigured())?;
        if from_sites {
            return run.until_stopped(node.load_from_sites(), settings, IfEmpty::LoadFromSites);
        }
        run.until_stopped(node, settings, IfEmpty::Bootstrap)
    }
}

/// `start` reads no file that it was not given.
fn with_file_hint(failure: Failure, config: &ConfigArguments) -> Failure {
    if config.file.is_some() || !failure.mentions("`data_dir` is required") {
        return failure;
    }
    if Path::new("node.toml").exists() {
        return failure.hint("to use the file in this directory, run `polyarch start --config node.toml`");
    }
    failure.hint("pass an invitation or a configuration file; `polyarch cluster new` writes the files of a new cluster")
}

impl Run {
    fn until_stopped(&self, node: NodeBuilder, settings: NodeSettings, if_empty: IfEmpty) -> Result<(), Failure> {
        let node = node.dropped_log_lines(log_queue::dropped_lines);
        let runtime = runtime(settings.config.runtime.worker_threads)?;
        let ended = runtime.block_on(serve(node, settings, self, if_empty));
        // An interrupted start continues on its thread until the process exits. The write-ahead log tolerates that.
        runtime.shutdown_background();
        match ended? {
            Ended::Stopped => Ok(()),
            Ended::ToRestart => Err(restart()),
        }
    }
}

/// Why a node has stopped without an error.
enum Ended {
    Stopped,
    ToRestart,
}

/// Replaces this process with a new run of the same program. It keeps its id, so a supervisor notices nothing.
fn restart() -> Failure {
    log_queue::flush();
    // An upgrade may have replaced the file. The link leads to the running program, but gives the process its own name.
    let program = env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let mut arguments = env::args_os();
    let error = Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    Failure::system("restart the node", &error).hint("start the node again; it then rebuilds its state store")
}

async fn serve(node: NodeBuilder, settings: NodeSettings, options: &Run, if_empty: IfEmpty) -> Result<Ended, Failure> {
    let (mut stop_signals, hang_up) = (StopSignals::listen()?, reload_signal()?);
    let mut supervisor_ended = std::pin::pin!(options.supervision.ended());
    let node = tokio::select! {
        node = start(node, settings, if_empty) => node?,
        _ = stop_signals.next() => return Ok(Ended::Stopped),
        () = &mut supervisor_ended => return Ok(Ended::Stopped),
    };
    let mut gateways = match gateways::start(&node.connector()) {
        Ok(gateways) => gateways,
        Err(failure) => {
            node.stop().await;
            return Err(failure);
        }
    };
    let mut stop = async |node: Node| {
        node.stop().await;
        while gateways.join_next().await.is_some() {}
    };
    tokio::spawn(reload(hang_up, node.reloader(), options.config.source()));
    let address = node.address();
    systemd::started(&format!("listening on {address}"));
    // Standard output may be blocked too.
    spawn_blocking(move || announce(address));
    tokio::select! {
        () = node.restart_needed() => {
            warn!("restarting to rebuild a state store");
            let mut stopping = std::pin::pin!(stop(node));
            tokio::select! {
                () = &mut stopping => Ok(Ended::ToRestart),
                _ = stop_signals.next() => stop_unless_hurried(stopping, &mut stop_signals).await,
            }
        }
        () = node.ended() => {
            systemd::stopping();
            stop(node).await;
            Err(Failure::refused("the node stopped unexpectedly; acknowledged writes are in the write-ahead log")
                .hint("the last log lines have the cause; restart the node, and report this as a bug"))
        }
        signal = stop_signals.next() => {
            info!(signal = signal.name(), "stopping");
            systemd::stopping();
            stop_unless_hurried(stop(node), &mut stop_signals).await
        }
        () = supervisor_ended => {
            info!("stopping: standard input was closed");
            systemd::stopping();
            let stopped = timeout(ORPHAN_STOP_MAX, stop(node)).await.map(|()| Ended::Stopped);
            stopped.map_err(|_| Failure::refused(format_args!("the node did not stop within {ORPHAN_STOP_MAX:?}")))
        }
    }
}

async fn start(node: NodeBuilder, settings: NodeSettings, if_empty: IfEmpty) -> Result<Node, Failure> {
    if if_empty == IfEmpty::Bootstrap && polyarch_node::check(&settings).map_err(start_failure)?.identity.is_none() {
        polyarch_node::bootstrap(&settings, systemd::started).await.map_err(start_failure)?;
    }
    if if_empty == IfEmpty::LoadFromSites {
        match polyarch_node::check(&settings).map_err(start_failure)?.identity {
            Some(_) => {
                warn!("this node belongs to a cluster, so --from-sites has an effect only while it is still loading");
            }
            None => {
                _ = polyarch_node::bootstrap_from_sites(&settings, systemd::started).await.map_err(start_failure)?;
            }
        }
    }
    if if_empty == IfEmpty::Join && polyarch_node::check(&settings)?.identity.is_none() {
        tokio::select! {
            // An address that is in use must fail the start before the directory is initialized.
            biased;
            Err(error) = polyarch_node::serve_probes_while_joining(&settings.config) => return Err(error.into()),
            joined = join(&settings.config) => joined?,
        }
    }
    if let Some(warning) = UNOPTIMIZED_WARNING {
        warn!("{warning}");
    }
    // Opening the data reads the log and may take long.
    let started = spawn_blocking(move || node.start_with(&settings)).await;
    Ok(started.map_err(|error| Failure::refused(format_args!("the node failed to start: {error}")))??)
}

/// Separates the errors that only an operator can correct from those that can pass, such as a wrong clock, a full disk or
/// an address that does not exist yet.
pub(super) fn start_failure(error: StartError) -> Failure {
    match error {
        StartError::Credentials(
            CredentialsError::Expired { .. }
            | CredentialsError::NotYetValid { .. }
            | CredentialsError::IntermediateNotValid { .. },
        ) => error.into(),
        StartError::NoPeers => {
            Failure::from(error).hint("a cluster of one node needs `bootstrap.founder`").misconfigured()
        }
        StartError::Credentials(_)
        | StartError::NotANode { .. }
        | StartError::WrongIdentity { .. }
        | StartError::NotVacant { .. }
        | StartError::ServerIdInUse { .. }
        | StartError::IdentityMissing { .. }
        | StartError::RestoreUnfinished { .. }
        | StartError::AdminPassword { .. }
        | StartError::Open(OpenError::State(StateError::OtherBackend { .. })) => Failure::from(error).misconfigured(),
        _ => error.into(),
    }
}

/// Never creates a cluster: a node whose peers are down would otherwise start a second one.
async fn join(config: &NodeConfig) -> Result<(), Failure> {
    info!(peers = ?config.other_peers(), "the data directory is empty; joining the cluster");
    systemd::started("waiting for a peer that has the cluster");
    loop {
        match polyarch_node::join(config).await {
            Ok(NodeIdentity { cluster, cluster_id, server_id, .. }) => {
                info!(%cluster, %cluster_id, server_id, "joined the cluster");
                return Ok(());
            }
            Err(error @ StartError::NoMemberAnswers { .. }) => {
                warn!("cannot join yet, retrying: {error}; {NEW_CLUSTER}");
                sleep(JOIN_RETRY).await;
            }
            Err(error @ StartError::NoPeers) => {
                return Err(Failure::from(error).hint(NEW_CLUSTER));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reloads the configuration on each SIGHUP.
async fn reload(mut hang_up: Signal, reloader: Reloader, config: ConfigSource) {
    while hang_up.recv().await.is_some() {
        info!(signal = "SIGHUP", "reloading");
        let (reloader, config) = (reloader.clone(), config.clone());
        // The node logs the result, and raises an alarm for a failure.
        let _ = spawn_blocking(move || reloader.reload_from(&config)).await;
    }
}

/// Prints the line that scripts wait for. The node keeps running if the line cannot be written.
fn announce(address: SocketAddr) {
    log_queue::flush();
    let mut stdout = io::stdout().lock();
    let announced = writeln!(stdout, "listening on {address}").and_then(|()| stdout.flush());
    // A supervisor reads the line once, and no longer after a restart for a rebuild.
    if let Err(error) = announced
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        warn!(%error, "cannot write the listening address to standard output");
    }
}

async fn stop_unless_hurried(stop: impl Future<Output = ()>, stop_signals: &mut StopSignals) -> Result<Ended, Failure> {
    tokio::select! {
        () = stop => Ok(Ended::Stopped),
        signal = stop_signals.next() => {
            Err(Failure::stopped(signal, format_args!("stopped immediately by a second signal, {}", signal.name())))
        }
    }
}

fn runtime(worker_threads: usize) -> Result<Runtime, Failure> {
    let runtime = Builder::new_multi_thread().worker_threads(worker_threads).enable_all().build();
    runtime.map_err(|error| Failure::system("start threads", &error))
}
