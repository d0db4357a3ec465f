//! The command line and the dispatch to commands.

use std::ffi::OsString;

use clap::{CommandFactory, Parser, Subcommand};
use polyarch_node::NodeBuilder;

use crate::bench::Bench;
use crate::commands::certs::Certs;
use crate::commands::cluster::alarms::Alarms;
use crate::commands::cluster::audit::Audit;
use crate::commands::cluster::certify::Certify;
use crate::commands::cluster::confirm::Confirm;
use crate::commands::cluster::diff::Diff;
use crate::commands::cluster::events::Events;
use crate::commands::cluster::link::Link;
use crate::commands::cluster::machines::ClusterCommand;
use crate::commands::cluster::members::NodeCommand;
use crate::commands::cluster::placement::Placement;
use crate::commands::cluster::quarantine::Quarantine;
use crate::commands::cluster::quiesce::Quiesce;
use crate::commands::cluster::status::Status;
use crate::commands::cluster::topology::TopologyCommand;
use crate::commands::cluster::upgrade::Upgrade;
use crate::commands::config::Config;
use crate::commands::conflicts::Conflicts;
use crate::commands::conflicts::doctor::Doctor;
use crate::commands::conflicts::review::Review;
use crate::commands::data::batch::BatchCommand;
use crate::commands::data::delete::Delete;
use crate::commands::data::document::{Elements, Explain, Increment, Patch};
use crate::commands::data::expiry::{Expire, Persist, Ttl};
use crate::commands::data::find::FindCommand;
use crate::commands::data::find::report::ReportCommand;
use crate::commands::data::guard::GuardCommand;
use crate::commands::data::history::History;
use crate::commands::data::ids::{IdCommand, Insert};
use crate::commands::data::index::Index;
use crate::commands::data::keyspace::Keyspace;
use crate::commands::data::merge::Merge;
#[cfg(feature = "mirror")]
use crate::commands::data::mirror::MirrorCommand;
use crate::commands::data::ranges::Ranges;
use crate::commands::data::record::{Get, Put};
use crate::commands::data::scan::ScanCommand;
use crate::commands::data::schema::SchemaCommand;
use crate::commands::data::transfer::{Export, Import};
use crate::commands::data::update::UpdateCommand;
use crate::commands::data::watch::WatchCommand;
use crate::commands::dev::Dev;
use crate::commands::maintenance::backup::Backup;
use crate::commands::maintenance::fork::Fork;
use crate::commands::maintenance::log::Log;
use crate::commands::maintenance::repair::Repair;
use crate::commands::maintenance::restore::Restore;
use crate::commands::maintenance::storage::Storage;
use crate::commands::maintenance::undo::Undo;
use crate::commands::maintenance::verify::Verify;
use crate::commands::probe::Probe;
use crate::commands::serve::Start;
use crate::commands::shell::{Completions, Man};
use crate::commands::site::Site;
use crate::commands::user::User;
use crate::connection::ConnectionArguments;
use crate::demo::Demo;
use crate::failure::Failure;
use crate::placements::each::{Each, Input, Layout};
use crate::version::VERSION;
use crate::{help, logging};

/// A multi-master key-value store: every node accepts writes, and concurrent writes are kept
#[derive(Debug, Parser)]
#[command(name = "polyarch", version = VERSION, max_term_width = help::COLUMNS_MAX)]
#[command(after_help = "\
Getting started:
  polyarch dev                    start a cluster on this machine
  polyarch put lww hello world    write to it, in a second terminal
  polyarch cluster new kv 10.0.0.1 10.0.0.2 10.0.0.3
                                  write the files for three machines

Exit status:
  0    success, or the reader closed the output early, as `head` does
  1    key or conflict not found, difference found, or alarm active
  2    invalid arguments, input, configuration or certificates, or a local error
  3    a node rejected the request or cannot run, a condition does not hold, or `verify` failed
  4    unreachable, timed out, or outcome of a write unknown
  5    the write or change stands, but not enough members acknowledged it in time
  6    keys or placements were left out, or a backup may be missing writes
  78   invalid configuration for `start`, so a restart cannot help
  129  interrupted by SIGHUP
  130  interrupted by Ctrl-C
  143  interrupted by SIGTERM")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Dev(Dev),
    Demo(Demo),
    /// Create, inspect and revoke certificates
    #[command(subcommand)]
    Certs(Certs),
    User(User),
    /// Write and check a node's configuration file
    #[command(
        subcommand,
        after_help = "\
A configuration file or a profile can be UTF-8 or UTF-16. An unknown setting is an error. No setting holds a secret: \
keys and the first password are files, whose contents are never logged.

Every setting has an environment variable, whose name is `POLYARCH_`, the table if there is one, and the key, in upper \
case. For `config check` and every command with --config, a variable overrides the file, and the file is optional. The \
nodes of `dev`, `demo` and `bench` do not inherit these variables, except those for JWTs.

The value of a variable has no quotes, and commas separate the elements of a list. An empty value is an empty list, \
and leaves any other setting unset. A relative path starts at the working directory. A node expands neither `~` nor \
`$HOME`, and rejects such a path unless it exists.

An unknown `POLYARCH_` variable is an error, which names the variable and the nearest setting. With a file it is only \
a warning, except in `start`. `POLYARCH_PROFILE`, `POLYARCH_TOKEN` and the service links of Kubernetes, such as \
`POLYARCH_SERVICE_HOST`, are ignored.

Example:
  polyarch config check node.toml"
    )]
    Config(Config),
    /// Run a node, and first join or create its cluster if the data directory is empty
    #[command(after_help = "\
Every node of a cluster can run this command, in any order and any number of times. An empty node joins as soon as one of \
its `peers` has the cluster. The node that `bootstrap.founder` names creates the cluster, with its first administrator and \
voters, but only when every peer responds and is empty too.

An empty node waits for its peers without a timeout, resolves their names again for each attempt, and logs the state \
of each peer. Meanwhile it rejects clients, which use their next node. It also locks the data directory, so stop the \
node before you restore a backup.

An empty node does not join while its peer reaches a running member with the same server id. In case that member has \
just failed, the node waits for `gossip.idle_timeout_ms` and 10 s more, and then exits with status 78.

The status is also 78 if a setting or a certificate is invalid, or if the data directory has contents that the node \
cannot use. If a new node's certificate has expired or its peers reject it, the cause can be a wrong clock. The node \
then exits with another status, so that systemd restarts it. A node with data starts anyway.

Each setting has an environment variable, such as POLYARCH_DATA_DIR: see `polyarch config --help`. Values can contain \
{hostname}, {ordinal} and {server_id}.

Prints `listening on ADDRESS` when the node accepts connections. SIGTERM or SIGINT stops the node gracefully; a second \
signal stops it immediately.

SIGHUP reloads certificates and roles, and new roles also apply to open connections. An invalid file changes nothing, \
and raises the alarm reload-failed.

Examples:
  polyarch start node-1.invitation
  POLYARCH_BOOTSTRAP_FOUNDER=1 POLYARCH_BOOTSTRAP_VOTERS=1,2,3 polyarch start --config node.toml")]
    Start(Start),
    Probe(Probe),
    /// Create, list, change and remove keyspaces
    #[command(subcommand)]
    Keyspace(Keyspace),
    /// Assign key ranges to members, so that their writes do not conflict
    #[command(subcommand)]
    Ranges(Ranges),
    /// Set and inspect the voters behind certified keyspaces
    #[command(subcommand)]
    Certify(Certify),
    Get(Get),
    Put(Put),
    Insert(Insert),
    /// Generate unique ids
    #[command(subcommand)]
    Id(IdCommand),
    Delete(Delete),
    Update(UpdateCommand),
    Scan(ScanCommand),
    Find(FindCommand),
    Report(ReportCommand),
    /// Add, list and remove the indexes that make `find` fast
    #[command(subcommand)]
    Index(Index),
    /// Export the settings of keyspaces as a file, or apply such a file
    #[command(subcommand)]
    Schema(SchemaCommand),
    Watch(WatchCommand),
    Expire(Expire),
    Persist(Persist),
    Ttl(Ttl),
    Patch(Patch),
    /// Add elements to a set
    Add(Elements),
    /// Remove elements from a set
    Remove(Elements),
    Increment(Increment),
    Explain(Explain),
    History(History),
    /// List the guards of a keyspace, and try a write against them
    #[command(subcommand)]
    Guard(GuardCommand),
    /// Define, assign and check the merge rules of document fields
    #[command(subcommand)]
    Merge(Merge),
    /// List, inspect and resolve conflicts, and restore superseded values
    #[command(subcommand)]
    Conflicts(Conflicts),
    Review(Review),
    Batch(BatchCommand),
    Import(Import),
    Export(Export),
    #[cfg(feature = "mirror")]
    #[command(subcommand)]
    Mirror(MirrorCommand),
    Status(Status),
    Alarms(Alarms),
    Doctor(Doctor),
    Diff(Diff),
    /// Show or set the replication topology: mesh, ring, star or custom
    #[command(subcommand)]
    Topology(TopologyCommand),
    /// Create the files of a new cluster, or of one more machine
    #[command(subcommand, after_help = "Example:\n  polyarch cluster new kv 10.0.0.1 10.0.0.2 10.0.0.3")]
    Cluster(ClusterCommand),
    /// List, drain, remove and readmit cluster members
    #[command(subcommand)]
    Node(NodeCommand),
    /// Create, list and erase placements: keyspaces that only some members store
    #[command(subcommand)]
    Placement(Placement),
    /// Add, list and revoke sites, such as shops
    #[command(subcommand, after_help = "Example:\n  polyarch site invite shop-07")]
    Site(Site),
    Events(Events),
    Audit(Audit),
    Quiesce(Quiesce),
    Confirm(Confirm),
    /// Show and finish a rolling upgrade
    #[command(subcommand)]
    Upgrade(Upgrade),
    /// List and resume quarantined replication feeds
    #[command(subcommand)]
    Quarantine(Quarantine),
    /// Show where an origin's write sets diverged, and choose the branch to keep
    #[command(subcommand)]
    Fork(Fork),
    /// Cut or restore the link between two members
    #[command(subcommand)]
    Link(Link),
    Bench(Box<Bench>),
    Backup(Backup),
    Restore(Restore),
    Undo(Undo),
    Verify(Verify),
    Repair(Repair),
    /// Change the storage backend of a stopped node
    #[command(subcommand)]
    Storage(Storage),
    /// Search or print a node's write-ahead log
    #[command(subcommand)]
    Log(Log),
    Completions(Completions),
    Man(Man),
}

impl Command {
    /// How a command runs once for each of several placements. `None` for the other commands.
    fn for_each(&self) -> Result<Option<Each>, Failure> {
        let plain = Each::default();
        Ok(Some(match self {
            Self::Schema(SchemaCommand::Apply { file, .. }) if file.as_os_str() == "-" => {
                Each { input: Input::File, ..plain }
            }
            Self::Schema(SchemaCommand::Export { .. }) => Each { layout: Layout::Toml, ..plain },
            Self::Keyspace(Keyspace::History(_) | Keyspace::List { .. }) | Self::Guard(GuardCommand::List { .. }) => {
                plain
            }
            Self::User(user) if user.reads_password() => Each { input: Input::Password, ..plain },
            Self::Schema(SchemaCommand::Apply { .. }) | Self::User(_) => plain,
            Self::Update(update) => update.check_several().map(|()| plain)?,
            Self::Delete(delete) if delete.has_conditions() => delete.check_several().map(|()| plain)?,
            Self::Import(import) => import.check_several().map(|()| plain)?,
            Self::Undo(undo) => undo.check_several().map(|()| plain)?,
            Self::Export(export) => export.for_each()?,
            Self::Conflicts(Conflicts::List(list)) => list.for_each(),
            Self::Find(find) => find.for_each()?,
            _ => return Ok(None),
        }))
    }

    /// A service starts its own log.
    fn is_service(&self) -> bool {
        match self {
            Self::Start(_) => true,
            #[cfg(feature = "mirror")]
            Self::Mirror(MirrorCommand::Run(_)) => true,
            _ => false,
        }
    }

    /// Ignoring `--placement` would make a command act on the root.
    fn takes_placement(&self) -> bool {
        match self {
            Self::Certs(certs) => {
                matches!(certs, Certs::Node { .. } | Certs::Cluster(_) | Certs::Revoke(_) | Certs::Revoked(_))
            }
            Self::Cluster(_) | Self::Site(_) => false,
            Self::Dev(_) | Self::Demo(_) | Self::Config(_) => false,
            Self::Start(_) | Self::Probe(_) | Self::Verify(_) | Self::Log(Log::Dump(_)) | Self::Placement(_) => false,
            _ => true,
        }
    }
}

impl Arguments {
    pub(crate) fn run(self, program: &str, args: &[OsString], node: NodeBuilder) -> Result<(), Failure> {
        if !self.command.is_service() {
            logging::start_if_asked()?;
        }
        // Several commands open a state store.
        polyarch_store::host::raise_descriptor_limit();
        let connection = self.connection;
        if !connection.placement_patterns().is_empty() && !self.command.takes_placement() {
            let hint = "a node holds the placements that its certificate permits, each in DATA_DIR/placements/NAME";
            return Err(Failure::usage("this command does not take --placement").hint(hint));
        }
        if connection.selects_several()
            && let Some(mut each) = self.command.for_each()?
        {
            if wants_json(args) {
                each.layout = Layout::Json;
            }
            return each.run(connection, &args[1..]);
        }
        match self.command {
            Command::Dev(dev) => dev.run(program),
            Command::Demo(demo) => demo.run(program),
            Command::Certs(certs) => certs.run(program, connection),
            Command::User(user) => user.run(connection),
            Command::Config(config) => config.run(),
            Command::Start(start) => start.run(node),
            Command::Probe(probe) => probe.run(),
            Command::Bench(_) if connection.has_write_concern() => {
                Err(Failure::usage("benchmarks do not support --write-concern"))
            }
            Command::Bench(bench) => bench.run(&connection),
            Command::Keyspace(keyspace) => keyspace.run(connection),
            Command::Ranges(ranges) => ranges.run(connection),
            Command::Certify(certify) => certify.run(connection),
            Command::Insert(insert) => insert.run(connection),
            Command::Id(id) => id.run(connection),
            Command::Get(get) => get.run(connection),
            Command::Put(put) => put.run(connection),
            Command::Delete(delete) => delete.run(connection),
            Command::Update(update) => update.run(connection),
            Command::Scan(scan) => scan.run(connection),
            Command::Find(find) => find.run(connection),
            Command::Report(report) => report.run(connection),
            Command::Schema(schema) => schema.run(connection),
            Command::Index(index) => index.run(connection),
            Command::Watch(watch) => watch.run(connection),
            Command::Expire(expire) => expire.run(connection),
            Command::Persist(persist) => persist.run(connection),
            Command::Ttl(ttl) => ttl.run(connection),
            Command::Patch(patch) => patch.run(connection),
            Command::Add(elements) => elements.add(connection),
            Command::Remove(elements) => elements.remove(connection),
            Command::Increment(increment) => increment.run(connection),
            Command::Explain(explain) => explain.run(connection),
            Command::History(history) => history.run(connection),
            Command::Guard(guard) => guard.run(connection),
            Command::Merge(merge) => merge.run(connection),
            Command::Conflicts(conflicts) => conflicts.run(connection),
            Command::Review(review) => review.run(connection),
            Command::Batch(batch) => batch.run(connection),
            Command::Import(import) => import.run(connection),
            Command::Export(export) => export.run(connection, node),
            #[cfg(feature = "mirror")]
            Command::Mirror(mirror) => mirror.run(connection),
            Command::Status(status) => status.run(connection),
            Command::Alarms(alarms) => alarms.run(connection),
            Command::Doctor(doctor) => doctor.run(connection),
            Command::Diff(diff) => diff.run(connection),
            Command::Topology(topology) => topology.run(connection),
            Command::Node(node) => node.run(connection),
            Command::Placement(placement) => placement.run(connection),
            Command::Cluster(cluster) => cluster.run(connection),
            Command::Site(site) => site.run(connection),
            Command::Audit(audit) => audit.run(connection),
            Command::Events(events) => events.run(connection),
            Command::Quiesce(quiesce) => quiesce.run(connection),
            Command::Confirm(confirm) => confirm.run(connection),
            Command::Upgrade(upgrade) => upgrade.run(connection),
            Command::Quarantine(quarantine) => quarantine.run(connection),
            Command::Fork(fork) => fork.run(connection),
            Command::Link(link) => link.run(connection),
            Command::Backup(backup) => backup.run(connection),
            Command::Undo(undo) => undo.run(connection),
            Command::Restore(restore) => restore.run(connection.placement()?),
            Command::Verify(verify) => verify.run(),
            Command::Repair(repair) => repair.run(connection.placement()?.as_ref()),
            Command::Storage(storage) => storage.run(connection.placement()?.as_ref()),
            Command::Log(log) => log.run(connection),
            Command::Completions(completions) => completions.run(help::without_hidden(&Self::command())),
            Command::Man(man) => man.run(Self::command()),
        }
    }
}

/// Whether a command line has `--json`.
pub(crate) fn wants_json(args: &[OsString]) -> bool {
    let Ok(matches) = Arguments::command().try_get_matches_from(args) else { return false };
    std::iter::successors(Some(&matches), |matches| Some(matches.subcommand()?.1))
        .any(|matches| matches!(matches.try_get_one("json"), Ok(Some(true))))
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_command_line_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_command_takes_its_arguments() {
        for line in [
            "polyarch certs ca --cluster orders --dir d --days 10 --overwrite",
            "polyarch certs node --server-id 1",
            "polyarch certs client --name shop",
            "polyarch certs show f --json",
            "polyarch certs revoke f --json",
            "polyarch certs revoked",
            "polyarch config check f --json",
            "polyarch config template --server-id 2 --address b:1 --peers a:1,b:1 --metrics 0.0.0.0:1",
            "polyarch start --log-format json",
            "polyarch cluster new kv a b:1 ::1 --topology ring --dir d --json",
            "polyarch cluster add a --replace --dir d --json",
            "polyarch probe ready --config f",
            "polyarch certs gateway --host a,10.0.0.1 --host *.b.c --name eu",
            "polyarch certs cluster --cluster c --nodes 5 --first-server-id 101 --host a --client b --address a:1",
            "polyarch certs dev --cluster c --nodes 5 --base-port 9000",
            "polyarch dev --nodes 5 --dir d --base-port 9000",
            "polyarch storage convert --config f --to fjall --json",
            "polyarch storage purge --config f --yes --json",
            "polyarch start --config f --log-format json --log-level debug,quinn=warn",
            "polyarch keyspace create k --kind mv",
            "polyarch keyspace list --json",
            "polyarch keyspace create k --kind lww --certified",
            "polyarch certify voters 1,2,3 --new-group --json",
            "polyarch certify status",
            "polyarch audit --action flush --since 14:00 --until now --limit 5 --json",
            "polyarch log find k -5 --since 2h --min-deletes 100 --limit 1 --json",
            "polyarch get k a --stale",
            "polyarch ranges set k ..m=1 n-=2 --bytes --json",
            "polyarch ranges move k -m --to 2 --force",
            "polyarch keyspace drop k --yes --write-concern all",
            "polyarch keyspace alter k --kind mv --dry-run --json",
            "polyarch put k a v --ttl 30s --if-value -5 --local --write-concern majority",
            "polyarch delete k --prefix p --yes",
            "polyarch quiesce k --for 5m --json",
            "polyarch quiesce --release",
            "polyarch confirm --without 2,3 --without 4",
            "polyarch get k a --json --token T",
            "polyarch put k a -",
            "polyarch put k a -5",
            "polyarch put k a v --context C --token T",
            "polyarch put k a v --nothing-seen",
            "polyarch delete k a --context C",
            "polyarch scan k --prefix p --limit 3 --json",
            "polyarch scan k --after -5 --before z --keys-only",
            "polyarch find k /a=1 /b>=x --sort /c --reverse --limit 2 --prefix p --explain --stale --json",
            "polyarch report k --sum /a --by /b/*",
            "polyarch index add k /a /b --no-wait --json",
            "polyarch index list",
            "polyarch index remove k /a",
            "polyarch watch k --state --where /a=1 --where /b<2",
            "polyarch patch k a {}",
            "polyarch add k a x y --json",
            "polyarch remove k a x",
            "polyarch increment k a -3",
            "polyarch explain k a --json",
            "polyarch merge set k /a=max --accept-unlawful",
            "polyarch merge list k --json",
            "polyarch merge check max --keyspace k",
            "polyarch merge check r.lua --sample -1 --sample [] --json",
            "polyarch merge define r - --sample 1 --sample 2 --json",
            "polyarch merge try r 1 -2 --json",
            "polyarch merge show r --json",
            "polyarch merge undefine r",
            "polyarch merge list",
            "polyarch merge add k /a=r --accept-unlawful --json",
            "polyarch merge remove k /a",
            "polyarch conflicts list --keyspace k --key a --state open,claimed --since 2h --limit 5 --json",
            "polyarch conflicts list --all --state benign --since 2025-12-05",
            "polyarch conflicts show k/a --json",
            "polyarch conflicts restore k/a/b --sibling 3-9f2c01ab:42 --field /x",
            "polyarch conflicts claim k/a --for 15m --take-over",
            "polyarch conflicts release k/a --json",
            "polyarch conflicts resolve k/a --sibling 3-9f2c01ab:42",
            "polyarch conflicts resolve k/a --value -5 --field /x",
            "polyarch conflicts resolve k/a --patch {} --context @file",
            "polyarch conflicts resolve k/a --delete --replace --json",
            "polyarch review --keyspace k",
            "polyarch batch -",
            "polyarch import k -",
            "polyarch import k f --replace",
            "polyarch export k",
            "polyarch export k f",
            "polyarch status --all --json",
            "polyarch --profile p --timeout 5s status --node 127.0.0.1:7401",
            "polyarch diff 2 --keyspace k --limit 5 --wait 30 --json",
            "polyarch diff db2:7400 --all",
            "polyarch topology set ring",
            "polyarch topology set star --hubs 1,2",
            "polyarch topology set custom --edges 1-2,2-3",
            "polyarch topology show --json",
            "polyarch node list --json",
            "polyarch node drain 2 --no-wait",
            "polyarch node remove 2 --force",
            "polyarch node rejoin 2",
            "polyarch node drain 2 --all-placements",
            "polyarch placement create shop-07 --json",
            "polyarch placement list",
            "polyarch placement erase shop-07 --force --node 127.0.0.1:7401",
            "polyarch certs node --server-id 1 --placement shop-*,eu",
            "polyarch get k a --placement eu",
            "polyarch backup - --since e --write-position p --except-placement a,b-* --allow-partial",
            "polyarch restore d e --before 3-9f2c01ab:42 --config f",
            "polyarch export k --from-backup d --from-backup e --until 14:03",
            "polyarch alarms --json",
            "polyarch doctor --json",
            "polyarch events --limit 5 --json",
            "polyarch events --all-nodes --alarms",
            "polyarch quarantine list --json --node 127.0.0.1:7401",
            "polyarch quarantine retry --json --node 127.0.0.1:7401",
            "polyarch quarantine retry 3-9f2c01ab --node 127.0.0.1:7401",
            "polyarch link cut 2 --node 127.0.0.1:7401",
            "polyarch link heal 2 --node 127.0.0.1:7401",
            "polyarch link heal 2 --no-wait --node 127.0.0.1:7401",
            "polyarch bench load --clients 16 --pipeline 4 --seconds 5 --at all --json",
            "polyarch bench load batch --requests 10 --distribution zipfian --keys 1000",
            "polyarch bench load put --sustained --durability interval --memtable-mib 8",
            "polyarch bench load hot --nodes 5 --topology ring",
            "polyarch bench suite --chart f --seconds 3",
            "polyarch bench growth --records 10,20 --seconds 3 --clients 1",
            "polyarch bench lag --probes 5 --writers 16",
            "polyarch bench catch-up --writes 10 --value-bytes 5",
            "polyarch bench bootstrap --records 10 --dir d",
            "polyarch bench idle --seconds 5 --running --pids 1,2",
            "polyarch backup d --json --node 127.0.0.1:7401",
            "polyarch restore d --config f --json",
            "polyarch verify d --json",
            "polyarch log dump d --json --from 1:48 --limit 2",
        ] {
            if let Err(error) = parse(line) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn an_empty_key_is_a_usage_error() {
        for line in [&["get", "k", ""][..], &["put", "k", "", "v"], &["delete", "k", ""]] {
            let error = Arguments::try_parse_from([&["polyarch"], line].concat()).unwrap_err();
            assert_eq!((error.kind(), error.exit_code()), (ErrorKind::ValueValidation, 2));
            assert!(error.to_string().contains("a key must have at least one byte"), "{error}");
        }
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for (line, kind) in [
            ("polyarch", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand),
            ("polyarch scan k --count --keys-only", ErrorKind::ArgumentConflict),
            ("polyarch find k --csv --json", ErrorKind::ArgumentConflict),
            ("polyarch find k --sort created", ErrorKind::ValueValidation),
            ("polyarch watch k --where /a=1", ErrorKind::MissingRequiredArgument),
            ("polyarch dev --nodes 0", ErrorKind::ValueValidation),
            ("polyarch quiesce", ErrorKind::MissingRequiredArgument),
            ("polyarch quiesce k --all", ErrorKind::ArgumentConflict),
            ("polyarch delete k", ErrorKind::MissingRequiredArgument),
            ("polyarch delete k a --prefix p", ErrorKind::ArgumentConflict),
            ("polyarch delete k --prefix p --if-absent", ErrorKind::ArgumentConflict),
            ("polyarch put k a v --write-concern 0", ErrorKind::ValueValidation),
            ("polyarch watch k --after AAAA", ErrorKind::ValueValidation),
            ("polyarch ranges set k 1-5", ErrorKind::ValueValidation),
            ("polyarch ranges set k 1-5=0", ErrorKind::ValueValidation),
            (
                "polyarch increment k a --idempotency-key 0b8f1c52-7a3e-4d19-9c60-5e2d8a41f7b3",
                ErrorKind::ValueValidation,
            ),
            ("polyarch frob", ErrorKind::InvalidSubcommand),
            ("polyarch put k a v --context C --nothing-seen", ErrorKind::ArgumentConflict),
            ("polyarch status --all --node 127.0.0.1:7401", ErrorKind::ArgumentConflict),
            ("polyarch events --all-nodes --node 127.0.0.1:7401", ErrorKind::ArgumentConflict),
            ("polyarch status --node nowhere", ErrorKind::ValueValidation),
            ("polyarch certs revoke", ErrorKind::MissingRequiredArgument),
            ("polyarch certs revoke --key-sha256 ab", ErrorKind::ValueValidation),
            ("polyarch certs node --server-id 0", ErrorKind::ValueValidation),
            ("polyarch certs ca --cluster Orders", ErrorKind::ValueValidation),
            ("polyarch diff", ErrorKind::MissingRequiredArgument),
            ("polyarch diff 0", ErrorKind::ValueValidation),
            ("polyarch diff 2 --limit 0", ErrorKind::ValueValidation),
            ("polyarch keyspace create k", ErrorKind::MissingRequiredArgument),
            ("polyarch quarantine retry 3-9f2c01ab:1", ErrorKind::ValueValidation),
            ("polyarch conflicts show k", ErrorKind::ValueValidation),
            ("polyarch conflicts list --key a", ErrorKind::MissingRequiredArgument),
            ("polyarch conflicts list --state lost", ErrorKind::ValueValidation),
            ("polyarch conflicts list --all --limit 5", ErrorKind::ArgumentConflict),
            ("polyarch conflicts resolve k/a", ErrorKind::MissingRequiredArgument),
            ("polyarch conflicts resolve k/a --delete --value v", ErrorKind::ArgumentConflict),
            ("polyarch conflicts resolve k/a --patch {} --field /x", ErrorKind::ArgumentConflict),
            ("polyarch conflicts resolve k/a --delete --context c --replace", ErrorKind::ArgumentConflict),
            ("polyarch log dump d --from 1", ErrorKind::ValueValidation),
            ("polyarch bench", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand),
            ("polyarch bench load --requests 5 --seconds 5", ErrorKind::ArgumentConflict),
            ("polyarch bench load --running --nodes 3", ErrorKind::ArgumentConflict),
            ("polyarch bench load --topology tree", ErrorKind::ValueValidation),
            ("polyarch bench catch-up --running", ErrorKind::UnknownArgument),
            ("polyarch get k a --timeout 0", ErrorKind::ValueValidation),
            ("polyarch certs ca --cluster c --days 0", ErrorKind::ValueValidation),
            ("polyarch certs ca --cluster c --days -5", ErrorKind::ValueValidation),
            ("polyarch certs ca --cluster c --days 4294967296", ErrorKind::ValueValidation),
        ] {
            let error = parse(line).unwrap_err();
            assert_eq!(error.kind(), kind, "{line}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
