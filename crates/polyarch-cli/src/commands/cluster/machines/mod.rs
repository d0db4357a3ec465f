//! `polyarch cluster`: the invitations of a new cluster's machines, and of one more machine.

mod add;
mod address;
mod new;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use polyarch_client::{Identity, NodeAddress};
use polyarch_node::{Invitation, InvitationDraft};
use polyarch_transport::PlacementPattern;
use polyarch_transport::certs::{CertificateOptions, issue_holder};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::connection::ConnectionArguments;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    New(new::New),
    Add(add::Add),
}

impl ClusterCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::New(new) => new.run(),
            Self::Add(add) => add.run(connection),
        }
    }
}

/// A member that is to be invited.
struct Machine {
    server_id: u32,
    address: NodeAddress,
}

impl Machine {
    fn file_name(&self) -> PathBuf {
        format!("node-{}.invitation", self.server_id).into()
    }

    /// Issues the machine's certificate with the CA in `directory`. Only the draft has its key.
    fn draft(
        &self,
        directory: &Path,
        placements: &[PlacementPattern],
        replaces: bool,
    ) -> Result<InvitationDraft, Failure> {
        let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
        let files = issue_holder(directory, &self.identity(directory)?, placements, &options)?;
        let mut draft = InvitationDraft::new(directory, &files.certificate, None, replaces)?;
        fs::remove_file(&files.key).map_err(|error| Failure::file(&files.key, &error))?;
        draft.address = Some(self.address.to_string());
        Ok(draft)
    }

    fn identity(&self, directory: &Path) -> Result<Identity, Failure> {
        Ok(Identity::Node { cluster: crate::commands::certs::cluster_of(directory)?, server_id: self.server_id })
    }

    /// Writes the file atomically, and readable only by its owner.
    fn write(&self, directory: &Path, invitation: &Invitation) -> Result<(), Failure> {
        let file = directory.join(self.file_name());
        let written = NamedTempFile::new_in(directory).and_then(|mut temporary| {
            writeln!(temporary, "{invitation}")?;
            temporary.as_file().sync_all()?;
            Ok(temporary.persist(&file)?)
        });
        written.map(drop).map_err(|error| Failure::file(&file, &error))
    }

    fn json(&self, directory: &Path) -> Value {
        let file = directory.join(self.file_name());
        json!({"server_id": self.server_id, "address": self.address.as_str(), "invitation": file.to_string_lossy()})
    }

    /// The command for the machine. Nodes that may share a host each need a directory.
    fn start_command(&self, others: &[NodeAddress]) -> String {
        let command = format!("polyarch start {}", self.file_name().display());
        if others.iter().any(|other| *other != self.address && address::is_same_host(other, &self.address)) {
            return format!("{command} --dir node-{}", self.server_id);
        }
        command
    }
}
