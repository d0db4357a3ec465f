use std::env;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_transport::{CredentialFiles, PlacementName};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::address::{AddressError, NodeAddress};
use crate::deadline::Timeout;
use crate::settings::ClientSettings;

/// The environment variable that holds the path of a profile.
pub const PROFILE_ENV: &str = "POLYARCH_PROFILE";

/// The keys of a profile file.
const KEYS: [&str; 7] = ["nodes", "ca", "cert", "key", "timeout_ms", "spread", "placement"];

/// The maximum number of nodes in a client's list. A subset of the members is enough.
const NODES_MAX: usize = 64;

/// The maximum of `timeout_ms`: one hour.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// A client's settings: node addresses, credentials and timeout.
///
/// A profile is usually a TOML file. Relative paths start at the file's directory.
///
/// ```toml
/// nodes = ["127.0.0.1:7401", "127.0.0.1:7402"]
/// ca = "ca.pem"
/// cert = "client-ada.pem"
/// key = "client-ada.key"
/// ```
///
/// With `spread = true` in the file, each load rotates [`nodes`](Self::nodes) to start at a random one. For credentials
/// that are not in files, see [`Client::connect_with`](crate::Client::connect_with).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    /// The addresses of 1 to 64 nodes. The first reachable node is used, so list the nearest first.
    pub nodes: Vec<NodeAddress>,
    /// The PEM file of the trusted CA certificates.
    pub ca: PathBuf,
    /// The PEM file of the client's certificate. The name in the certificate determines the client's role.
    pub cert: PathBuf,
    /// The PEM file of the client's private key. Only its owner and its group may read it.
    pub key: PathBuf,
    /// The total timeout of each call, retries included, in milliseconds from 1 to 3,600,000. For scans and other paged
    /// reads, it limits the time without progress. Default: [`Profile::TIMEOUT_MS_DEFAULT`].
    pub timeout_ms: u64,
}

/// The contents of a profile file, after the check for unknown keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProfileFile {
    #[serde(deserialize_with = "one_or_many")]
    nodes: Vec<String>,
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
    #[serde(default = "default_timeout_ms")]
    timeout_ms: u64,
    #[serde(default)]
    spread: bool,
    #[serde(default, deserialize_with = "placement")]
    placement: Option<PlacementName>,
}

fn placement<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PlacementName>, D::Error> {
    String::deserialize(deserializer)?.parse().map(Some).map_err(D::Error::custom)
}

/// Deserializes a list of addresses, or a single address without brackets.
fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    struct Addresses;

    impl<'de> Visitor<'de> for Addresses {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(r#"a list of addresses, as in nodes = ["127.0.0.1:7401"]"#)
        }

        fn visit_str<E>(self, address: &str) -> Result<Self::Value, E> {
            Ok(vec![address.to_owned()])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, addresses: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(addresses))
        }
    }

    deserializer.deserialize_any(Addresses)
}

const fn default_timeout_ms() -> u64 {
    Profile::TIMEOUT_MS_DEFAULT
}

impl Profile {
    /// The value of [`timeout_ms`](Self::timeout_ms) when none was set. A call then has no total limit, and fails after
    /// 15 s without progress. The extra millisecond distinguishes the default from an explicit 15 s.
    pub const TIMEOUT_MS_DEFAULT: u64 = 15_001;

    /// Creates a profile with the default timeout. Relative paths start at the working directory.
    pub fn new(
        nodes: impl IntoIterator<Item = NodeAddress>,
        ca: impl Into<PathBuf>,
        cert: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
            ca: ca.into(),
            cert: cert.into(),
            key: key.into(),
            timeout_ms: default_timeout_ms(),
        }
    }

    /// Reads a profile file of at most 64 KiB, in UTF-8 or UTF-16.
    ///
    /// # Errors
    /// [`ProfileError`] if the file cannot be read or is invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, ProfileError> {
        let path = path.as_ref();
        let ClientSettings { profile, placement } = ClientSettings::load(path)?;
        profile.unless_placed(placement, path)
    }

    /// A program that ignored the placement would write to the root.
    fn unless_placed(self, placement: Option<PlacementName>, path: &Path) -> Result<Self, ProfileError> {
        placement.map_or(Ok(self), |_| Err(ProfileError::HasPlacement { path: path.to_owned() }))
    }

    /// Reads the profile file whose path is in the environment variable [`PROFILE_ENV`].
    ///
    /// # Errors
    /// [`ProfileError::NotSet`] if the variable is unset or empty. Otherwise as [`Profile::load`].
    pub fn from_env() -> Result<Self, ProfileError> {
        match env::var_os(PROFILE_ENV) {
            Some(path) if !path.is_empty() => Self::load(Path::new(&path)),
            _ => Err(ProfileError::NotSet),
        }
    }

    /// Parses the text of a profile. `path` appears in errors, and relative paths start at its directory.
    ///
    /// # Errors
    /// As [`Profile::load`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, ProfileError> {
        let (profile, placement) = Self::parse_with_placement(text, path)?;
        profile.unless_placed(placement, path)
    }

    pub(crate) fn parse_with_placement(text: &str, path: &Path) -> Result<(Self, Option<PlacementName>), ProfileError> {
        let syntax = |error: toml::de::Error| {
            let polyarch_toml::Explanation { line, message } = polyarch_toml::explain(text, &error);
            ProfileError::Syntax { path: path.to_owned(), detail: message, line }
        };
        check_keys(&toml::from_str(text).map_err(syntax)?, path)?;
        let file: ProfileFile = toml::from_str(text).map_err(syntax)?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let nodes: Result<_, _> = file.nodes.iter().map(|node| node.parse()).collect();
        let mut profile = Self {
            nodes: nodes.map_err(|cause| ProfileError::Address { path: path.to_owned(), cause })?,
            ca: directory.join(file.ca),
            cert: directory.join(file.cert),
            key: directory.join(file.key),
            timeout_ms: file.timeout_ms,
        };
        profile.check(path)?;
        if file.spread {
            let first = random_index() % profile.nodes.len();
            profile.nodes.rotate_left(first);
        }
        Ok((profile, file.placement))
    }

    /// Serializes the profile as TOML. Paths are written unchanged.
    pub fn to_toml(&self) -> String {
        let mut table = toml::Table::new();
        let nodes: Vec<toml::Value> = self.nodes.iter().map(|node| node.as_str().into()).collect();
        table.insert("nodes".to_owned(), nodes.into());
        for (name, path) in [("ca", &self.ca), ("cert", &self.cert), ("key", &self.key)] {
            table.insert(name.to_owned(), path.to_string_lossy().into_owned().into());
        }
        if self.timeout() != Timeout::Default {
            table.insert("timeout_ms".to_owned(), i64::try_from(self.timeout_ms).unwrap_or(i64::MAX).into());
        }
        table.to_string()
    }

    /// Sets the total timeout of each call, limited to the range from 1 ms to one hour.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).clamp(1, TIMEOUT_MS_MAX);
        self
    }

    pub(crate) fn timeout(&self) -> Timeout {
        match self.timeout_ms {
            Self::TIMEOUT_MS_DEFAULT => Timeout::Default,
            timeout_ms => Timeout::Total(Duration::from_millis(timeout_ms)),
        }
    }

    pub(crate) fn credential_files(&self) -> CredentialFiles {
        CredentialFiles { authority: self.ca.clone(), certificate: self.cert.clone(), key: self.key.clone() }
    }

    /// Checks the limits that apply both to a file and to a profile built in code.
    pub(crate) fn check(&self, path: &Path) -> Result<(), ProfileError> {
        check_nodes(&self.nodes, path)?;
        if !(1..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(ProfileError::Timeout {
                path: path.to_owned(),
                timeout_ms: self.timeout_ms,
                max: TIMEOUT_MS_MAX,
            });
        }
        Ok(())
    }
}

/// The error of loading or checking a profile. No request was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProfileError {
    /// No profile was specified.
    #[error("no profile was specified; set {PROFILE_ENV} to the path of a profile file")]
    NotSet,
    /// The file does not exist.
    #[error("{}: the profile does not exist; correct the path, or create the file with `nodes`, `ca`, `cert` and `key`", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The file cannot be read.
    #[error("{}: cannot read the profile: {cause}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// The file is not valid TOML, a key is missing, or a value has the wrong type.
    #[error("{}:{line}: {detail}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// A description of the error.
        detail: String,
        /// The line number, starting at 1.
        line: usize,
    },
    /// The file contains an unknown key.
    #[error("{}: unknown key `{}`; did you mean `{nearest}`?", path.display(), key.escape_debug())]
    UnknownKey {
        /// The file.
        path: PathBuf,
        /// The key.
        key: String,
        /// The most similar valid key.
        nearest: &'static str,
    },
    /// The file selects a placement, for which [`Profile`] has no field. Use [`ClientSettings::load`].
    #[error("{}: this program cannot use `placement`; it must load the profile with `ClientSettings`", path.display())]
    HasPlacement {
        /// The file.
        path: PathBuf,
    },
    /// A node address is invalid.
    #[error("{}: nodes: {cause}", path.display())]
    Address {
        /// The file.
        path: PathBuf,
        /// The invalid address.
        #[source]
        cause: AddressError,
    },
    /// The node list is empty or too long.
    #[error("{}: `nodes` has {len} addresses; it must have 1 to {max}", path.display())]
    Nodes {
        /// The file.
        path: PathBuf,
        /// The number of nodes.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The timeout is out of range.
    #[error("{}: `timeout_ms` is {timeout_ms}; it must be from 1 to {max}", path.display())]
    Timeout {
        /// The file.
        path: PathBuf,
        /// The configured value.
        timeout_ms: u64,
        /// The limit.
        max: u64,
    },
    /// The file contains a table. A profile has only top-level keys.
    #[error("{}: a profile has no tables; remove the header [{}]", path.display(), name.escape_debug())]
    Table {
        /// The file.
        path: PathBuf,
        /// The name of the table.
        name: String,
    },
    /// The file is the configuration of a node.
    #[error("{}: this is a node configuration, not a client profile: it has `data_dir` and no `nodes`", path.display())]
    NodeConfiguration {
        /// The file.
        path: PathBuf,
    },
    /// A path does not exist, and appears to be written for Windows or for a shell.
    #[error("{}: `{key}` {problem}", path.display())]
    InvalidPath {
        /// The file.
        path: PathBuf,
        /// The key whose value is the path.
        key: &'static str,
        /// The cause and the fix.
        problem: &'static str,
    },
}

impl ProfileError {
    fn unknown_key(path: &Path, key: &str) -> Self {
        let shown: String = key.chars().take(80).collect();
        let likeness = |name: &&str| strsim::jaro_winkler(name, &shown.to_lowercase());
        let nearest = KEYS.into_iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
        Self::UnknownKey { path: path.to_owned(), nearest: nearest.expect("there are keys"), key: shown }
    }
}

fn check_keys(file: &toml::Table, path: &Path) -> Result<(), ProfileError> {
    match file.iter().find(|(key, _)| !KEYS.contains(&key.as_str())) {
        None => Ok(()),
        Some(_) if file.contains_key("data_dir") && !file.contains_key("nodes") => {
            Err(ProfileError::NodeConfiguration { path: path.to_owned() })
        }
        Some((name, toml::Value::Table(_))) => {
            Err(ProfileError::Table { path: path.to_owned(), name: name.chars().take(80).collect() })
        }
        Some((key, _)) => Err(ProfileError::unknown_key(path, key)),
    }
}

pub(crate) fn check_nodes(nodes: &[NodeAddress], path: &Path) -> Result<(), ProfileError> {
    match nodes.len() {
        1..=NODES_MAX => Ok(()),
        len => Err(ProfileError::Nodes { path: path.to_owned(), len, max: NODES_MAX }),
    }
}

/// A random index, or 0 if the system has no source of randomness.
pub(crate) fn random_index() -> usize {
    getrandom::u32().map_or(0, |random| random as usize)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "nodes = [\"127.0.0.1:7401\", \"node-2.example:7401\"]\nca = \"ca.pem\"\ncert = \"/c.pem\"\nkey = \"k/c.key\"\n";

    fn parse(text: &str) -> Result<Profile, ProfileError> {
        Profile::parse(text, Path::new("/etc/polyarch/client.toml"))
    }

    #[test]
    fn paths_are_relative_to_the_files_directory_and_the_timeout_has_a_default() {
        let profile = parse(TEXT).unwrap();
        assert_eq!(profile.ca, Path::new("/etc/polyarch/ca.pem"));
        assert_eq!(profile.cert, Path::new("/c.pem"));
        assert_eq!(profile.key, Path::new("/etc/polyarch/k/c.key"));
        assert_eq!(profile.timeout(), Timeout::Default);
        assert_eq!(profile.nodes[1].as_str(), "node-2.example:7401");
    }

    #[test]
    fn a_timeout_in_the_file_is_a_total_and_the_default_is_not_written() {
        let explicit = parse(&format!("{TEXT}timeout_ms = 15000")).unwrap();
        assert_eq!(explicit.timeout(), Timeout::Total(Timeout::Default.duration()));
        assert!(!parse(TEXT).unwrap().to_toml().contains("timeout_ms"));
    }

    #[test]
    fn nodes_keep_their_order_unless_the_file_spreads_the_load() {
        let firsts = |extra: &str| -> std::collections::BTreeSet<_> {
            (0..64).map(|_| parse(&format!("{TEXT}{extra}")).unwrap().nodes[0].to_string()).collect()
        };
        assert_eq!(firsts(""), ["127.0.0.1:7401".to_owned()].into());
        assert_eq!(firsts("spread = true").len(), 2);
    }

    #[test]
    fn a_profile_is_read_as_it_was_written() {
        let profile = Profile { timeout_ms: 70, ..parse(TEXT).unwrap() };
        assert_eq!(parse(&profile.to_toml()).unwrap(), profile);
    }

    #[test]
    fn an_error_names_the_file_and_what_to_do() {
        for (text, expected) in [
            (format!("{TEXT}timeout = 1"), "unknown key `timeout`; did you mean `timeout_ms`?"),
            (format!("{TEXT}node = 1"), "did you mean `nodes`?"),
            (format!("{TEXT}\"node\\ns\" = 1"), r"unknown key `node\ns`"),
            (TEXT.replace("ca =", "c ="), "did you mean `ca`?"),
            (TEXT.replace("ca = \"ca.pem\"\n", ""), "missing field `ca`"),
            (TEXT.replace("127.0.0.1:7401", "127.0.0.1"), "nodes: `127.0.0.1` is not a node address"),
            (TEXT.replace("\"127.0.0.1:7401\", \"node-2.example:7401\"", ""), "it must have 1 to 64"),
            (format!("{TEXT}timeout_ms = 0"), "`timeout_ms` is 0; it must be from 1"),
            (format!("{TEXT}timeout_ms = \"soon\""), "client.toml:5: invalid type"),
            (format!("{TEXT}]"), "client.toml:5: "),
        ] {
            let error = parse(&text).unwrap_err().to_string();
            assert!(error.starts_with("/etc/polyarch/client.toml:"), "{error}");
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn a_file_that_is_not_there_or_not_a_profile_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.toml");
        assert!(matches!(Profile::load(&path), Err(ProfileError::Missing { path: named }) if named == path));
        std::fs::write(&path, vec![b' '; usize::try_from(crate::settings::FILE_BYTES_MAX).unwrap() + 1]).unwrap();
        assert!(matches!(Profile::load(&path), Err(ProfileError::Unreadable { .. })));
        std::fs::write(&path, TEXT).unwrap();
        assert_eq!(Profile::load(&path).unwrap().ca, directory.path().join("ca.pem"));
    }

    proptest! {
        #[test]
        fn any_text_is_a_profile_or_an_error(text in ".{0,200}") {
            let _ = parse(&text);
        }

        #[test]
        fn any_change_of_a_profile_is_a_profile_or_an_error(
            at in any::<prop::sample::Index>(), cut in 0usize..20, insert in ".{0,20}"
        ) {
            let chars: Vec<char> = TEXT.chars().collect();
            let at = at.index(chars.len());
            let rest = chars.iter().skip(at + cut);
            let text: String = chars[..at].iter().copied().chain(insert.chars()).chain(rest.copied()).collect();
            if let Ok(profile) = parse(&text) {
                prop_assert!(!profile.nodes.is_empty());
                prop_assert_eq!(parse(&profile.to_toml()).unwrap(), profile);
            }
        }
    }
}
