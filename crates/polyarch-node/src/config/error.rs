//! The errors of a configuration file.

use std::path::{Path, PathBuf};

/// The error of loading or checking a configuration file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The file contains an unknown setting.
    #[error("{path}: unknown setting `{}`{}", key.escape_debug(), nearest.as_ref().map(|n| format!("; did you mean `{n}`?")).unwrap_or_default())]
    UnknownKey {
        /// The file.
        path: PathBuf,
        /// The key, prefixed with its table.
        key: String,
        /// The most similar setting.
        nearest: Option<String>,
    },
    /// The file is not valid TOML, a required setting is missing, or a value has the wrong type.
    #[error("{path}: {message}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line and the cause.
        message: String,
    },
    /// A setting has an invalid value.
    #[error("{path}: `{key}` {problem}")]
    OutOfRange {
        /// The file.
        path: PathBuf,
        /// The key, prefixed with its table.
        key: &'static str,
        /// A description of the error.
        problem: String,
    },
    /// A setting is in the wrong table.
    #[error("{path}: `{key}` is in the wrong place; write it {place}")]
    MisplacedKey {
        /// The file.
        path: PathBuf,
        /// The key, prefixed with the table that it was found in.
        key: String,
        /// Where the setting belongs, such as `under [storage]`.
        place: String,
    },
    /// An environment variable is unknown, or has an invalid value.
    #[error("{}: {problem}", name.escape_debug())]
    Variable {
        /// The variable.
        name: String,
        /// A description of the error.
        problem: String,
    },
    /// A setting that neither the file nor a variable sets is required, or does not fit the others.
    #[error("`{key}` {problem}; set {variable}, or `{key}` in a configuration file")]
    Unset {
        /// The key, prefixed with its table.
        key: String,
        /// Its environment variable.
        variable: String,
        /// A description of the error.
        problem: String,
    },
}

impl ConfigError {
    pub(crate) fn malformed(path: &Path, text: &str, error: &toml::de::Error) -> Self {
        let polyarch_toml::Explanation { line, message } = polyarch_toml::explain(text, error);
        Self::Malformed { path: path.to_owned(), message: format!("line {line}: {message}") }
    }
}
