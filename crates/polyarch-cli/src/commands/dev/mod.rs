//! `polyarch dev`: a persistent cluster on this machine, for development.

mod databases;
mod directory;
mod gateways;
mod ready;
mod setup;

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use polyarch_client::{Client, PROFILE_ENV};

use crate::commands::data::schema::{self, ApplyOptions};
use crate::failure::{Failure, Status};
use crate::local_cluster::LocalCluster;
use crate::local_cluster::files::{ClusterFiles, DEV_DIRECTORY, check_json_path};
use crate::local_cluster::ports::ReservedPorts;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{Output, counted, note, shell_word};
use crate::version::UNOPTIMIZED_WARNING;
use databases::Databases;
use directory::{DevDirectory, Manifest, Stage};
use gateways::Urls;
use ready::ReadyObject;

const NODES: RangeInclusive<i64> = 1..=99;
const NODES_DEFAULT: u32 = 3;
const BASE_PORTS: RangeInclusive<i64> = 1..=65_000;
const BASE_PORT_DEFAULT: u16 = 7401;

/// Run a cluster on this machine for development, until Ctrl-C
#[derive(Debug, Args)]
#[command(after_help = "\
Starts one process per node on 127.0.0.1. The first run creates the directory with certificates, node configurations \
and the client profile client.toml. It also creates one keyspace of each kind: lww, mv, doc, set and counter. \
The first three nodes become voters, so that `polyarch keyspace create --certified` works. \
Redis database 15 is certified, for locks and queues.

Each node also serves Redis and HTTP on loopback, where any local process can read and write without credentials. \
To accept JWTs too, set the POLYARCH_HTTP_JWT_ variables, which all nodes inherit.

Later runs continue with the same data, nodes and ports. To start over, delete the directory.

Client commands use ./polyarch-dev/client.toml unless --profile or $POLYARCH_PROFILE names another profile.

With --json, one line when the cluster is ready: {\"directory\", \"profile\", \"base_port\", \"nodes\": [{\"server_id\", \
\"address\", \"pid\", \"log\", \"config\", \"redis_url\", \"http_url\"}]}

To start a cluster from a test, pass --base-port 0, --json and a directory that is missing or empty. The line appears \
when the cluster has its schema, and you can close standard output after it. If the start fails, the command prints \
no line, reports the cause on standard error, and exits with a nonzero status. After the test, send SIGTERM, wait for \
the process, and delete the directory.

To cut a node off, use `polyarch link cut`, `polyarch link heal` and `polyarch diff --wait`. To restart a node, send a \
signal to its `pid`, and run `polyarch start --config CONFIG` with its `config`. You must stop that new process \
yourself. `polyarch dev` exits when the last of its own nodes has stopped.

With --base-port 0, the command picks blocks of 16 free ports between 20480 and 31999, and the start fails if a \
gateway cannot listen. With a fixed port, a new node runs without that gateway instead, and its URL is null.

While the directory exists, your other clusters avoid its ports, unless no others are free. Symbolic links in \
/tmp/polyarch-ports-UID record this reservation. It ends when /tmp is cleared or the directory moves, and it does not \
bind other users or programs.

Examples:
  polyarch dev
  polyarch dev --certify 0
  polyarch dev --schema schema.toml
  polyarch dev --nodes 5 --dir /tmp/five --base-port 7501
  polyarch dev --dir /tmp/test --base-port 0 --json")]
pub(crate) struct Dev {
    /// Number of nodes [default: 3, or as in the first run]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(NODES))]
    nodes: Option<u32>,
    /// Directory for data, certificates, configuration and logs
    #[arg(long, default_value = DEV_DIRECTORY)]
    dir: PathBuf,
    /// UDP port of node 1; the other nodes use the following UDP ports, and the gateways the following TCP ports.
    /// 0 picks free ports in the first run [default: 7401, or as in the first run]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(0..=*BASE_PORTS.end()))]
    base_port: Option<u16>,
    /// Listen on this address in this run, such as 0.0.0.0 in a container. Every host that reaches it can read and write
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,
    /// Certify these Redis databases, such as 0,1 or none. They stay certified [default: 15 in the first run]
    #[arg(long, value_name = "N,...", value_parser = Databases::parse)]
    certify: Option<Databases>,
    /// Apply this schema file at each start, as `polyarch schema apply` does
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Print one JSON line when the cluster is ready, and nothing else on standard output
    #[arg(long)]
    json: bool,
}

impl Dev {
    pub(crate) fn run(&self, program: &str) -> Result<(), Failure> {
        if self.json {
            check_json_path(&self.dir)?;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start a runtime", &error))?;
        let mut result = runtime.block_on(self.run_until_stopped(&shell_word(Path::new(program))));
        // A script takes any line on standard output to mean that the cluster is ready.
        if let Err(Failure::Reported { object, .. }) = &mut result {
            *object = None;
        }
        result
    }

    async fn run_until_stopped(&self, program: &str) -> Result<(), Failure> {
        // SIGHUP keeps its default action, so that `nohup` works. The nodes stop however this process ends.
        let mut stop_signals = StopSignals::listen()?;
        let schema = self.schema.as_deref().map(schema::read).transpose()?;
        let (mut directory, _ports) = self.open_directory()?;
        let files = self.files(directory.manifest());
        let mut cluster = LocalCluster::of(files.clone()).listening_on(self.listen);
        if let Some(ip) = self.listen.filter(|ip| !ip.is_loopback()) {
            note(&format!("the gateways listen on {ip} without TLS; every host that reaches them can read and write"));
        }
        let served = async {
            tokio::select! {
                started = self.start(&mut directory, &files, &mut cluster, schema, program) => started?,
                signal = stop_signals.next() => return Err(interrupted(signal)),
            }
            tokio::select! {
                failure = supervise(&mut cluster, &files, program) => Err(failure),
                _ = stop_signals.next() => Ok(()),
            }
        };
        let served = served.await;
        tokio::select! {
            () = cluster.stop() => served?,
            signal = stop_signals.next() => {
                return Err(Failure::stopped(signal, format_args!("a second signal, {}, killed the nodes", signal.name())));
            }
        }
        self.print_progress(&format!("\nStopped. The data remains in {}.", self.dir.display()))
    }

    fn print_progress(&self, line: &str) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if !self.json {
            output.line(line)?;
        }
        output.flush()
    }

    fn picks_ports(&self) -> bool {
        self.base_port == Some(0)
    }

    fn open_directory(&self) -> Result<(DevDirectory, Option<ReservedPorts>), Failure> {
        let mut initial =
            Manifest::new(self.nodes.unwrap_or(NODES_DEFAULT), self.base_port.unwrap_or(BASE_PORT_DEFAULT));
        let mut reserved = None;
        match Manifest::read(&self.dir)? {
            Some(stored) => initial = stored,
            None if self.picks_ports() => {
                let ports = ReservedPorts::with_gateways(initial.nodes, self.listen)?;
                initial.base_port = ports.base();
                reserved = Some(ports);
            }
            // Before anything is written, so that the next attempt can choose other ports.
            None => setup::check_ports(&self.files(initial), "choose other ports with --base-port")?,
        }
        let directory = DevDirectory::open(&self.dir, initial)?;
        if let Some(ports) = &mut reserved {
            ports.lease_to(&self.dir);
        }
        let Manifest { nodes, base_port, .. } = directory.manifest();
        self.check_unchanged("--nodes", self.nodes, nodes)?;
        if !self.picks_ports() {
            self.check_unchanged("--base-port", self.base_port.map(u32::from), base_port.into())?;
        }
        Ok((directory, reserved))
    }

    fn check_unchanged(&self, option: &str, requested: Option<u32>, stored: u32) -> Result<(), Failure> {
        match requested {
            Some(requested) if requested != stored => Err(Failure::usage(format_args!(
                "the cluster in {} was created with {option} {stored} and cannot be changed to {requested}",
                self.dir.display()
            ))
            .hint(format_args!("omit {option} to continue with that cluster, or create another one with --dir"))),
            _ => Ok(()),
        }
    }

    fn files(&self, manifest: Manifest) -> ClusterFiles {
        ClusterFiles::new(&self.dir, manifest.nodes, manifest.base_port)
    }

    async fn start(
        &self,
        directory: &mut DevDirectory,
        files: &ClusterFiles,
        cluster: &mut LocalCluster,
        schema: Option<polyarch_schema::Schema>,
        program: &str,
    ) -> Result<(), Failure> {
        let verb = if directory.manifest().stage == Stage::Ready { "Restarting the" } else { "Creating a" };
        let nodes = counted(files.nodes.into(), "node");
        self.print_progress(&format!("{verb} cluster of {nodes} in {}", self.dir.display()))?;
        let client = setup::start(directory, files, cluster, self.certify.as_ref(), self.picks_ports()).await?;
        if let Some(schema) = schema {
            let session = client.session();
            match schema::apply(&schema, &session, ApplyOptions::default().quiet(self.json)).await {
                // The documents that prevent a step can only be corrected in a running cluster.
                Err(failure @ Failure::Reported { status: Status::Incomplete, .. }) => _ = failure.report(),
                applied => applied?,
            }
            session.synchronize().await?;
        }
        if !self.json {
            return self.print_summary(files, cluster, &client, program).await;
        }
        let mut output = Output::stdout();
        output.json(&ReadyObject::new(files, cluster.nodes(), &Urls::of(files, self.listen)?))?;
        output.flush()
    }

    async fn print_summary(
        &self,
        files: &ClusterFiles,
        cluster: &LocalCluster,
        client: &Client,
        program: &str,
    ) -> Result<(), Failure> {
        let mut output = Output::stdout();
        for node in cluster.nodes() {
            let (server_id, pid) = (node.server_id, node.pid().unwrap_or_default());
            let log = files.log(server_id);
            output.line(format_args!("  node {server_id}  {}  pid {pid}  log {}", node.address, log.display()))?;
        }
        let mut keyspaces: Vec<String> = client.keyspaces().await?.into_iter().map(|keyspace| keyspace.name).collect();
        keyspaces.sort_unstable();
        output.line(format_args!("  keyspaces  {}", keyspaces.join(", ")))?;
        let urls = Urls::of(files, self.listen)?;
        urls.summary().try_for_each(|line| output.line(line))?;
        let certified = Databases::certified(client).await?;
        urls.of_certified(&certified).try_for_each(|line| output.line(line))?;
        if let Some(warning) = UNOPTIMIZED_WARNING {
            output.line(format_args!("\nWarning: {warning}."))?;
        }
        output.line(self.next_steps(&cluster.profile_path(), program, &urls.examples(program)))?;
        output.flush()
    }

    fn next_steps(&self, profile: &Path, program: &str, gateway_examples: &str) -> String {
        let profile = std::path::absolute(profile).unwrap_or_else(|_| profile.to_owned());
        let export = format!("export {PROFILE_ENV}={}", shell_word(&profile));
        let is_found = self.dir == Path::new(DEV_DIRECTORY) && std::env::var_os(PROFILE_ENV).is_none();
        let (before, after) = match is_found {
            true => (String::new(), format!("In any other directory, first run:\n\n  {export}\n\n")),
            false => (format!("  {export}\n"), String::new()),
        };
        format!(
            "
Try it in another terminal, in this directory:

{before}  {program} put lww hello world
  {program} get lww hello
  {program} status --all
{gateway_examples}
{after}The cluster is ready. Press Ctrl-C to stop it."
        )
    }
}

fn interrupted(signal: StopSignal) -> Failure {
    Failure::stopped(signal, format_args!("interrupted by {} before the cluster was ready", signal.name()))
        .hint("run the same command again to continue")
}

/// Reports each node that exits, and returns when none is left. The others keep running, so that failover can be tried.
async fn supervise(cluster: &mut LocalCluster, files: &ClusterFiles, program: &str) -> Failure {
    let nodes = cluster.nodes_mut().iter_mut();
    let mut running: FuturesUnordered<_> = nodes.map(async |node| (node.server_id, node.exited().await)).collect();
    while let Some((server_id, status)) = running.next().await {
        match status {
            Ok(status) => note(&format!(
                "node {server_id} has stopped ({status}); its log is {}. To restart it: {program} start --config {}",
                files.log(server_id).display(),
                shell_word(&files.config(server_id))
            )),
            Err(failure) => return failure,
        }
    }
    Failure::refused("all nodes have stopped")
}
