//! Settings in environment variables: their names, and the syntax of their values.

use std::ffi::OsStr;

use toml::Value;

use super::{ConfigError, keys};

const PREFIX: &str = "POLYARCH_";
/// The variables of client commands and of the manual's programs, which may run in a node's environment.
const OF_CLIENTS: [&str; 2] = ["POLYARCH_PROFILE", "POLYARCH_TOKEN"];
/// The settings whose values are lists.
const LISTS: &[&str] = &[
    "advertise",
    "peers",
    "roles.admin",
    "roles.write",
    "roles.read",
    "redis.cache_databases",
    "http.allowed_hosts",
    "http.allowed_origins",
    "http.jwt.required_claims",
    "http.jwt.rejected_claims",
    "http.jwt.read",
    "http.jwt.write",
    "bootstrap.voters",
];
/// The beginning of a PEM file, as text and in Base64.
const PEM_STARTS: [&str; 2] = ["-----BEGIN", "LS0tLS1CRUdJT"];
/// The similarity above which a variable is suggested for an unknown one.
const SIMILARITY_MIN: f64 = 0.75;

/// The variable of a setting: `POLYARCH_HTTP_TLS` for `http.tls`.
pub(super) fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_uppercase())
}

/// The setting of a variable.
pub(super) fn key_of(variable: &OsStr) -> Option<String> {
    keys::names().find(|key| *variable == *variable_of(key))
}

/// Reads the variable of a setting. An empty value leaves the setting unset, unless it is a list.
pub(super) fn value_of(key: &str, value: &OsStr) -> Result<Option<Value>, ConfigError> {
    let invalid = |problem: &str| ConfigError::Variable { name: variable_of(key), problem: problem.to_owned() };
    let text = value.to_str().ok_or_else(|| invalid("the value is not UTF-8"))?.trim();
    // Any later error would quote the private key as a path.
    if PEM_STARTS.iter().any(|start| text.contains(start)) {
        return Err(invalid("the value is the content of a PEM file; pass the path of the file instead"));
    }
    if text.starts_with(['"', '\'']) || text.starts_with("[\"") || text.starts_with("['") || text == "[]" {
        return Err(invalid("write the value without quotes, and a list without brackets, as in a,b,c"));
    }
    if LISTS.contains(&key) {
        let elements: Vec<&str> = text.split(',').map(str::trim).filter(|element| !element.is_empty()).collect();
        return Ok(Some(elements.into()));
    }
    if text.is_empty() {
        return Ok(None);
    }
    // Other numbers stay text until their type is known. figment would round a fraction to 32 bits.
    Ok(Some(match text.parse() {
        Ok(fraction) if key.contains("_percent") => Value::Float(fraction),
        _ => text.into(),
    }))
}

/// The error for a variable that has the prefix of the settings and no meaning. It omits the value, which may be secret.
pub(super) fn unknown(variable: &OsStr, value: &OsStr) -> Option<ConfigError> {
    let name = variable.to_string_lossy();
    let upper = name.to_uppercase();
    let rest = upper.strip_prefix(PREFIX)?;
    if OF_CLIENTS.contains(&&*name) || key_of(variable).is_some() || is_service_link(&upper, &value.to_string_lossy()) {
        return None;
    }
    if cfg!(feature = "seeded-bugs") && name == "POLYARCH_SEEDED_BUG" {
        return None;
    }
    let similarity = |known: &String| strsim::jaro_winkler(rest, &known[PREFIX.len()..]);
    let nearest = keys::names().map(|key| variable_of(&key)).max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
    let problem = match nearest.filter(|nearest| similarity(nearest) > SIMILARITY_MIN) {
        Some(nearest) => format!("unknown setting; did you mean {nearest}?"),
        None => "unknown setting".to_owned(),
    };
    Some(ConfigError::Variable { name: name.into_owned(), problem })
}

/// Whether Kubernetes sets this variable for a Service whose name begins with `polyarch`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |text: &str| ["tcp", "udp", "sctp"].iter().any(|protocol| protocol.eq_ignore_ascii_case(text));
    let words: Vec<&str> = name.split('_').collect();
    let is_of_port = |words: &[&str]| words[0] == "PORT" && words[1].parse::<u16>().is_ok() && is_protocol(words[2]);
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || words.windows(3).any(is_of_port)
        || (name.ends_with("_PORT") && value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)))
}
