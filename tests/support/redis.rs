//! A Redis client for tests, on the `redis` crate. Commands are words, and replies are compact text.

use std::net::SocketAddr;
use std::time::Duration;

use redis::{Cmd, Value};

use super::{Cluster, gateways};

pub(crate) struct Redis(pub(crate) redis::Connection);

/// The settings of a Redis gateway that needs no credentials.
pub(crate) fn open_gateway() -> String {
    gateways::settings("redis", "anonymous_role = 'write'")
}

impl Cluster {
    pub(crate) fn redis(&self, server_id: u32) -> Redis {
        Redis::connect(self.gateway(server_id, "redis"))
    }
}

impl Redis {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let connection = redis::Client::open(format!("redis://{address}")).unwrap().get_connection().unwrap();
        connection.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        Self(connection)
    }

    /// Sends commands that are separated by `; ` as one pipeline, and joins their replies in the same way.
    pub(crate) fn run(&mut self, commands: &str) -> String {
        (0..self.send(commands)).map(|_| self.receive()).collect::<Vec<_>>().join("; ")
    }

    /// The next reply or message.
    pub(crate) fn receive(&mut self) -> String {
        text(&self.0.recv_response().unwrap())
    }

    /// Sends commands without reading their replies, and returns their number.
    pub(crate) fn send(&mut self, commands: &str) -> usize {
        let pack = |line: &str| Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).get_packed_command();
        let packed: Vec<_> = commands.split("; ").filter(|line| !line.is_empty()).map(pack).collect();
        self.0.send_packed_command(&packed.concat()).unwrap();
        packed.len()
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, commands: &str, replies: &str) {
        assert_eq!(self.run(commands), replies, "{commands:.200}");
    }

    #[track_caller]
    pub(crate) fn rejects(&mut self, commands: &str, error: &str) {
        let replies = self.run(commands);
        assert!(replies.contains(error), "{commands:.200}: {replies:.400}");
    }
}

pub(crate) fn text(value: &Value) -> String {
    let list = |items: &[Value]| items.iter().map(text).collect::<Vec<_>>().join(" ");
    match value {
        Value::Nil => "nil".to_owned(),
        Value::Okay => "OK".to_owned(),
        Value::Int(number) => number.to_string(),
        Value::BulkString(bytes) => bytes.escape_ascii().to_string(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => text.clone(),
        Value::Array(items) => format!("[{}]", list(items)),
        Value::Set(items) => format!("({})", list(items)),
        Value::Map(pairs) => pairs.iter().map(|(key, value)| format!("{{{} {}}}", text(key), text(value))).collect(),
        Value::ServerError(error) => format!("{} {}", error.code(), error.details().unwrap_or_default()),
        other => panic!("unexpected reply {other:?}"),
    }
}
