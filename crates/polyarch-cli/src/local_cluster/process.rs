//! The node processes of a local cluster. They run this executable.
//!
//! A supervised process has a pipe from this process as its standard input, and stops when the pipe is closed. The
//! system closes the pipe however this process ends, so no node outlives a SIGKILL.

use std::fs::{File, TryLockError};
use std::io::{Seek, SeekFrom};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use polyarch_client::NodeAddress;
use polyarch_node::{Gateway, NodeSettings};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;

use super::files::ClusterFiles;
use crate::failure::Failure;
use crate::terminal::read_bounded;
use crate::waiting::wait_until;

/// How long a node may take to start.
const START_MAX: Duration = Duration::from_secs(60);

/// How long a node may take to stop.
const STOP_MAX: Duration = Duration::from_secs(15);

/// How much of its log is quoted when a node fails to start.
const TAIL_LINES: usize = 3;
const TAIL_BYTES: usize = 4 << 10;

/// The start of the only `POLYARCH_` variables that nodes inherit.
const JWT_VARIABLES: &str = "POLYARCH_HTTP_JWT_";

/// Whether node processes end with this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// They always do.
    Supervised,
    /// They are killed when they are dropped, unless [`LocalNode::leave_running`] is called.
    Detachable,
}

/// What a node does if its data directory is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfEmpty {
    /// It creates the cluster without waiting for its peers, which start later.
    Create,
    /// It joins the running nodes.
    Join,
}

/// One node process. It is killed when it is dropped.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) server_id: u32,
    pub(crate) address: NodeAddress,
    child: Child,
    /// Kept outside of `child`, which closes its standard input when it is waited for.
    supervision: Option<ChildStdin>,
}

impl LocalNode {
    /// Starts a node and waits until it listens. `listen` replaces the configured IP addresses for this process.
    pub(crate) async fn start(
        files: &ClusterFiles,
        server_id: u32,
        if_empty: IfEmpty,
        lifetime: Lifetime,
        listen: Option<IpAddr>,
    ) -> Result<Self, Failure> {
        let mut command = command(&files.config(server_id), lifetime)?;
        if if_empty == IfEmpty::Create {
            // The files of an older release name no founder.
            command.env("POLYARCH_BOOTSTRAP_FOUNDER", server_id.to_string());
            command.env("POLYARCH_PEERS", "");
        }
        if let Some(ip) = listen {
            command.envs(listen_variables(&NodeSettings::load(&files.config(server_id))?, ip));
        }
        let log = files.log(server_id);
        command.stdout(Stdio::piped()).stderr(lock_log(files, server_id).await?);
        let mut child = command.spawn().map_err(|error| Failure::system("start a node", &error))?;
        let supervision = child.stdin.take();
        let mut stdout = BufReader::new(child.stdout.take().expect("standard output is piped"));
        let problem = match timeout(START_MAX, stdout.read_line(&mut String::new())).await {
            Ok(Ok(1..)) => return Ok(Self { server_id, address: files.address(server_id).into(), child, supervision }),
            Ok(_) => "failed to start".to_owned(),
            Err(_) => format!("did not start within {START_MAX:?}"),
        };
        // The log is quoted because a temporary directory is gone by the time that the message is read.
        let tail = tail(&log).unwrap_or_default();
        Err(Failure::refused(format_args!("node {server_id} {problem}; {} ends with: {tail}", log.display())))
    }

    /// The process id, until the process has been waited for.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Begins to stop the process: gracefully if it is supervised.
    pub(crate) fn request_stop(&mut self) {
        if self.supervision.take().is_none() {
            // An error means that the process has already ended.
            let _ = self.child.start_kill();
        }
    }

    /// Waits for a requested stop, and kills a process that takes too long.
    pub(crate) async fn stopped(&mut self) {
        if timeout(STOP_MAX, self.child.wait()).await.is_err() {
            self.kill().await;
        }
    }

    pub(crate) async fn kill(&mut self) {
        // An error means that the process has already ended.
        let _ = self.child.kill().await;
    }

    /// Waits until the process exits. Cancel safe.
    pub(crate) async fn exited(&mut self) -> Result<ExitStatus, Failure> {
        self.child.wait().await.map_err(|error| Failure::system("wait for a node", &error))
    }

    /// Lets a [`Lifetime::Detachable`] process outlive this one.
    pub(crate) fn leave_running(self) {
        std::mem::forget(self.child);
    }
}

/// Opens a node's log file and locks it. The node inherits the lock with the file, so this waits for an earlier process
/// of the node that is still stopping.
pub(crate) async fn lock_log(files: &ClusterFiles, server_id: u32) -> Result<File, Failure> {
    let path = files.log(server_id);
    let log = File::options().create(true).append(true).open(&path).map_err(|error| Failure::file(&path, &error))?;
    match wait_until(STOP_MAX, async || Ok(!matches!(log.try_lock(), Err(TryLockError::WouldBlock)))).await? {
        true => Ok(log),
        false => Err(Failure::usage(format_args!("node {server_id} is still running from an earlier start"))
            .hint(format_args!("stop the process that writes to {}", path.display()))),
    }
}

fn command(config: &Path, lifetime: Lifetime) -> Result<Command, Failure> {
    let executable = std::env::current_exe().map_err(|error| Failure::system("find this executable", &error))?;
    let mut command = Command::new(executable);
    command.args(["start", "--config"]).arg(config).kill_on_drop(true);
    // Other settings could give all nodes the same directory or port, and `start` rejects an unknown variable.
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if upper.starts_with("POLYARCH_") && !upper.starts_with(JWT_VARIABLES) {
            command.env_remove(name);
        }
    }
    // Ctrl-C signals the whole foreground process group, but only this process should handle it.
    command.process_group(0);
    match lifetime {
        Lifetime::Supervised => command.arg("--supervised").stdin(Stdio::piped()),
        Lifetime::Detachable => command.stdin(Stdio::null()),
    };
    Ok(command)
}

/// The settings that move a node's gateways to another address. The UDP port moves only to a wildcard address, because the
/// members and the profile use loopback.
fn listen_variables(settings: &NodeSettings, ip: IpAddr) -> Vec<(String, String)> {
    let moved = |address: SocketAddr| SocketAddr::new(ip, address.port()).to_string();
    let mut variables = Vec::new();
    for gateway in Gateway::ALL {
        let config = gateway.config(settings);
        let Some(address) = config.listen else { continue };
        let table = gateway.as_str().to_uppercase();
        variables.push((format!("POLYARCH_{table}_LISTEN"), moved(address)));
        variables.push((format!("POLYARCH_{table}_PLAINTEXT"), (!config.tls).to_string()));
    }
    if ip.is_unspecified() {
        variables.push(("POLYARCH_LISTEN".to_owned(), moved(settings.config.listen)));
        variables.push(("POLYARCH_ADVERTISE".to_owned(), settings.config.advertised().join(",")));
    }
    variables
}

/// The last lines of a log, joined into one.
fn tail(log: &Path) -> Option<String> {
    let mut file = File::open(log).ok()?;
    let start = file.metadata().ok()?.len().saturating_sub(TAIL_BYTES as u64);
    file.seek(SeekFrom::Start(start)).ok()?;
    // A node that is still running may have appended more.
    let bytes = read_bounded(file, 2 * TAIL_BYTES).ok()??;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    Some(lines[lines.len().saturating_sub(TAIL_LINES)..].join(" / "))
}
