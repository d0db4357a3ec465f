//! The host names and addresses in a gateway's certificate.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use rustls::pki_types::DnsName;

/// A host name, a wildcard such as `*.example.com`, or an IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Host {
    /// A name or a wildcard, in lower case.
    Name(String),
    /// An address.
    Address(IpAddr),
}

/// A text is not a [`Host`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a host name, a wildcard such as *.example.com, or an IP address, without a scheme or port")]
#[non_exhaustive]
pub struct HostParseError;

impl Host {
    /// Whether a certificate for this host is valid for `other`. A wildcard stands for exactly one label.
    pub fn covers(&self, other: &Self) -> bool {
        if let (Self::Name(own), Self::Name(name)) = (self, other)
            && let Some(domain) = own.strip_prefix("*.")
        {
            return name.split_once('.').is_some_and(|(_, rest)| rest == domain);
        }
        self == other
    }
}

impl FromStr for Host {
    type Err = HostParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Lists are often written with a space after each comma.
        let text = text.trim();
        let bracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(address) = bracketed.unwrap_or(text).parse() {
            return Ok(Self::Address(address));
        }
        DnsName::try_from(text.strip_prefix("*.").unwrap_or(text)).map_err(|_| HostParseError)?;
        Ok(Self::Name(text.trim_end_matches('.').to_ascii_lowercase()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_covers_itself_and_a_wildcard_one_label() {
        let covers = |own: &str, other: &str| own.parse::<Host>().unwrap().covers(&other.parse().unwrap());
        assert!(covers("DB.example.com", "db.Example.com."));
        assert!(covers("::1", "[::1]"));
        assert!(covers(" 192.0.2.10", "192.0.2.10") && covers(" db.example.com ", "db.example.com"));
        assert!(covers("*.example.com", "db.example.com"));
        assert!(!covers("*.example.com", "example.com"));
        assert!(!covers("*.example.com", "a.db.example.com"));
        assert!(!covers("example.com", "db.example.com"));
    }

    #[test]
    fn urls_ports_and_lists_are_no_hosts() {
        for text in ["", "*", "a.*.com", "https://db", "db:443", "10.0.0.1:443", "a b", "10.0.0.256", "bücher.de"] {
            assert_eq!(text.parse::<Host>(), Err(HostParseError), "{text}");
        }
    }
}
