//! The first step of `polyarch start` with an invitation.

use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_node::{Invitation, StartError};

use crate::commands::serve::start_failure;
use crate::failure::Failure;
use crate::systemd;

const FILE_BYTES_MAX: u64 = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Returns the site's configuration file. The first start waits until a member responds.
pub(crate) async fn prepare(file: &Path, directory: &Path) -> Result<PathBuf, Failure> {
    let text = polyarch_toml::read(file, FILE_BYTES_MAX).map_err(|error| {
        Failure::file(file, &error)
            .hint("a site that has joined also starts with `--config DIR/node.toml`")
            .misconfigured()
    })?;
    let invitation: Invitation = text.parse().map_err(|error| {
        Failure::usage(format_args!("{}: {error}", file.display()))
            .hint("copy the invitation again, or pass a configuration file with --config")
            .misconfigured()
    })?;
    loop {
        match invitation.prepare_site(directory).await {
            Err(StartError::NoMemberAnswers { tried }) => {
                systemd::started("waiting for a member of the invitation");
                tracing::warn!("cannot use the invitation yet, retrying: {tried}");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(StartError::Setup { problem }) => return Err(Failure::refused(problem).misconfigured()),
            result => return result.map_err(start_failure),
        }
    }
}
