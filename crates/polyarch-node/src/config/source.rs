//! The layers of a node's configuration: an optional file, and environment variables that override it.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use figment::Figment;
use figment::error::Kind;
use figment::providers::Serialized;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::environment::{self, variable_of};
use super::placeholders::Placeholders;
use super::settings::{self, NodeSettings};
use super::{ConfigError, keys};

/// With `{server_id}`, every node would be the founder. In the other settings, braces enclose the claims of a JWT.
const WITHOUT_PLACEHOLDERS: [&str; 4] = ["bootstrap.founder", "http.jwt.read", "http.jwt.write", "http.jwt.placement"];

/// Where a node's settings come from: a file, `POLYARCH_` environment variables, or both.
///
/// The variable of `http.tls` is `POLYARCH_HTTP_TLS`, and it overrides the file. Text values may contain `{hostname}`,
/// `{ordinal}` and `{server_id}`.
///
/// ```no_run
/// # fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let source = polyarch_node::ConfigSource::new(None, std::env::vars_os(), "polyarch-0");
/// let node = polyarch_node::Node::builder().start_with(&source.load()?)?;
/// # Ok(())
/// # }
/// ```
// No `Debug`, because the variables may hold secrets.
#[derive(Clone)]
pub struct ConfigSource {
    file: Option<PathBuf>,
    variables: Vec<(OsString, OsString)>,
    hostname: String,
}

/// The merged layers.
struct Merged<'a> {
    file: Option<&'a Path>,
    /// The settings that the file has, and those that variables set.
    in_file: Table,
    in_variables: BTreeSet<String>,
    table: Table,
}

impl ConfigSource {
    /// A source with these variables, of which those without the prefix `POLYARCH_` are ignored.
    pub fn new(file: Option<&Path>, variables: impl IntoIterator<Item = (OsString, OsString)>, hostname: &str) -> Self {
        Self {
            file: file.map(Path::to_owned),
            variables: variables.into_iter().collect(),
            hostname: hostname.to_owned(),
        }
    }

    /// Whether the environment variable of this name is a setting.
    pub fn is_setting(variable: &OsStr) -> bool {
        environment::key_of(variable).is_some()
    }

    /// An error for each `POLYARCH_` variable that is no setting. `POLYARCH_PROFILE`, `POLYARCH_TOKEN` and the service
    /// links of Kubernetes are exempt.
    pub fn unknown_variables(&self) -> Vec<ConfigError> {
        self.variables.iter().filter_map(|(name, value)| environment::unknown(name, value)).collect()
    }

    /// Reads and checks the settings. A relative path starts at the file's directory, or in a variable at the working
    /// directory. [Unknown variables](Self::unknown_variables) are ignored.
    ///
    /// # Errors
    /// As [`NodeSettings::load`], and if a variable is invalid or a required setting is missing.
    pub fn load(&self) -> Result<NodeSettings, ConfigError> {
        let mut merged = self.merge()?;
        merged.expand(&self.hostname)?;
        match merged.file {
            // The errors of a plain file have line numbers.
            Some(file) if merged.in_variables.is_empty() && merged.table == merged.in_file => NodeSettings::load(file),
            _ => merged.settings(),
        }
    }

    fn merge(&self) -> Result<Merged<'_>, ConfigError> {
        let file = self.file.as_deref();
        let in_file = file.map(settings::read_table).transpose()?.unwrap_or_default();
        let mut layers = Figment::from(Serialized::defaults(&in_file));
        let mut in_variables = BTreeSet::new();
        for (name, value) in &self.variables {
            if let Some(key) = environment::key_of(name)
                && let Some(value) = environment::value_of(&key, value)?
            {
                layers = layers.merge(Serialized::default(&key, value));
                in_variables.insert(key);
            }
        }
        let mut merged = Merged { file, in_file, in_variables, table: Table::new() };
        merged.table = layers.extract().map_err(|error| merged.malformed(None, &error))?;
        Ok(merged)
    }
}

impl Merged<'_> {
    fn expand(&mut self, hostname: &str) -> Result<(), ConfigError> {
        let placeholders = Placeholders::new(hostname, &self.section("replica")?);
        for key in keys::names().filter(|key| !WITHOUT_PLACEHOLDERS.contains(&key.as_str())) {
            let mut path = key.split('.');
            let outermost = path.next().and_then(|name| self.table.get_mut(name));
            let value = outermost.and_then(|value| path.try_fold(value, |table, name| table.get_mut(name)));
            if let Some(Err(problem)) = value.map(|value| placeholders.expand(value)) {
                return Err(self.invalid(&key, &problem));
            }
        }
        Ok(())
    }

    fn settings(&self) -> Result<NodeSettings, ConfigError> {
        let mut rest = self.table.clone();
        rest.retain(|name, _| !settings::OWN_TABLES.contains(&name));
        let storage = rest.get_mut("storage").and_then(Value::as_table_mut);
        let log_hours_min = match storage.and_then(|storage| storage.remove(settings::LOG_HOURS_MIN_KEY)) {
            Some(value) => {
                let alone = Table::from_iter([(settings::LOG_HOURS_MIN_KEY.to_owned(), value)]);
                self.read::<StorageRest>(Some("storage"), &Value::Table(alone))?.log_hours_min
            }
            None => settings::LOG_HOURS_MIN_DEFAULT,
        };
        let mut settings = NodeSettings {
            config: self.read(None, &Value::Table(rest))?,
            network: self.section("network")?,
            cluster: self.section("cluster")?,
            watch: self.section("watch")?,
            indexes: self.section("indexes")?,
            host: self.section("host")?,
            certificates: self.section("certificates")?,
            redis: self.section("redis")?,
            http: self.section("http")?,
            bootstrap: self.section("bootstrap")?,
            placement_storage: self.section("placement_storage")?,
            log_hours_min,
            may_leave_sled: false,
        };
        let directory = self.file.and_then(Path::parent).unwrap_or(Path::new(""));
        let base = |key: &str| if self.in_variables.contains(key) { Path::new("") } else { directory };
        let checked = settings.validate().and_then(|()| settings.resolve_paths(base));
        checked.map_err(|(key, problem)| self.invalid(key, &problem))?;
        settings.fit_defaults(&self.table);
        Ok(settings)
    }

    /// A missing table has its defaults.
    fn section<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, ConfigError> {
        self.table.get(name).map_or_else(|| Ok(T::default()), |table| self.read(Some(name), table))
    }

    /// Variables are text, which becomes a number or a Boolean where a setting has that type.
    fn read<T: DeserializeOwned>(&self, table: Option<&str>, value: &Value) -> Result<T, ConfigError> {
        Figment::from(Serialized::defaults(value)).extract_lossy().map_err(|error| self.malformed(table, &error))
    }

    fn malformed(&self, table: Option<&str>, error: &figment::Error) -> ConfigError {
        let path = table.into_iter().chain(error.path.iter().map(String::as_str));
        let mut key: Vec<&str> = path.filter(|part| part.parse::<usize>().is_err()).collect();
        if let Kind::MissingField(field) = &error.kind {
            key.push(field);
            return self.invalid(&key.join("."), "is required");
        }
        self.invalid(&key.join("."), &format!("is invalid: {}", error.kind))
    }

    /// The error names the layer that has the setting. `key` may also be a whole table.
    fn invalid(&self, key: &str, problem: &str) -> ConfigError {
        let is_part = |set: &&String| *set == key || set.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
        let variables: Vec<String> = self.in_variables.iter().filter(is_part).map(|key| variable_of(key)).collect();
        if !variables.is_empty() {
            return ConfigError::Variable { name: variables.join(", "), problem: format!("`{key}` {problem}") };
        }
        match self.file {
            Some(path) if has_key(&self.in_file, key) => {
                ConfigError::Malformed { path: path.to_owned(), message: format!("`{key}` {problem}") }
            }
            _ => ConfigError::Unset { key: key.to_owned(), variable: variable_of(key), problem: problem.to_owned() },
        }
    }
}

/// The keys of `[storage]` that `StorageConfig` has no field for.
#[derive(serde::Deserialize)]
struct StorageRest {
    log_hours_min: u32,
}

pub(super) fn has_key(file: &Table, key: &str) -> bool {
    match key.split_once('.') {
        Some((table, key)) => file.get(table).and_then(Value::as_table).is_some_and(|table| has_key(table, key)),
        None => file.contains_key(key),
    }
}
