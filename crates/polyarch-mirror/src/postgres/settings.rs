//! libpq's parameters, variables and files. tokio-postgres reads no variables or files, and no crate that does has TLS.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use tokio_postgres::Config;

use super::conninfo::{self, Pairs};
use crate::error::{MirrorError, describe};

/// What the mirror does with a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// tokio-postgres takes it.
    Passed,
    /// This crate reads it, or it has no effect here.
    Own,
    /// Ignoring it could weaken the checks of the server, unless it has one of these values.
    Only(&'static [&'static str]),
}

/// Each parameter with its variable.
const PARAMETERS: [(&str, &str, Use); 44] = [
    ("host", "PGHOST", Use::Own),
    ("hostaddr", "PGHOSTADDR", Use::Own),
    ("port", "PGPORT", Use::Own),
    ("dbname", "PGDATABASE", Use::Passed),
    ("user", "PGUSER", Use::Passed),
    ("password", "PGPASSWORD", Use::Passed),
    ("passfile", "PGPASSFILE", Use::Own),
    ("service", "PGSERVICE", Use::Own),
    ("options", "PGOPTIONS", Use::Passed),
    ("application_name", "PGAPPNAME", Use::Passed),
    ("fallback_application_name", "", Use::Own),
    ("client_encoding", "", Use::Own),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Use::Passed),
    ("keepalives", "", Use::Passed),
    ("keepalives_idle", "", Use::Passed),
    ("keepalives_interval", "", Use::Passed),
    ("keepalives_count", "", Use::Passed),
    ("tcp_user_timeout", "", Use::Passed),
    ("target_session_attrs", "PGTARGETSESSIONATTRS", Use::Passed),
    ("load_balance_hosts", "", Use::Own),
    ("channel_binding", "PGCHANNELBINDING", Use::Passed),
    ("sslmode", "PGSSLMODE", Use::Own),
    ("requiressl", "PGREQUIRESSL", Use::Own),
    ("sslnegotiation", "PGSSLNEGOTIATION", Use::Passed),
    ("sslrootcert", "PGSSLROOTCERT", Use::Own),
    ("sslcert", "PGSSLCERT", Use::Own),
    ("sslkey", "PGSSLKEY", Use::Own),
    ("sslpassword", "", Use::Own),
    ("sslcertmode", "PGSSLCERTMODE", Use::Only(&["allow", "disable"])),
    ("sslsni", "PGSSLSNI", Use::Own),
    ("sslcompression", "", Use::Own),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Use::Own),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Use::Own),
    ("sslcrl", "PGSSLCRL", Use::Only(&[])),
    ("sslcrldir", "PGSSLCRLDIR", Use::Only(&[])),
    ("gssencmode", "PGGSSENCMODE", Use::Only(&["disable", "prefer"])),
    ("krbsrvname", "", Use::Own),
    ("gsslib", "", Use::Own),
    ("gssdelegation", "", Use::Own),
    ("require_auth", "PGREQUIREAUTH", Use::Only(&[])),
    ("requirepeer", "PGREQUIREPEER", Use::Only(&[])),
    ("replication", "", Use::Only(&["0", "false", "off", "no"])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Use::Only(&["3.0"])),
    ("max_protocol_version", "", Use::Own),
];
/// Those of the distributions, and of a server that was built from its source.
const SOCKET_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];
/// They detect a server that has vanished within a minute.
const DEFAULTS: &str = "application_name=polyarch-mirror connect_timeout=10 keepalives_idle=15 keepalives_interval=5 \
    tcp_user_timeout=45000";

/// It has no `Debug`, because it contains the password.
#[derive(Clone)]
pub(super) struct Settings {
    values: BTreeMap<String, String>,
    home: Option<String>,
    login: Option<String>,
}

/// One of the hosts.
pub(super) struct Server {
    pub(super) host: String,
    address: String,
    pub(super) port: String,
}

impl Server {
    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }
}

impl Settings {
    /// The text overrides a service, and that the variables.
    pub(super) fn read(text: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> Result<Self, MirrorError> {
        let mut settings = Self { values: BTreeMap::new(), home: variable("HOME"), login: variable("USER") };
        let named = PARAMETERS.iter().filter(|(_, name, _)| !name.is_empty());
        let mut variables: Pairs =
            named.filter_map(|(parameter, name, _)| Some(((*parameter).to_owned(), variable(name)?))).collect();
        // PGSSLMODE takes precedence.
        variables.sort_by_key(|(parameter, _)| parameter != "requiressl");
        let given = text.map(conninfo::parse).transpose()?.unwrap_or_default();
        let is_service = |(parameter, value): &&(String, String)| parameter == "service" && !value.is_empty();
        let service = given.iter().chain(&variables).find(is_service);
        let of_service = service.map(|(_, name)| settings.service(name, &variable)).transpose()?.unwrap_or_default();
        for (parameter, value) in [variables, of_service, given].concat() {
            settings.set(&parameter, value)?;
        }
        for (parameter, name, usage) in PARAMETERS {
            if let (Use::Only(values), Some(value)) = (usage, settings.get(parameter))
                && !values.contains(&value)
            {
                let name = if name.is_empty() { parameter.to_owned() } else { format!("{parameter} ({name})") };
                return Err(invalid(format!("this value of {name} is not supported; unset it to connect without it")));
            }
        }
        Ok(settings)
    }

    fn service(&self, name: &str, variable: &impl Fn(&str) -> Option<String>) -> Result<Pairs, MirrorError> {
        let own = variable("PGSERVICEFILE").map(PathBuf::from).or_else(|| self.file("", ".pg_service.conf"));
        let shared = variable("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".to_owned());
        let mut files = own.into_iter().chain([Path::new(&shared).join("pg_service.conf")]);
        let found = files.find_map(|path| conninfo::of_service(&fs::read_to_string(path).ok()?, name));
        found.ok_or_else(|| invalid("no readable service file has the service; set PGSERVICEFILE"))
    }

    pub(super) fn get(&self, parameter: &str) -> Option<&str> {
        self.values.get(parameter).map(String::as_str)
    }

    fn set(&mut self, parameter: &str, value: String) -> Result<(), MirrorError> {
        if PARAMETERS.iter().all(|(known, ..)| *known != parameter) {
            return Err(invalid("a parameter is unknown; check the spelling of each"));
        }
        if parameter == "requiressl" && value.starts_with('1') {
            self.values.insert("sslmode".to_owned(), "require".to_owned());
        } else if !value.is_empty() {
            self.values.insert(parameter.to_owned(), value);
        }
        Ok(())
    }

    /// The file of a parameter, or its default in the home directory if that exists.
    pub(super) fn file(&self, parameter: &str, default: &str) -> Option<PathBuf> {
        let default = self.home.as_ref().map(|home| Path::new(home).join(default));
        self.get(parameter).map(PathBuf::from).or(default.filter(|path| path.exists()))
    }

    /// The hosts in their order. There is at least one.
    pub(super) fn servers(&self) -> Result<Vec<Server>, MirrorError> {
        let list = |parameter| Vec::from_iter(self.get(parameter).unwrap_or_default().split(',').map(str::trim));
        let [hosts, addresses, ports] = ["host", "hostaddr", "port"].map(list);
        let len = hosts.len().max(addresses.len());
        let is_complete = |list: &[&str]| list.len() == len || list == [""];
        if !is_complete(&hosts) || !is_complete(&addresses) || ![1, len].contains(&ports.len()) {
            return Err(invalid("host, hostaddr and port have different numbers of values"));
        }
        let server = |at: usize| {
            let port = ports.get(at).or(ports.first()).filter(|port| !port.is_empty()).unwrap_or(&"5432");
            let has_socket = |directory: &&str| Path::new(directory).join(format!(".s.PGSQL.{port}")).exists();
            let socket = || SOCKET_DIRECTORIES.into_iter().find(has_socket).unwrap_or(SOCKET_DIRECTORIES[0]);
            let [host, address] = [&hosts, &addresses].map(|list| list.get(at).copied().unwrap_or_default());
            // An address means TCP, and TLS cannot take the directory of a socket for the server's name.
            let host = if host.starts_with('/') && !address.is_empty() { address } else { host };
            let host = [host, address].into_iter().find(|name| !name.is_empty()).unwrap_or_else(socket);
            Server { host: host.to_owned(), address: address.to_owned(), port: (*port).to_owned() }
        };
        Ok((0..len).map(server).collect())
    }

    /// All settings for one server, except those of TLS. It reads the password file.
    pub(super) fn config(&self, server: &Server) -> Result<Config, MirrorError> {
        let passed = PARAMETERS.iter().filter(|(.., usage)| *usage == Use::Passed);
        let passed = passed.filter_map(|(parameter, ..)| Some((*parameter, self.get(parameter)?)));
        let own = [("host", &*server.host), ("hostaddr", &server.address), ("port", &server.port)];
        let mut text = DEFAULTS.to_owned();
        for pair in passed.chain(own).filter(|(_, value)| !value.is_empty()) {
            let (parameter, value) = match pair {
                ("keepalives_count", count) => ("keepalives_retries", count),
                ("target_session_attrs", "primary") => (pair.0, "read-write"),
                ("target_session_attrs", "standby") => (pair.0, "read-only"),
                ("target_session_attrs", "prefer-standby") => (pair.0, "any"),
                _ => pair,
            };
            text += &format!(" {parameter}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
        }
        let mut config: Config = text.parse().map_err(|error| invalid(describe(&error)))?;
        if let Some(path) = self.file("passfile", ".pgpass").filter(|_| config.get_password().is_none()) {
            let lines = match fs::read_to_string(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
                lines => lines.map_err(|error| invalid(format!("{}: {error}", path.display())))?,
            };
            if let Some(password) = lines.lines().find_map(|line| self.password_in(line, server)) {
                config.password(password);
            }
        }
        Ok(config)
    }

    /// The password in a line of the password file, if the line matches the server.
    fn password_in(&self, line: &str, server: &Server) -> Option<String> {
        let mut fields = vec![String::new()];
        let mut characters = line.chars();
        while let Some(character) = characters.next() {
            match character {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(characters.next().unwrap_or('\\')),
                _ => fields.last_mut()?.push(character),
            }
        }
        let host = if SOCKET_DIRECTORIES.contains(&&*server.host) { "localhost" } else { &server.host };
        let user = self.get("user").or(self.login.as_deref()).unwrap_or_default();
        let own = [host, &server.port, self.get("dbname").unwrap_or(user), user];
        let is_match = fields.iter().zip(own).all(|(field, own)| field == "*" || field == own);
        fields.into_iter().nth(4).filter(|_| is_match)
    }
}

pub(super) fn invalid(cause: impl Into<String>) -> MirrorError {
    MirrorError::Settings(cause.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Settings, MirrorError> {
        Settings::read(Some(text), |name| ["PGPORT", "PGUSER"].contains(&name).then(|| "7".to_owned()))
    }

    fn config(text: &str) -> Result<Config, MirrorError> {
        let settings = read(text)?;
        settings.config(&settings.servers()?[0])
    }

    #[test]
    fn variables_supply_what_the_text_omits() {
        for text in [
            "postgres://ada:a%2F'@\\b@db/shop?sslmode=verify-full&keepalives_count=3",
            r"host=db user = ada password='a/\'@\\b' dbname=shop keepalives=1",
        ] {
            let config = config(text).unwrap();
            assert_eq!((config.get_user(), config.get_dbname()), (Some("ada"), Some("shop")));
            assert_eq!(config.get_password().unwrap(), b"a/'@\\b");
            assert_eq!(config.get_ports(), [7]);
        }
        assert_eq!(config("shop").unwrap().get_dbname(), Some("shop"));
        assert_eq!(read("host=/run hostaddr=127.0.0.1").unwrap().servers().unwrap()[0].host, "127.0.0.1");
        let several = read("postgresql://[::1]:1,b").unwrap().servers().unwrap();
        assert_eq!(Vec::from_iter(several.iter().map(|one| (&*one.host, &*one.port))), [("::1", "1"), ("b", "5432")]);
    }

    #[test]
    fn the_error_of_a_malformed_text_has_no_part_of_the_password() {
        for text in [
            "password=a secret",
            "password=a secret=b",
            "password='secret",
            "ada:secret@db",
            "postgres://ada:1/secret@db",
            "postgres://ada:1?secret@db",
            "postgres://ada:secret",
            "postgres://db?password=a&secret",
        ] {
            let error = config(text).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }

    #[test]
    fn no_security_setting_is_ignored() {
        let with = |set: &str| Settings::read(Some("postgres://db"), |name| (name == set).then(|| "1".to_owned()));
        for set in ["PGSERVICE", "PGSSLCRL", "PGSSLCRLDIR", "PGREQUIREAUTH", "PGREQUIREPEER", "PGGSSENCMODE"] {
            assert!(with(set).is_err_and(|error| error.to_string().contains(set)), "{set}");
        }
        assert_eq!(with("PGREQUIRESSL").unwrap().get("sslmode"), Some("require"));
    }

    #[test]
    fn the_password_file_has_wildcards_and_escapes() {
        let settings = read("postgres://ada@db/shop").unwrap();
        let server = &settings.servers().unwrap()[0];
        assert_eq!(settings.password_in(r"db:7:*:ada:a\:b\\", server).unwrap(), r"a:b\");
        for line in ["db:5432:*:ada:a", "*:*:*:bob:a", "#db:*:*:*:a", "db", ""] {
            assert_eq!(settings.password_in(line, server), None, "{line}");
        }
    }
}
