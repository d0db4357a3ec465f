//! Connections to a node's Redis gateway, and a real `redis-server`.

use std::process::{Child, Command, Stdio};

use polyarch_cli::ReservedPorts;
use redis::{Connection, FromRedisValue};
use tempfile::TempDir;

use crate::support::{Cluster, Finished, START_MAX, eventually, finish, gateways, programs};

pub(crate) const PASSWORD: &str = "hunter-7f3a";

pub(crate) fn cluster(nodes: u32) -> Cluster {
    Cluster::start_with(nodes, &gateways::settings("redis", "anonymous_role = 'write'\ncache_databases = [1]"))
}

pub(crate) fn run(cluster: &Cluster, line: &str) -> Finished {
    cluster.polyarch(line.split_whitespace())
}

pub(crate) struct Redis(pub(crate) Connection);

impl Redis {
    pub(crate) fn of(cluster: &Cluster, server_id: u32) -> Self {
        Self::connect(&format!("redis://{}", cluster.gateway(server_id, "redis")))
    }

    pub(crate) fn connect(url: &str) -> Self {
        Self(eventually("a Redis connection", START_MAX, || {
            redis::Client::open(url).unwrap().get_connection_with_timeout(START_MAX).ok()
        }))
    }

    #[track_caller]
    pub(crate) fn query<T: FromRedisValue>(&mut self, line: &str) -> T {
        redis::Cmd::new().arg(line.split_whitespace().collect::<Vec<_>>()).query(&mut self.0).unwrap()
    }

    /// Runs commands that are separated by `;`.
    pub(crate) fn script(&mut self, script: &str) {
        script.split(';').for_each(|line| self.query::<()>(line));
    }
}

/// Listens on the second port, and with TLS and `cert.pem` on the third. The reservation itself holds the first.
pub(crate) struct RedisServer {
    process: Child,
    pub(crate) ports: ReservedPorts,
    pub(crate) directory: TempDir,
}

impl RedisServer {
    pub(crate) fn start() -> (Self, Redis) {
        Self::start_with(|_| String::new())
    }

    /// `more` returns further arguments, given the fourth port, which is unused.
    pub(crate) fn start_with(more: impl Fn(u16) -> String) -> (Self, Redis) {
        let (ports, directory) = (ReservedPorts::reserve(4).unwrap(), TempDir::new().unwrap());
        let command = |program: &str, arguments: &str| {
            let mut command = Command::new(program);
            command.args(arguments.split_whitespace()).current_dir(directory.path());
            command
        };
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
            -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
        finish(command("openssl", request), b"").ok();
        let [plain, tls] = [2, 3].map(|index| ports.address(index).port());
        let settings = format!(
            "--bind 127.0.0.1 --port {plain} --tls-port {tls} --tls-cert-file cert.pem --tls-key-file key.pem \
             --tls-auth-clients no --databases 20 --requirepass {PASSWORD} {}",
            more(ports.address(4).port())
        );
        let process =
            command("redis-server", &settings).stdout(Stdio::null()).spawn().expect("this test needs redis-server");
        let server = Self { process, ports, directory };
        let connection = Redis::connect(&server.url());
        (server, connection)
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://:{PASSWORD}@{}", self.ports.address(2))
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        programs::kill(&mut self.process);
    }
}
