//! A node's settings for the commands that act on its files: from `--config` and from the environment.

use std::path::{Path, PathBuf};

use clap::Args;
use polyarch_node::{ConfigSource, NodeConfig, NodeSettings, PlacementName, placement_directories};

use crate::failure::Failure;
use crate::terminal::{note, shell_word};

/// The option `--config`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConfigArguments {
    /// The node's configuration file (TOML). POLYARCH_ environment variables override it, and can replace it
    #[arg(long = "config", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

impl ConfigArguments {
    pub(crate) fn source(&self) -> ConfigSource {
        ConfigSource::new(self.file.as_deref(), std::env::vars_os(), &hostname())
    }

    /// The settings, for a command that has no log.
    pub(crate) fn load(&self) -> Result<NodeConfig, Failure> {
        Ok(self.load_with(|warning| note(&warning))?.config)
    }

    /// The settings of a placement that the node stores, or with `None` of the root.
    pub(crate) fn load_for(&self, placement: Option<&PlacementName>) -> Result<NodeConfig, Failure> {
        let Some(placement) = placement else { return self.load() };
        let config = self.load_with(|warning| note(&warning))?.for_placement(placement).config;
        if !config.data_dir.exists() {
            let directory = config.data_dir.display();
            return Err(Failure::usage(format_args!(
                "this node does not store placement `{placement}`: there is no {directory}"
            )));
        }
        Ok(config)
    }

    /// The settings of each placement that the node stores. There are none if one placement is `selected`.
    pub(crate) fn load_placements(
        &self,
        selected: Option<&PlacementName>,
    ) -> Result<Vec<(PlacementName, NodeConfig)>, Failure> {
        if selected.is_some() {
            return Ok(Vec::new());
        }
        // Loading the root has reported the warnings.
        let settings = self.load_with(drop)?;
        let of = |placement: PlacementName| {
            let config = settings.for_placement(&placement).config;
            (placement, config)
        };
        Ok(placement_directories(&settings.config.data_dir)?.into_keys().map(of).collect())
    }

    /// With a file, an unknown variable is only a warning, because earlier releases ignored the environment.
    pub(crate) fn load_with(&self, warn: impl FnMut(String)) -> Result<NodeSettings, Failure> {
        if self.file.is_none() {
            return self.load_strictly();
        }
        let source = self.source();
        source.unknown_variables().iter().map(ToString::to_string).for_each(warn);
        Ok(source.load()?)
    }

    /// Fails for an unknown variable.
    pub(crate) fn load_strictly(&self) -> Result<NodeSettings, Failure> {
        let source = self.source();
        let mut unknown: Vec<String> = source.unknown_variables().iter().map(ToString::to_string).collect();
        if unknown.is_empty() {
            return Ok(source.load()?);
        }
        unknown.sort_unstable();
        Err(Failure::usage(unknown.join("; ")).hint("correct the environment variable, or remove it"))
    }

    /// The command that runs the node.
    pub(crate) fn start_command(&self) -> String {
        match &self.file {
            Some(file) => format!("polyarch start --config {}", shell_word(file)),
            None => "polyarch start".to_owned(),
        }
    }

    /// The name of the configuration in messages.
    pub(crate) fn name(&self) -> String {
        self.file.as_deref().map(Path::display).map_or_else(|| "the environment".to_owned(), |file| file.to_string())
    }
}

/// Empty if the system does not report one.
fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
