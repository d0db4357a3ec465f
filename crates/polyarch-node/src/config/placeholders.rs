//! The placeholders with which all replicas can share one configuration, and their settings: `[replica]`.

use std::num::NonZeroU32;

use serde::Deserialize;
use toml::Value;

/// `[replica]`
///
/// These settings determine the values of placeholders: see `docs/deployment/configuration.md#placeholders`.
/// `{hostname}` is the host name without its domain, `{ordinal}` is `replica.ordinal`, and `{server_id}` is
/// `replica.first_server_id` plus the ordinal.
///
/// Placeholders work in every text value of the file and of the variables, except in `bootstrap.founder` and in the
/// templates of claims under `[http.jwt]`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ReplicaConfig {
    /// The replica's number, from 0, as in a StatefulSet. Default: the number after the host name's last hyphen.
    ordinal: Option<u32>,
    /// The server id of ordinal 0. Give each region its own range, such as 1, 101 and 201. Default 1.
    first_server_id: Option<NonZeroU32>,
}

/// The values of `{hostname}`, `{ordinal}` and `{server_id}`.
pub(super) struct Placeholders<'a> {
    /// Without the domain.
    hostname: &'a str,
    ordinal: Option<u32>,
    first_server_id: u32,
}

impl<'a> Placeholders<'a> {
    pub(super) fn new(hostname: &'a str, replica: &ReplicaConfig) -> Self {
        let hostname = hostname.split('.').next().unwrap_or_default();
        // Without the hyphen, a container's random name could pass for an ordinal.
        let ordinal = replica.ordinal.or_else(|| hostname.rsplit_once('-')?.1.parse().ok());
        Self { hostname, ordinal, first_server_id: replica.first_server_id.map_or(1, NonZeroU32::get) }
    }

    /// Replaces the placeholders in a text, or in the texts of a list. The error follows the name of the setting.
    pub(super) fn expand(&self, value: &mut Value) -> Result<(), String> {
        match value {
            Value::Array(elements) => elements.iter_mut().try_for_each(|element| self.expand(element)),
            Value::String(text) => {
                *text = self.expanded(text)?;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn expanded(&self, text: &str) -> Result<String, String> {
        let text = text.replace("{hostname}", self.hostname);
        if !text.contains("{ordinal}") && !text.contains("{server_id}") {
            return Ok(text);
        }
        let Some(ordinal) = self.ordinal else {
            return Err(format!(
                "needs this replica's ordinal, but the host name {:?} does not end in a hyphen and a number; set \
                 POLYARCH_REPLICA_ORDINAL",
                self.hostname
            ));
        };
        let server_id = u64::from(self.first_server_id) + u64::from(ordinal);
        Ok(text.replace("{ordinal}", &ordinal.to_string()).replace("{server_id}", &server_id.to_string()))
    }
}
