//! The addresses of machines, as an operator types them.

use std::net::{IpAddr, SocketAddr};

use polyarch_client::NodeAddress;
use polyarch_transport::Host;

use crate::failure::Failure;

const PORT_DEFAULT: u16 = 7400;

/// Reads `HOST[:PORT]`. Different spellings of an address give the same result.
pub(super) fn parse(text: &str) -> Result<NodeAddress, String> {
    let invalid = || "expected HOST or HOST:PORT, such as 10.0.0.1, db1.example:7400 or [fd00::1]:7400".to_owned();
    let (host, port) = match text.parse::<Host>() {
        Ok(host) => (host, PORT_DEFAULT),
        Err(_) => {
            let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
            (host.parse().map_err(|_| invalid())?, port.parse().map_err(|_| invalid())?)
        }
    };
    let address = match host {
        Host::Address(ip) if ip.is_unspecified() || ip.is_multicast() => {
            return Err(format!("other machines cannot connect to {ip}; use an address of the machine"));
        }
        Host::Address(ip) => SocketAddr::new(ip.to_canonical(), port).to_string(),
        name => format!("{name}:{port}"),
    };
    address.parse().map_err(|_| invalid())
}

/// Checks that a node at `address` can link to a node at `other`. It dials from the address on which it listens.
pub(super) fn check_pair(address: &NodeAddress, other: &NodeAddress) -> Result<(), Failure> {
    let problem = match ip(address).zip(ip(other)) {
        Some((one, two)) if one.is_ipv4() != two.is_ipv4() => "one has IPv4 and the other IPv6",
        Some((one, two)) if one.is_loopback() != two.is_loopback() => "one is a loopback address",
        _ => return Ok(()),
    };
    Err(Failure::usage(format_args!("{address} cannot reach {other}, because {problem}; nothing was changed"))
        .hint("use addresses of one network, or host names"))
}

pub(super) fn is_same_host(one: &NodeAddress, two: &NodeAddress) -> bool {
    let is_loopback = |address| ip(address).is_some_and(|ip| ip.is_loopback());
    host(one) == host(two) || (is_loopback(one) && is_loopback(two))
}

fn host(address: &NodeAddress) -> Option<&str> {
    address.as_str().rsplit_once(':').map(|(host, _)| host)
}

fn ip(address: &NodeAddress) -> Option<IpAddr> {
    address.as_str().parse().ok().map(|address: SocketAddr| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_the_default_port_and_one_spelling() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1:7400"),
            ("10.0.0.1:9", "10.0.0.1:9"),
            ("DB1.example.", "db1.example:7400"),
            ("fd00:0::1", "[fd00::1]:7400"),
            ("[fd00::1]", "[fd00::1]:7400"),
            ("[fd00::1]:9", "[fd00::1]:9"),
        ] {
            assert_eq!(parse(text).unwrap().as_str(), expected);
        }
        for text in ["", "a:", "a:0", "a:70000", "0.0.0.0", "[::]:9", "*.example", "a,b", "http://a", "10.0.0.256"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_that_cannot_reach_each_other_are_rejected() {
        let is_valid = |one, two| check_pair(&parse(one).unwrap(), &parse(two).unwrap()).is_ok();
        assert!(is_valid("10.0.0.1", "10.0.0.2") && is_valid("10.0.0.1", "db2"));
        assert!(!is_valid("10.0.0.1", "fd00::1") && !is_valid("10.0.0.1", "127.0.0.1"));
    }
}
