//! What the node's parser reveals about a setting: its default, and in its errors the values that it accepts.

use std::ffi::OsStr;
use std::path::Path;

use polyarch_node::{ConfigError, ConfigSource, NodeSettings};

const REQUIRED: [&str; 5] = ["data_dir = 'd'", "listen = '127.0.0.1:1'", "ca = 'a'", "cert = 'c'", "key = 'k'"];

/// Parsed settings, or a part of them, as `{:#?}` prints it. The structs do not implement `Serialize`.
#[derive(Default)]
pub(super) struct Value(String);

impl Value {
    pub(super) fn of_smallest_file() -> Self {
        Self(format!("{:#?}", smallest_file()))
    }

    pub(super) fn of_placement_storage() -> Self {
        Self(format!("{:#?}", smallest_file().for_placement(&"eu".parse().unwrap()).config.storage))
    }

    /// The value of a field of this struct. It is empty if there is no such field.
    pub(super) fn field(&self, name: &str) -> Self {
        let start = format!("{name}: ");
        let lines = self.0.lines().filter_map(|line| line.strip_prefix("    "));
        let mut lines = lines.skip_while(|line| !line.starts_with(&start));
        let first = lines.next().map(|line| &line[start.len()..]);
        let rest = lines.take_while(|line| line.starts_with([' ', '}', ']', ')']));
        Self(first.into_iter().chain(rest).collect::<Vec<_>>().join("\n"))
    }

    /// The value in TOML, unless it is unset. The variant of an enum becomes one of `choices`.
    pub(super) fn literal(&self, choices: &[String]) -> Option<String> {
        let joined: String = self.0.lines().map(str::trim).collect();
        let text = joined.trim_end_matches(',').replace(",]", "]");
        if text.is_empty() || text == "None" {
            return None;
        }
        let choice = choices.iter().find(|choice| choice.replace('-', "").eq_ignore_ascii_case(&text));
        Some(choice.map_or(text, |choice| format!("\"{choice}\"")))
    }
}

/// The environment variable of a setting, if it has one.
pub(crate) fn variable(key: &str) -> Option<String> {
    let name = format!("POLYARCH_{}", key.replace('.', "_").to_uppercase());
    ConfigSource::is_setting(OsStr::new(&name)).then_some(name)
}

/// Whether a file may have this setting or table.
pub(super) fn is_known(key: &str) -> bool {
    !matches!(parse_with(key, "{}"), Err(ConfigError::UnknownKey { .. } | ConfigError::MisplacedKey { .. }))
}

/// The texts that a setting accepts, if it is an enum.
pub(super) fn choices(key: &str) -> Vec<String> {
    let error = error_with(key, "'?'");
    let expected = error.split_once("unknown variant `?`").map_or("", |(_, expected)| expected);
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// ` from MIN to MAX`, if a number has limits other than those of its type.
pub(super) fn range(key: &str) -> Option<String> {
    [i64::MAX, u32::MAX.into()].into_iter().find_map(|large| {
        let error = error_with(key, &large.to_string());
        let (min, rest) = error.split_once(" from ")?.1.split_once(" to ")?;
        let max = rest.split([' ', ',']).next()?;
        Some(format!(" from {} to {}", grouped(min), grouped(max)))
    })
}

/// Separates the thousands of an integer.
fn grouped(number: &str) -> String {
    if number.len() <= 3 || number.contains('.') {
        return number.to_owned();
    }
    let (thousands, rest) = number.split_at(number.len() - 3);
    format!("{},{rest}", grouped(thousands))
}

fn smallest_file() -> NodeSettings {
    NodeSettings::parse(&REQUIRED.join("\n"), Path::new("node.toml")).expect("these are all required settings")
}

fn parse_with(key: &str, value: &str) -> Result<NodeSettings, ConfigError> {
    let others: Vec<&str> = REQUIRED.into_iter().filter(|line| !line.starts_with(&format!("{key} ="))).collect();
    NodeSettings::parse(&format!("{}\n{key} = {value}", others.join("\n")), Path::new("node.toml"))
}

fn error_with(key: &str, value: &str) -> String {
    parse_with(key, value).err().map(|error| error.to_string()).unwrap_or_default()
}
