//! `polyarch config`: write and check a node's configuration file.

mod check;
mod template;

use clap::Subcommand;

use crate::failure::Failure;

/// Write and check a node's configuration file
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    Template(template::Template),
    Check(check::Check),
}

impl Config {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match self {
            Self::Template(template) => template.run(),
            Self::Check(check) => check.run(),
        }
    }
}
