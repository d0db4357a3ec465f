//! The data directory of a node that has not started yet.
//!
//! `start` would initialize it too, but a founder waits for all its peers. Tests start their nodes one at a time, and
//! some act between a node's join and its first link. `tests/it/start` covers the initialization by `start`.

use std::path::Path;

use polyarch_node::NodeSettings;

use super::{BINARY, ClusterNode, command_of, finish};

impl ClusterNode {
    /// Creates the data directory. Node 1 initializes the cluster, and the others join it.
    pub(crate) fn found(&self) {
        if self.server_id == 1 {
            self.initialize(Step::Init);
        } else {
            self.join();
        }
    }

    /// Creates the data directory as that of a new member. One of the node's peers must be running.
    pub(crate) fn join(&self) {
        self.initialize(Step::Join);
    }

    fn initialize(&self, step: Step) {
        if is_older_release(&self.binary) {
            let mut command = self.command();
            command.args([step.command(), "--config"]).arg(self.config());
            finish(command, b"").ok();
            return;
        }
        let config = NodeSettings::load(&self.config()).expect("the configuration is valid").config;
        // Concurrent tests each open a state store in this process.
        polyarch_store::host::raise_descriptor_limit();
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime can be made");
            match step {
                Step::Init => runtime.block_on(polyarch_node::init(&config)).map(drop),
                Step::Join => runtime.block_on(polyarch_node::join(&config)).map(drop),
            }
        };
        // The calling thread may have a runtime already.
        let result = std::thread::scope(|scope| scope.spawn(run).join()).expect("the initialization does not panic");
        if let Err(error) = result {
            panic!("node {} cannot be initialized: {error}", self.server_id);
        }
    }
}

#[derive(Clone, Copy)]
enum Step {
    Init,
    Join,
}

impl Step {
    /// The command of releases up to 0.9.0.
    fn command(self) -> &'static str {
        match self {
            Self::Init => "init",
            Self::Join => "join",
        }
    }
}

/// Such a binary cannot open a directory that this library has written.
fn is_older_release(binary: &Path) -> bool {
    if binary == Path::new(BINARY) {
        return false;
    }
    let mut command = command_of(binary);
    command.arg("--version");
    finish(command, b"").ok().text().split_whitespace().nth(1) != Some(env!("CARGO_PKG_VERSION"))
}
