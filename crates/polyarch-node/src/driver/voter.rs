//! The driver's end of the node's Raft voter, which starts when the cluster has a group.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use polyarch_certify::{Host, VoterConfig};
use polyarch_crdt::Dot;
use polyarch_protocol::Input;
use polyarch_protocol::voter::{FromVoter, ToVoter};
use polyarch_store::files::Directory;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::channels::ToDriverSender;
use crate::config::settings::{NodeSettings, RestartCheck};
use crate::random_u64;

/// The directory of the Raft log, in the data directory.
const RAFT_DIRECTORY: &str = "raft";
/// How long a stopping node waits for its voter. A runtime that nothing drives would never end it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Voter {
    config: VoterConfig,
    host: NodeHost,
    runtime: Handle,
    /// The voter's inbox, and a channel that closes when the voter has ended.
    running: Option<(UnboundedSender<ToVoter>, mpsc::Receiver<()>)>,
}

impl Voter {
    pub(super) fn new(settings: &NodeSettings, server_id: u32, driver: ToDriverSender) -> Self {
        let mut config = VoterConfig::new(server_id, random_u64());
        config.heartbeat = Duration::from_millis(settings.cluster.voter_heartbeat_ms);
        config.trusts_disk = settings.cluster.restart_check == RestartCheck::TrustDisk;
        let host = NodeHost { directory: settings.config.data_dir.join(RAFT_DIRECTORY), driver };
        Self { config, host, runtime: Handle::current(), running: None }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn send(&mut self, message: ToVoter) {
        let (inbox, _) = self.running.get_or_insert_with(|| {
            let ((sender, inbox), (alive, ended)) = (unbounded_channel(), mpsc::channel());
            let voter = polyarch_certify::run(self.host.clone(), self.config.clone(), inbox);
            self.runtime.spawn(async move {
                voter.await;
                drop(alive);
            });
            (sender, ended)
        });
        // The runtime may have stopped.
        let _ = inbox.send(message);
    }

    /// Ends the voter, which must not write once the data directory is unlocked.
    pub(super) fn stop(&mut self) {
        if let Some((inbox, ended)) = self.running.take() {
            drop(inbox);
            let _ = ended.recv_timeout(STOP_TIMEOUT);
        }
    }
}

#[derive(Clone)]
struct NodeHost {
    directory: PathBuf,
    driver: ToDriverSender,
}

impl Host for NodeHost {
    type Files = Directory;

    fn open_files(&self, create: bool) -> io::Result<Option<Directory>> {
        match if create { Directory::open(&self.directory) } else { Directory::existing(&self.directory) } {
            Err(error) if error.kind() == ErrorKind::NotFound && !create => Ok(None),
            opened => opened.map(Some),
        }
    }

    async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        tokio::task::spawn_blocking(work).await.ok()
    }

    fn send(&self, group: Dot, message: FromVoter) {
        // The driver may have stopped.
        let _ = self.driver.send(Input::Voter(group, message).into());
    }
}
