//! A client that reconnects, and reports what it knows about each command.

use std::net::SocketAddr;
use std::time::Duration;

use redis::{Cmd, Value};

use crate::redis::WITHIN;
use crate::support::Cluster;
use crate::support::redis::text;

/// Keeps a client from spinning while its node is down.
const BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Connection {
    address: SocketAddr,
    database: u8,
    open: Option<redis::Connection>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Reply(String),
    /// The code of an error, which claims that the command had no effect.
    Rejected(String),
    /// The connection was closed after the command was sent.
    Unknown,
    NotSent,
}

impl Connection {
    pub(super) fn new(cluster: &Cluster, server_id: u32, database: u8) -> Self {
        Self { address: super::gateway(cluster, server_id), database, open: None }
    }

    /// Sends one command, whose words are separated by spaces. Panics if the node neither replies nor disconnects.
    pub(super) fn request(&mut self, command: &str) -> Outcome {
        let outcome = self.exchange(command);
        if !matches!(outcome, Outcome::Reply(_)) {
            std::thread::sleep(BACKOFF);
        }
        outcome
    }

    fn exchange(&mut self, command: &str) -> Outcome {
        let Some(mut open) = self.open.take().or_else(|| self.connect().ok()) else { return Outcome::NotSent };
        let packed = Cmd::new().arg(command.split(' ').collect::<Vec<_>>()).get_packed_command();
        let outcome = match open.send_packed_command(&packed).and_then(|()| open.recv_response()) {
            Ok(Value::ServerError(error)) => Outcome::Rejected(error.code().to_owned()),
            Ok(value) => Outcome::Reply(text(&value)),
            Err(error) => {
                assert!(!error.is_timeout(), "{} did not respond to `{command}`", self.address);
                return Outcome::Unknown;
            }
        };
        self.open = Some(open);
        outcome
    }

    fn connect(&self) -> redis::RedisResult<redis::Connection> {
        let client = redis::Client::open(format!("redis://{}/{}", self.address, self.database))?;
        let open = client.get_connection_with_timeout(WITHIN)?;
        open.set_read_timeout(Some(WITHIN))?;
        Ok(open)
    }
}
