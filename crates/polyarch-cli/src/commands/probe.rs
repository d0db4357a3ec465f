//! `polyarch probe`: a health check for images that have no HTTP client.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::failure::Failure;
use crate::node_config::ConfigArguments;
use crate::terminal::Output;

/// A node whose driver does not respond reports that after 2 s.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// Check whether the node on this machine is ready or alive
#[derive(Debug, Args)]
#[command(after_help = "\
Requests /readyz or /healthz at `metrics.listen`, so it needs the node's settings and no client certificate. The exit \
status is 0 if the check passes, 1 if it fails or the node does not respond, and 2 if the settings are invalid or have no \
`metrics.listen`.

Examples:
  polyarch probe ready --config /etc/polyarch/node.toml
  polyarch probe --quorum --config /etc/polyarch/node.toml")]
pub(crate) struct Probe {
    /// The check; required without --quorum
    #[arg(value_enum, required_unless_present = "quorum")]
    check: Option<Check>,
    /// Check that the node is ready, and reaches a majority of the voters and their leader
    #[arg(long)]
    quorum: bool,
    #[command(flatten)]
    config: ConfigArguments,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Check {
    /// The node has the cluster's data and accepts writes
    Ready,
    /// The node responds, or is waiting for its peers
    Live,
}

impl Probe {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let Some(mut address) = self.config.load()?.metrics.listen else {
            return Err(Failure::usage("the node serves no health checks").hint("set `metrics.listen`"));
        };
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        let response = get(address, self.path()?);
        let response =
            response.map_err(|error| Failure::alarming(format_args!("no response from {address}: {error}")))?;
        match response.split_once("\r\n\r\n") {
            Some((head, _)) if head.split(' ').nth(1) == Some("200") => {
                let mut output = Output::stdout();
                output.line("ok")?;
                output.flush()
            }
            Some((_, reason)) => Err(Failure::alarming(reason.trim())),
            None => Err(Failure::alarming(format_args!("no complete response from {address}"))),
        }
    }

    fn path(&self) -> Result<&'static str, Failure> {
        match self.check {
            Some(Check::Live) if self.quorum => {
                Err(Failure::usage("a node without a quorum is still alive").hint("use `--quorum` with `ready`"))
            }
            Some(Check::Live) => Ok("/healthz"),
            _ if self.quorum => Ok("/readyz?quorum"),
            _ => Ok("/readyz"),
        }
    }
}

/// The endpoint closes the connection after one response, which is never chunked.
fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    io::read_to_string(stream.take(RESPONSE_BYTES_MAX))
}
