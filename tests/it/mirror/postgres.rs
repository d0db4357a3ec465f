//! A PostgreSQL server in a temporary directory. Tests read it with psql, which shares no code with the mirror.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use polyarch_cli::ReservedPorts;
use tempfile::TempDir;

use crate::support::programs::{kill, send_signal};
use crate::support::{START_MAX, eventually, finish};

pub(super) const PASSWORD: &str = "Zq7 s'e/c@r:et";
/// The server does not run as root.
const NOBODY: u32 = 65_534;

pub(super) struct Postgres {
    directory: TempDir,
    /// The reservation itself occupies the first TCP port.
    ports: ReservedPorts,
    owner: Option<u32>,
    server: Option<Child>,
}

impl Postgres {
    /// The user `reports` owns the database of that name. Over TCP, it needs TLS and its password.
    pub(super) fn start(certificates: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let owner = (directory.path().metadata().unwrap().uid() == 0).then_some(NOBODY);
        chown(directory.path(), owner, owner).unwrap();
        let mut postgres = Self { directory, ports: ReservedPorts::reserve(2).unwrap(), owner, server: None };
        let mut init = postgres.as_owner("initdb");
        init.args(["-D", "data", "--no-sync", "--no-locale", "--encoding=UTF8", "--username=postgres"]);
        finish(init, b"").ok();
        let data = postgres.directory().join("data");
        for (from, to) in [("gateway.pem", "server.crt"), ("gateway.key", "server.key")] {
            fs::copy(certificates.join(from), data.join(to)).unwrap();
            chown(data.join(to), owner, owner).unwrap();
        }
        fs::write(data.join("pg_hba.conf"), "local all all trust\nhostssl all all 127.0.0.1/32 scram-sha-256").unwrap();
        postgres.serve();
        let mut psql = postgres.psql();
        psql.args(["postgres", "postgres"]);
        let setup =
            format!("CREATE USER reports CREATEDB PASSWORD $${PASSWORD}$$; CREATE DATABASE reports OWNER reports");
        finish(psql, setup.as_bytes()).ok();
        postgres
    }

    /// It also has the server's socket.
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn port(&self) -> u16 {
        self.ports.address(2).port()
    }

    pub(super) fn serve(&mut self) {
        let mut server = self.as_owner("postgres");
        // The time zone is far from UTC, so that a view that depends on it fails.
        server.args(["-D", "data", "-h", "127.0.0.1", "--ssl=on", "--timezone=Asia/Tokyo", "-k"]).arg(self.directory());
        server.stderr(File::create(self.directory().join("log")).unwrap());
        self.server = Some(server.spawn().unwrap());
        eventually("PostgreSQL to start", START_MAX, || {
            (finish(self.program("pg_isready"), b"").code == Some(0)).then_some(())
        });
    }

    /// Ends all its processes without a checkpoint, so that the next start recovers from the log.
    pub(super) fn crash(&mut self) {
        if let Some(mut server) = self.server.take() {
            send_signal("QUIT", server.id());
            server.wait().unwrap();
        }
    }

    /// Replaces the settings of the user who runs the tests.
    pub(super) fn configure(&self, command: &mut Command) {
        command.env_clear().env("HOME", self.directory()).env("PGPORT", self.port().to_string());
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "reports"), ("PGPASSWORD", PASSWORD)]);
    }

    /// Debian has the server's programs outside the `PATH`.
    pub(super) fn program(&self, name: &str) -> Command {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let folder = versions.map(|entry| entry.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max();
        let mut paths = folder.into_iter().chain([PathBuf::from("/usr/sbin")]).map(|folder| folder.join(name));
        let mut command = Command::new(paths.find(|path| path.exists()).unwrap_or_else(|| name.into()));
        self.configure(&mut command);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("PGHOST", self.directory()).env("PGTZ", "UTC").current_dir(self.directory());
        command
    }

    pub(super) fn as_owner(&self, name: &str) -> Command {
        let mut command = self.program(name);
        if let Some(owner) = self.owner {
            command.uid(owner).gid(owner);
        }
        command
    }

    pub(super) fn psql(&self) -> Command {
        let mut psql = self.program("psql");
        psql.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]);
        psql
    }

    #[track_caller]
    pub(super) fn sql(&self, statements: &str) -> String {
        finish(self.psql(), statements.as_bytes()).ok().text().trim_end().to_owned()
    }

    /// Waits until a query has this result. Its table may be missing at first.
    #[track_caller]
    pub(super) fn wait_for(&self, query: &str, expected: &str) {
        eventually(&format!("`{query}` to return `{expected}`"), 2 * START_MAX, || {
            (finish(self.psql(), query.as_bytes()).text().trim_end() == expected).then_some(())
        });
    }

    /// Takes locks in a transaction, which lasts until the result is dropped.
    pub(super) fn hold(&self, statement: &str) -> Held {
        let mut held = Held(self.psql().stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        writeln!(held.0.stdin.as_mut().unwrap(), "BEGIN; {statement}; SELECT 'held';").unwrap();
        assert!(BufReader::new(held.0.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap() == "held"));
        held
    }

    pub(super) fn wait_until_blocked(&self) {
        self.wait_for("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted", "t");
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.directory().join("log")).unwrap_or_default());
        }
    }
}

pub(super) struct Held(Child);

impl Drop for Held {
    fn drop(&mut self) {
        kill(&mut self.0);
    }
}
