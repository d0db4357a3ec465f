//! `polyarch init`, `join` and `serve`: initialize a data directory and run a node.

use std::future::Future;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use polyarch_node::{Node, NodeBuilder, NodeConfig, NodeIdentity, NodeSettings, Reloader, StartError};
use polyarch_transport::nobody_listens;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::commands::gateways;
use crate::failure::Failure;
use crate::json::IdentityObject;
use crate::log_queue;
use crate::logging::{self, LogFormat};
use crate::signals::{StopSignals, reload_signal, stdin_closed};
use crate::terminal::{Output, note};

/// How long `init` waits for the peers' hosts to report closed ports.
const PORT_CLOSED_MAX: Duration = Duration::from_secs(1);

/// How long a node whose supervisor has ended may take to stop gracefully.
const ORPHAN_STOP_MAX: Duration = Duration::from_secs(10);

/// The pause between two attempts of `serve --join`.
const JOIN_RETRY: Duration = Duration::from_secs(1);

/// The options of `init` and `join`.
#[derive(Debug, Args)]
pub(crate) struct Initialize {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    supervision: Supervision,
}

/// The options of `serve`.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// The node's configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// If the data directory is empty, first join the cluster of `peers`, waiting until a member responds
    #[arg(long)]
    join: bool,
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
        let config = NodeConfig::load(&self.config)?;
        let identity = runtime(1)?.block_on(async {
            tokio::select! {
                identity = initialize(&config) => identity.map_err(Into::into),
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

impl Serve {
    pub(crate) fn run(&self, node: NodeBuilder) -> Result<(), Failure> {
        logging::start(self.log_format, self.log_level.as_deref())?;
        let node = node.dropped_log_lines(log_queue::dropped_lines);
        let settings = NodeSettings::load(&self.config)?;
        let runtime = runtime(settings.config.runtime.worker_threads)?;
        let ended = runtime.block_on(serve(node, settings, self));
        // An interrupted start continues on its thread until the process exits. The write-ahead log tolerates that.
        runtime.shutdown_background();
        ended
    }
}

async fn serve(node: NodeBuilder, settings: NodeSettings, options: &Serve) -> Result<(), Failure> {
    let (mut stop_signals, hang_up) = (StopSignals::listen()?, reload_signal()?);
    let mut supervisor_ended = std::pin::pin!(options.supervision.ended());
    let node = tokio::select! {
        node = start(node, settings, options.join) => node?,
        _ = stop_signals.next() => return Ok(()),
        () = &mut supervisor_ended => return Ok(()),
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
    tokio::spawn(reload(hang_up, node.reloader(), options.config.clone()));
    let address = node.address();
    // Standard output may be blocked too.
    spawn_blocking(move || announce(address));
    tokio::select! {
        () = node.ended() => {
            stop(node).await;
            Err(Failure::refused("the node stopped unexpectedly; acknowledged writes are in the write-ahead log")
                .hint("the last log lines have the cause; restart the node, and report this as a bug"))
        }
        signal = stop_signals.next() => {
            info!(signal = signal.name(), "stopping");
            stop_unless_hurried(stop(node), &mut stop_signals).await
        }
        () = supervisor_ended => {
            info!("stopping: standard input was closed");
            let stopped = timeout(ORPHAN_STOP_MAX, stop(node)).await;
            stopped.map_err(|_| Failure::refused(format_args!("the node did not stop within {ORPHAN_STOP_MAX:?}")))
        }
    }
}

async fn start(node: NodeBuilder, settings: NodeSettings, may_join: bool) -> Result<Node, Failure> {
    if may_join && polyarch_node::check(&settings)?.identity.is_none() {
        tokio::select! {
            // An address that is in use must fail the start before the directory is initialized.
            biased;
            Err(error) = polyarch_node::serve_probes_while_joining(&settings.config) => return Err(error.into()),
            joined = join(&settings.config) => joined?,
        }
    }
    // Opening the data reads the log and may take long.
    let started = spawn_blocking(move || node.start_with(&settings)).await;
    Ok(started.map_err(|error| Failure::refused(format_args!("the node failed to start: {error}")))??)
}

/// Never creates a cluster: a node whose peers are down would otherwise start a second one.
async fn join(config: &NodeConfig) -> Result<(), Failure> {
    info!(peers = ?config.other_peers(), "the data directory is empty; joining the cluster");
    loop {
        match polyarch_node::join(config).await {
            Ok(NodeIdentity { cluster, cluster_id, server_id, .. }) => {
                info!(%cluster, %cluster_id, server_id, "joined the cluster");
                return Ok(());
            }
            Err(error @ StartError::NoMemberAnswers { .. }) => {
                warn!("cannot join yet, retrying: {error}; the first node of a new cluster needs `polyarch init`");
                sleep(JOIN_RETRY).await;
            }
            Err(error @ StartError::NoPeers) => {
                return Err(Failure::from(error).hint("the first node of a new cluster needs `polyarch init`"));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reloads the configuration file on each SIGHUP.
async fn reload(mut hang_up: Signal, reloader: Reloader, config: PathBuf) {
    while hang_up.recv().await.is_some() {
        info!(signal = "SIGHUP", "reloading");
        let (reloader, config) = (reloader.clone(), config.clone());
        // The node logs the result, and raises an alarm for a failure.
        let _ = spawn_blocking(move || reloader.reload(&config)).await;
    }
}

/// Prints the line that scripts wait for. The node keeps running if the line cannot be written.
fn announce(address: SocketAddr) {
    log_queue::flush();
    let mut stdout = io::stdout().lock();
    let announced = writeln!(stdout, "listening on {address}").and_then(|()| stdout.flush());
    if let Err(error) = announced {
        warn!(%error, "cannot write the listening address to standard output");
    }
}

async fn stop_unless_hurried(stop: impl Future<Output = ()>, stop_signals: &mut StopSignals) -> Result<(), Failure> {
    tokio::select! {
        () = stop => Ok(()),
        signal = stop_signals.next() => {
            Err(Failure::stopped(signal, format_args!("stopped immediately by a second signal, {}", signal.name())))
        }
    }
}

fn runtime(worker_threads: usize) -> Result<Runtime, Failure> {
    let runtime = Builder::new_multi_thread().worker_threads(worker_threads).enable_all().build();
    runtime.map_err(|error| Failure::system("start threads", &error))
}
