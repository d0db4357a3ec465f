//! The reload of a running node's configuration file.

use std::path::Path;
use std::sync::{Arc, Weak};

use polyarch_model::api::event::Event;
use tracing::warn;

use crate::config::settings::NodeSettings;
use crate::config::source::ConfigSource;
use crate::config::{ConfigError, NodeConfig};
use crate::service::Service;

/// Reloads a running node's certificates and roles. From [`Node::reloader`](crate::Node::reloader).
#[derive(Clone)]
pub struct Reloader {
    /// Weak, so that a handle does not keep a stopped node's store open.
    pub(crate) service: Weak<Service>,
    /// The settings with which the node was started.
    pub(crate) started: Arc<NodeSettings>,
}

/// A reload failed. A running node keeps the invalid file's previous contents, and raises the alarm `reload-failed`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReloadError(String);

impl Reloader {
    /// Reads a configuration file, and applies its `ca`, `cert`, `key`, `[certificates]` and `[roles]`. The roles also apply
    /// to open connections. Other settings need a restart. Blocks while it reads files.
    ///
    /// # Errors
    /// If the configuration or the certificates are invalid. The valid one of the two is still applied.
    pub fn reload(&self, config_file: &Path) -> Result<(), ReloadError> {
        self.apply(&NodeSettings::load(config_file))
    }

    /// [`reload`](Self::reload) for a node whose settings come from a [`ConfigSource`].
    ///
    /// # Errors
    /// As for that method.
    pub fn reload_from(&self, source: &ConfigSource) -> Result<(), ReloadError> {
        self.apply(&source.load())
    }

    fn apply(&self, settings: &Result<NodeSettings, ConfigError>) -> Result<(), ReloadError> {
        let service = self.service.upgrade().ok_or_else(|| ReloadError("the node has stopped".to_owned()))?;
        let certificates = &service.access.certificates;
        if let Ok(settings) = settings {
            service.scope.clients.set_roles(settings.config.roles.clone());
            service.placements.follow_roles();
            certificates.log(Event::Reloaded { what: "the roles".to_owned() });
            if self.needs_restart(settings.clone()) {
                warn!("some changed settings take effect only after a restart; certificates and roles were reloaded");
            }
        }
        certificates.reload(settings.as_ref().map_err(ToString::to_string)).map_err(ReloadError)
    }

    fn needs_restart(&self, mut new: NodeSettings) -> bool {
        let NodeConfig { ca, cert, key, roles, .. } = self.started.config.clone();
        new.config = NodeConfig { ca, cert, key, roles, ..new.config };
        new.certificates = self.started.certificates.clone();
        if new.may_leave_sled && self.started.may_leave_sled {
            new.config.storage.state_backend = self.started.config.storage.state_backend;
        }
        new != *self.started
    }
}
