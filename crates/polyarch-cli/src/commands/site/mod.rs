//! `polyarch site`: add, list and revoke the sites of a chain.

mod list;

use clap::Subcommand;

pub(crate) use self::list::absence;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Site {
    List(list::List),
}

impl Site {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let root = connection.in_placement(None);
            match self {
                Self::List(list) => list.run(&root.client).await,
            }
        })
    }
}
