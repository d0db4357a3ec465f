//! `polyarch start`: initialize a data directory if it is empty, and run a node.

use std::env;
use std::future::Future;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use polyarch_node::{ConfigSource, Node, NodeBuilder, NodeSettings, Reloader, StartError};
use polyarch_store::OpenError;
use polyarch_store::state::StateError;
use polyarch_transport::CredentialsError;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::commands::gateways;
use crate::failure::Failure;
use crate::logging::{self, LogFormat};
use crate::node_config::ConfigArguments;
use crate::signals::{StopSignals, reload_signal, stdin_closed};
use crate::version::UNOPTIMIZED_WARNING;
use crate::{log_queue, systemd};

/// How long a node whose supervisor has ended may take to stop gracefully.
const ORPHAN_STOP_MAX: Duration = Duration::from_secs(10);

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
    config: ConfigArguments,
    /// Format of the log on standard error
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Log level: error, warn, info, debug or trace, or directives as in RUST_LOG [default: $RUST_LOG, else info]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Start {
    pub(crate) fn run(mut self, node: NodeBuilder) -> Result<(), Failure> {
        logging::start(self.log_format, self.log_level.as_deref()).map_err(Failure::misconfigured)?;
        if let Some(invitation) = &self.invitation {
            self.config.file = Some(runtime(1)?.block_on(super::site::prepare(invitation, &self.dir))?);
        }
        let settings =
            self.config.load_strictly().map_err(|failure| with_file_hint(failure, &self.config).misconfigured())?;
        let node = if self.from_sites { node.load_from_sites() } else { node };
        let node = node.dropped_log_lines(log_queue::dropped_lines);
        let runtime = runtime(settings.config.runtime.worker_threads)?;
        let ended = runtime.block_on(serve(node, settings, &self));
        // An interrupted start continues on its thread until the process exits. The write-ahead log tolerates that.
        runtime.shutdown_background();
        match ended? {
            Ended::Stopped => Ok(()),
            Ended::ToRestart => Err(restart()),
        }
    }

    /// Completes when the command that runs a local cluster has ended or requests a stop; never without such a command.
    async fn supervisor_ended(&self) {
        if self.supervised { stdin_closed().await } else { std::future::pending().await }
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

async fn serve(node: NodeBuilder, settings: NodeSettings, options: &Start) -> Result<Ended, Failure> {
    let (mut stop_signals, hang_up) = (StopSignals::listen()?, reload_signal()?);
    let mut supervisor_ended = std::pin::pin!(options.supervisor_ended());
    let node = tokio::select! {
        node = start(node, settings, options.from_sites) => node?,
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

async fn start(node: NodeBuilder, settings: NodeSettings, from_sites: bool) -> Result<Node, Failure> {
    let is_empty = polyarch_node::check(&settings).map_err(start_failure)?.identity.is_none();
    if is_empty && from_sites {
        polyarch_node::bootstrap_from_sites(&settings, systemd::started).await.map_err(start_failure)?;
    } else if is_empty {
        polyarch_node::bootstrap(&settings, systemd::started).await.map_err(start_failure)?;
    } else if from_sites {
        warn!("this node belongs to a cluster, so --from-sites has an effect only while it is still loading");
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
