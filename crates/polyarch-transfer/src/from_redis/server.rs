//! The connection to the Redis server. No message contains the URL, which can have a password.

use std::collections::HashMap;
use std::time::Duration;

use polyarch_client::redis::DatabaseId;
use redis::{
    Cmd, Connection, ConnectionInfo, ErrorKind, IntoConnectionInfo, ProtocolVersion, RedisError, RedisResult, Value,
    cmd,
};

use super::role::Role;
use crate::error::TransferError;
use crate::text::{printable_line, shortened};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The variable from which `redis-cli` reads a password too.
const PASSWORD_ENV: &str = "REDISCLI_AUTH";

/// The parsed URL of a Redis server.
pub struct Address {
    info: ConnectionInfo,
    /// `None` for all databases.
    database: Option<DatabaseId>,
}

/// What the server holds at the start.
#[derive(Debug, Clone, Default)]
pub(super) struct Survey {
    /// The databases to read.
    pub(super) databases: Vec<DatabaseId>,
    pub(super) keys: u64,
    /// Keys in databases above 15.
    pub(super) keys_in_other_databases: u64,
    pub(super) role: Role,
}

impl Address {
    /// Parses `redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`. The default password is `$REDISCLI_AUTH`.
    pub fn parse(text: &str) -> Result<Self, TransferError> {
        let invalid = || {
            TransferError::local(
                "--from-redis needs a URL of the form redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]",
            )
            .hint(format_args!("percent-encode special characters in a password, or put it in ${PASSWORD_ENV}"))
        };
        let url = redis::parse_redis_url(text).ok_or_else(invalid)?;
        // After an unescaped `#` or `?`, a part of the password would be reported as the port.
        if url.fragment().is_some() || url.query().is_some_and(|query| query.contains('@')) {
            return Err(invalid());
        }
        let in_query = url.query_pairs().find(|(name, _)| name == "db").map(|(_, index)| index.into_owned());
        let in_path =
            Some(url.path().trim_matches('/')).filter(|path| !path.is_empty() && !url.scheme().ends_with("unix"));
        let info = text.into_connection_info().map_err(|_| invalid())?;
        let database = in_path.or(in_query.as_deref()).map(|index| index.parse().unwrap_or(u8::MAX).try_into());
        let mut settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2).set_db(0);
        if let (None, Ok(password)) = (settings.password(), std::env::var(PASSWORD_ENV)) {
            settings = settings.set_password(password);
        }
        // Without a password the library sends no `AUTH`, and reads as the default user. A `nopass` user accepts any.
        if settings.username().is_some_and(|name| name != "default") && settings.password().is_none() {
            settings = settings.set_password("");
        }
        Ok(Self {
            info: info.set_redis_settings(settings),
            database: database.transpose().map_err(TransferError::local)?,
        })
    }

    pub(super) fn connect(&self) -> RedisResult<(Server, Survey)> {
        let connection = redis::Client::open(self.info.clone())?.get_connection_with_timeout(CONNECT_TIMEOUT)?;
        connection.set_read_timeout(Some(IDLE_TIMEOUT))?;
        connection.set_write_timeout(Some(IDLE_TIMEOUT))?;
        let mut server = Server { connection, selected: DatabaseId::default() };
        let survey = server.survey(self.database)?;
        Ok((server, survey))
    }

    pub(super) fn failure(&self, error: &RedisError) -> TransferError {
        let cause = match error.is_timeout() {
            true => "it did not respond in time".to_owned(),
            false => shortened(printable_line(&error.to_string()), 300),
        };
        let message = format!("cannot read from Redis at {}: {cause}", self.info.addr());
        if error.kind() == ErrorKind::AuthenticationFailed || error.code() == Some("NOAUTH") {
            TransferError::refused(message).hint(format_args!("give the password in ${PASSWORD_ENV}, or in the URL"))
        } else if error.code() == Some("NOPERM") {
            TransferError::refused(message)
                .hint("the import reads every key, so the Redis user needs the permissions `~* +@read +select`")
        } else if error.is_io_error() {
            TransferError::Unreachable(message)
                .hint("check the address; TLS needs rediss://, and a private CA needs $SSL_CERT_FILE")
        } else {
            TransferError::refused(message)
        }
    }
}

pub(super) struct Server {
    connection: Connection,
    selected: DatabaseId,
}

impl Server {
    pub(super) fn select(&mut self, database: DatabaseId) -> RedisResult<()> {
        if database != self.selected {
            self.call(cmd("SELECT").arg(u32::from(database.index())))?;
            self.selected = database;
        }
        Ok(())
    }

    pub(super) fn call(&mut self, command: &Cmd) -> RedisResult<Value> {
        command.query(&mut self.connection)
    }

    /// Sends groups of commands in one round trip, and returns the result of each command.
    pub(super) fn pipeline<const N: usize>(
        &mut self,
        groups: impl Iterator<Item = [Cmd; N]>,
    ) -> RedisResult<Vec<[RedisResult<Value>; N]>> {
        let mut pipeline = redis::pipe();
        for command in groups.flatten() {
            pipeline.add_command(command);
        }
        if pipeline.is_empty() {
            return Ok(Vec::new());
        }
        let results: Vec<RedisResult<Value>> = pipeline.ignore_errors().query(&mut self.connection)?;
        let mut results = results.into_iter();
        Ok(std::iter::from_fn(|| results.by_ref().take(N).collect::<Vec<_>>().try_into().ok()).collect())
    }

    fn survey(&mut self, only: Option<DatabaseId>) -> RedisResult<Survey> {
        let mut survey = Survey::default();
        for database in DatabaseId::all().filter(|database| only.is_none_or(|only| only == *database)) {
            match self.select(database) {
                // The server has fewer databases.
                Err(error) if only.is_none() && error.code() == Some("ERR") => break,
                selected => selected?,
            }
            let keys: u64 = cmd("DBSIZE").query(&mut self.connection)?;
            survey.keys = survey.keys.saturating_add(keys);
            survey.databases.extend((keys > 0).then_some(database));
        }
        // A read-only user may lack the permission for INFO.
        let info: String = match cmd("INFO").query(&mut self.connection) {
            Err(error) if error.code().is_some() => String::new(),
            info => info?,
        };
        // Every user may send HELLO, but servers before Redis 6 do not have it.
        let hello = match cmd("HELLO").arg(2).query(&mut self.connection) {
            Err(error) if error.code().is_some() => HashMap::new(),
            hello => hello?,
        };
        survey.role = Role::of(&hello, &info);
        if only.is_none() {
            survey.keys_in_other_databases =
                info.lines().filter_map(keys_in_other_database).fold(0, u64::saturating_add);
        }
        Ok(survey)
    }
}

/// Parses a line such as `db16:keys=3,expires=0`.
fn keys_in_other_database(line: &str) -> Option<u64> {
    let (index, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
    let keys = counts.split(',').next()?.parse().ok()?;
    (index.parse::<usize>().ok()? >= DatabaseId::all().count()).then_some(keys)
}
