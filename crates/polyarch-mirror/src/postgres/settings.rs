//! libpq's URLs, variables and password file. tokio-postgres reads no variables, and rejects URLs that verify TLS.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use crate::error::{MirrorError, describe};

/// Each parameter with its variable.
const PARAMETERS: [(&str, &str); 16] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
];
/// Ignoring one of these could weaken the checks of the server.
const UNSUPPORTED: [&str; 4] = ["PGSERVICE", "PGSSLCRL", "PGSSLCRLDIR", "PGREQUIREAUTH"];
const SOCKET_DIRECTORY: &str = "/var/run/postgresql";
/// They detect a server that has vanished within a minute.
const DEFAULTS: &str = "application_name=polyarch-mirror connect_timeout=10 keepalives_idle=15 keepalives_interval=5 \
    tcp_user_timeout=45000";

/// It has no `Debug`, because it contains the password.
pub(super) struct Settings {
    values: BTreeMap<String, String>,
    home: Option<String>,
    login: Option<String>,
}

impl Settings {
    /// The URL overrides the variables.
    pub(super) fn read(url: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> Result<Self, MirrorError> {
        for name in UNSUPPORTED {
            if variable(name).is_some_and(|value| !value.is_empty()) {
                return Err(invalid(format!("{name} is not supported; unset it to connect without it")));
            }
        }
        let mut settings = Self { values: BTreeMap::new(), home: variable("HOME"), login: variable("USER") };
        for (parameter, name) in PARAMETERS {
            settings.set(parameter, &variable(name).unwrap_or_default());
        }
        if let Some(url) = url {
            settings.read_url(url)?;
        }
        if settings.get("host").is_none() {
            let host = settings.get("hostaddr").unwrap_or(SOCKET_DIRECTORY).to_owned();
            settings.set("host", &host);
        }
        Ok(settings)
    }

    pub(super) fn get(&self, parameter: &str) -> Option<&str> {
        self.values.get(parameter).map(String::as_str)
    }

    fn set(&mut self, parameter: &str, value: &str) {
        if !value.is_empty() {
            self.values.insert(parameter.to_owned(), value.to_owned());
        }
    }

    /// The file of a parameter, or its default in the home directory if that exists.
    pub(super) fn file(&self, parameter: &str, default: &str) -> Option<PathBuf> {
        let default = self.home.as_ref().map(|home| Path::new(home).join(default));
        self.get(parameter).map(PathBuf::from).or(default.filter(|path| path.exists()))
    }

    /// Errors quote nothing, because any part of a malformed URL can belong to the password.
    fn read_url(&mut self, url: &str) -> Result<(), MirrorError> {
        let Some(("postgres" | "postgresql", rest)) = url.split_once("://") else {
            return Err(invalid("expected a URL such as postgresql://USER@HOST/DATABASE"));
        };
        let (rest, query) = split(rest, '?');
        let (authority, database) = split(rest, '/');
        if database.contains('@') || query.contains('@') {
            return Err(invalid("in the URL's values, write @ as %40, / as %2F and ? as %3F"));
        }
        let (login, addresses) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = split(login, ':');
        let (hosts, ports): (Vec<_>, Vec<_>) = addresses.split(',').map(host_and_port).unzip();
        let hosts = hosts.join(",");
        let ports = ports.join(",");
        let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
        let known = PARAMETERS.map(|(parameter, _)| parameter);
        for (parameter, value) in parts.into_iter().chain(query.split_terminator('&').map(|pair| split(pair, '='))) {
            if !known.contains(&parameter) {
                return Err(invalid(format!("the URL can have only the parameters {}", known.join(", "))));
            }
            let value = percent_decode_str(value).decode_utf8().map_err(|_| invalid("the URL is not UTF-8"))?;
            self.set(parameter, &value);
        }
        Ok(())
    }

    /// All settings except those of TLS.
    pub(super) fn config(&self) -> Result<Config, MirrorError> {
        let mut text = DEFAULTS.to_owned();
        for (parameter, value) in &self.values {
            if !parameter.starts_with("ssl") && parameter != "passfile" {
                text += &format!(" {parameter}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
            }
        }
        let mut config: Config = text.parse().map_err(|error| invalid(describe(&error)))?;
        if let Some(path) = self.file("passfile", ".pgpass").filter(|_| config.get_password().is_none()) {
            let lines = fs::read_to_string(&path).map_err(|error| invalid(format!("{}: {error}", path.display())))?;
            if let Some(password) = lines.lines().find_map(|line| self.password_in(line)) {
                config.password(password);
            }
        }
        Ok(config)
    }

    /// The password in a line of the password file, if the line matches the first host.
    fn password_in(&self, line: &str) -> Option<String> {
        let mut fields = vec![String::new()];
        let mut characters = line.chars();
        while let Some(character) = characters.next() {
            match character {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(characters.next().unwrap_or('\\')),
                _ => fields.last_mut()?.push(character),
            }
        }
        let first = |parameter| self.get(parameter)?.split(',').next().filter(|value| !value.is_empty());
        let host = first("host").filter(|host| *host != SOCKET_DIRECTORY).unwrap_or("localhost");
        let user = self.get("user").or(self.login.as_deref()).unwrap_or_default();
        let own = [host, first("port").unwrap_or("5432"), self.get("dbname").unwrap_or(user), user];
        let is_match = fields.iter().zip(own).all(|(field, own)| field == "*" || field == own);
        fields.into_iter().nth(4).filter(|_| is_match)
    }
}

fn split(text: &str, separator: char) -> (&str, &str) {
    text.split_once(separator).unwrap_or((text, ""))
}

fn host_and_port(address: &str) -> (&str, &str) {
    match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => split(address, ':'),
    }
}

pub(super) fn invalid(cause: impl Into<String>) -> MirrorError {
    MirrorError::Settings(cause.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<Settings, MirrorError> {
        Settings::read(Some(url), |name| ["PGPORT", "PGUSER"].contains(&name).then(|| "7".to_owned()))
    }

    #[test]
    fn variables_supply_what_the_url_omits() {
        let config = read("postgres://ada:a%2F'@\\b@db/shop?sslmode=verify-full").unwrap().config().unwrap();
        assert_eq!((config.get_user(), config.get_dbname()), (Some("ada"), Some("shop")));
        assert_eq!(config.get_password().unwrap(), b"a/'@\\b");
        assert_eq!(config.get_ports(), [7]);
        let several = read("postgresql://[::1]:1,b:2").unwrap();
        assert_eq!((several.get("host"), several.get("port")), (Some("::1,b"), Some("1,2")));
    }

    #[test]
    fn the_error_of_a_malformed_url_has_no_part_of_the_password() {
        for url in [
            "password=secret",
            "postgres://ada:1/secret@db",
            "postgres://ada:1?secret@db",
            "postgres://ada:secret",
            "postgres://db?password=a&secret",
        ] {
            let error = read(url).and_then(|settings| settings.config()).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }

    #[test]
    fn unsupported_security_settings_are_refused() {
        for set in UNSUPPORTED {
            let result = Settings::read(Some("postgres://db"), |name| (name == set).then(|| "a".to_owned()));
            assert!(result.is_err_and(|error| error.to_string().contains(set)), "{set}");
        }
    }

    #[test]
    fn the_password_file_has_wildcards_and_escapes() {
        let settings = read("postgres://ada@db/shop").unwrap();
        assert_eq!(settings.password_in(r"db:7:*:ada:a\:b\\").unwrap(), r"a:b\");
        for line in ["db:5432:*:ada:a", "*:*:*:bob:a", "#db:*:*:*:a", "db", ""] {
            assert_eq!(settings.password_in(line), None, "{line}");
        }
    }
}
