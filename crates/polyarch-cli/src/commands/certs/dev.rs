//! `polyarch certs dev`: write the files of a local cluster without starting it.

use std::fmt::Write as _;
use std::path::Path;

use clap::Args;
use polyarch_transport::ClusterName;

use super::Making;
use crate::failure::Failure;
use crate::local_cluster::files::{CLUSTER_NAME, ClusterFiles, check_json_path, profile_path};
use crate::local_cluster::ports::ReservedPorts;
use crate::terminal::{Output, counted, shell_word};

/// Write the certificates and configuration of a local cluster, and print the commands that start it
#[derive(Debug, Args)]
#[command(after_help = "\
Writes these files into one directory: a CA, certificates for the nodes and for the clients `admin` and `app`, a \
configuration node-<ID>.toml for each node, and the profiles client.toml (admin) and client-app.toml. The nodes listen \
on 127.0.0.1 and store their data under data/ in the same directory.

`polyarch dev` writes the same files and also runs the nodes.

With --json: {\"directory\", \"profile\", \"base_port\"}

Example:
  polyarch certs dev --dir /tmp/cluster")]
pub(crate) struct Dev {
    /// Cluster name
    #[arg(long, value_name = "NAME", default_value = CLUSTER_NAME)]
    cluster: ClusterName,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=256))]
    nodes: u32,
    /// UDP port of node 1; the other nodes use the following ports. 0 picks free ports, as in `polyarch dev`
    #[arg(long, value_name = "PORT", default_value_t = 7401, value_parser = clap::value_parser!(u16).range(0..=65_000))]
    base_port: u16,
    /// Write the files and print nothing
    #[arg(long)]
    quiet: bool,
    /// Print one JSON line instead of the commands
    #[arg(long, conflicts_with = "quiet")]
    json: bool,
    #[command(flatten)]
    making: Making,
}

impl Dev {
    pub(super) fn run(&self, program: &str) -> Result<(), Failure> {
        if self.json {
            check_json_path(&self.making.dir)?;
        }
        let mut files = self.files();
        let reserved = (self.base_port == 0).then(|| ReservedPorts::with_gateways(self.nodes, None)).transpose()?;
        files.base_port = reserved.as_ref().map_or(self.base_port, ReservedPorts::base);
        files.write(&self.making.options())?;
        if let Some(mut ports) = reserved {
            ports.lease_to(&files.directory);
        }
        let mut output = Output::stdout();
        if self.json {
            output.json(&files.object())?;
        } else if !self.quiet {
            output.bytes(self.commands(program).as_bytes())?;
        }
        output.flush()
    }

    fn files(&self) -> ClusterFiles {
        let Self { nodes, base_port, .. } = *self;
        ClusterFiles { directory: self.making.dir.clone(), cluster: self.cluster.clone(), nodes, base_port }
    }

    /// A shell script that starts the cluster.
    fn commands(&self, program: &str) -> String {
        let (program, files) = (shell_word(Path::new(program)), self.files());
        let nodes = counted(self.nodes.into(), "node");
        let mut text = format!("# Wrote a cluster of {nodes} to {}\n", files.directory.display());
        for id in 1..=self.nodes {
            let (config, log) = (shell_word(&files.config(id)), shell_word(&files.log(id)));
            // Writing to a String does not fail.
            let _ = writeln!(text, "{program} start --config {config} 2>>{log} &");
        }
        let _ = writeln!(text, "export POLYARCH_PROFILE={}", shell_word(&profile_path(&files.directory)));
        let _ = writeln!(text, "{program} keyspace create notes --kind mv");
        let _ = writeln!(text, "{program} put notes hello world");
        let _ = writeln!(text, "{program} status --all");
        text
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;
    use polyarch_client::Profile;
    use polyarch_node::{NodeConfig, NodeSettings};
    use polyarch_transport::Credentials;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        dev: Dev,
    }

    fn dev(directory: &Path, more: &[&str]) -> Dev {
        let directory = directory.to_str().unwrap();
        Line::parse_from([&["dev", "--dir", directory], more].concat()).dev
    }

    #[test]
    fn all_files_are_usable_without_changes() {
        let directory = tempfile::tempdir().unwrap();
        dev(directory.path(), &["--cluster", "try", "--nodes", "3", "--base-port", "9001"]).run("polyarch").unwrap();
        for server_id in 1..=3_u16 {
            let settings = NodeSettings::load(&directory.path().join(format!("node-{server_id}.toml"))).unwrap();
            assert_eq!(settings.bootstrap.founder, Some(1));
            let config = settings.config;
            let credentials = Credentials::load(&config.ca, &config.cert, &config.key).unwrap();
            assert_eq!(credentials.identity().to_string(), format!("polyarch://try/node/{server_id}"));
            assert_eq!(config.listen.port(), 9000 + server_id);
            assert_eq!(config.data_dir, directory.path().join(format!("data/node-{server_id}")));
            assert_eq!(config.roles.write, ["app"]);
            let others = (1..=3).filter(|other| *other != server_id).map(|other| format!("127.0.0.1:{}", 9000 + other));
            assert_eq!(config.peers, others.collect::<Vec<_>>());
        }
        for (file, name) in [("client.toml", "admin"), ("client-app.toml", "app")] {
            let profile = Profile::load(directory.path().join(file)).unwrap();
            let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap();
            assert_eq!(credentials.identity().to_string(), format!("polyarch://try/client/{name}"));
            assert_eq!(profile.nodes.len(), 3);
        }
    }

    #[test]
    fn nothing_is_replaced_unless_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("node-2.toml"), "precious").unwrap();
        dev(directory.path(), &[]).run("polyarch").unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing else is written either");
        dev(directory.path(), &["--overwrite"]).run("polyarch").unwrap();
        NodeConfig::load(&directory.path().join("node-2.toml")).unwrap();
    }

    #[test]
    fn the_commands_name_the_program_and_the_files() {
        let commands = dev(Path::new("my certs"), &["--nodes", "2"]).commands("target/debug/polyarch");
        assert!(commands.contains("target/debug/polyarch start --config 'my certs/node-1.toml' 2>>"), "{commands}");
        assert!(commands.contains("target/debug/polyarch start --config 'my certs/node-2.toml' 2>>"), "{commands}");
        assert!(commands.contains("export POLYARCH_PROFILE='my certs/client.toml'\n"), "{commands}");
    }
}
