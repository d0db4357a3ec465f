//! Detection of misspelt settings and of settings in the wrong table.

use std::path::Path;

use super::{ConfigError, SECTIONS, TOP_LEVEL};

/// The Jaro-Winkler similarity above which a setting is suggested for an unknown key.
const SIMILARITY_MIN: f64 = 0.7;
/// What a setting's similarity loses if it belongs to another table than the unknown key.
const OTHER_TABLE_PENALTY: f64 = 0.15;

/// A key, and the table that contains it. The table is `None` at the top level.
#[derive(Clone, Copy, PartialEq)]
struct Setting<'a> {
    table: Option<&'a str>,
    key: &'a str,
}

impl ConfigError {
    /// Fails for the first key of `file` that is not a setting of its table.
    pub(crate) fn check_keys(path: &Path, file: &toml::Table) -> Result<(), Self> {
        let Some(unknown) = first_unknown(None, file) else {
            return Ok(());
        };
        let path = path.to_owned();
        if file.contains_key("nodes") && !file.contains_key("data_dir") {
            let message = "this is a client profile, not a node configuration: it has `nodes` and no `data_dir`";
            return Err(Self::Malformed { path, message: message.to_owned() });
        }
        if let Some(source) = unknown.source() {
            return Err(Self::Malformed { path, message: format!("`{}` is not a setting; {source}", unknown.name()) });
        }
        let places: Vec<_> = known().filter(|known| known.key == unknown.key).map(Setting::place).collect();
        Err(match places.is_empty() {
            true => Self::UnknownKey { path, key: unknown.name(), nearest: unknown.nearest().map(Setting::name) },
            false => Self::MisplacedKey { path, key: unknown.name(), place: places.join(", or ") },
        })
    }
}

impl Setting<'_> {
    fn name(self) -> String {
        self.table.map_or_else(|| self.key.to_owned(), |table| format!("{table}.{}", self.key))
    }

    /// What determines a value that operators expect among the settings.
    fn source(self) -> Option<&'static str> {
        match self.key {
            "server_id" => Some("the server id is in the certificate `cert`, from `polyarch certs node --server-id N`"),
            "topology" => Some("use `polyarch topology set`, or for a new cluster write `topology` under [bootstrap]"),
            _ => None,
        }
    }

    /// Where a known setting must be written.
    fn place(self) -> String {
        match self.table {
            _ if is_table(&self.name()) => format!("in a separate table, [{}]", self.name()),
            Some(table) => format!("under [{table}]"),
            None => "at the top of the file, before the first table".to_owned(),
        }
    }

    fn nearest(self) -> Option<Setting<'static>> {
        // Longer keys resemble no setting, and comparing them is slow.
        let key: String = self.key.to_lowercase().chars().take(80).collect();
        let similarity = |known: Setting| {
            let penalty = match known.table {
                table if table == self.table => 0.0,
                // It has the keys of `[storage]`, which is the likelier intention.
                Some("placement_storage") => 2.0 * OTHER_TABLE_PENALTY,
                _ => OTHER_TABLE_PENALTY,
            };
            strsim::jaro_winkler(&key, known.key) - penalty
        };
        let nearest = known().max_by(|a, b| similarity(*a).total_cmp(&similarity(*b)));
        nearest.filter(|nearest| similarity(*nearest) > SIMILARITY_MIN)
    }
}

/// The names of all settings that have a value, each prefixed with its table.
pub(super) fn names() -> impl Iterator<Item = String> {
    known().map(Setting::name).filter(|name| !is_table(name))
}

/// Searches the table of this name, and the tables within it.
fn first_unknown<'a>(table: Option<&'a str>, contents: &'a toml::Table) -> Option<Setting<'a>> {
    contents.iter().find_map(|(key, value)| {
        let setting = Setting { table, key };
        if !known().any(|known| known == setting) {
            return Some(setting);
        }
        let (inner, _) = SECTIONS.iter().find(|(inner, _)| *inner == setting.name())?;
        first_unknown(Some(inner), value.as_table()?)
    })
}

fn known<'a>() -> impl Iterator<Item = Setting<'a>> {
    let in_tables =
        SECTIONS.iter().flat_map(|(table, keys)| keys.iter().map(|key| Setting { table: Some(table), key }));
    TOP_LEVEL.iter().map(|key| Setting { table: None, key }).chain(in_tables)
}

fn is_table(name: &str) -> bool {
    SECTIONS.iter().any(|(table, _)| *table == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_id_and_a_topology_lead_to_where_they_are_set() {
        let check = |text: &str| ConfigError::check_keys(Path::new("node.toml"), &text.parse().unwrap());
        assert!(check("server_id = 1").unwrap_err().to_string().contains("is in the certificate"));
        assert!(check("topology = 'ring'").unwrap_err().to_string().contains("`polyarch topology set`"));
        assert!(check("[bootstrap]\ntopology = 'ring'").is_ok());
    }
}
