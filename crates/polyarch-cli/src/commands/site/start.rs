//! The first step of `polyarch start` with a file.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use polyarch_node::{Invitation, StartError};

use crate::commands::serve::start_failure;
use crate::failure::Failure;
use crate::systemd;

const CONFIG: &str = "node.toml";
const FILE_BYTES_MAX: u64 = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Returns the node's configuration file. The first start with a sealed invitation waits until a member responds.
pub(crate) async fn prepare(file: &Path, directory: &Path) -> Result<PathBuf, Failure> {
    let file = &if file.is_dir() { file_in(file, directory).map_err(Failure::misconfigured)? } else { file.to_owned() };
    let text = polyarch_toml::read(file, FILE_BYTES_MAX);
    let is_invitation = text.as_ref().is_ok_and(|text| text.parse::<Invitation>().is_ok());
    if !is_invitation && file.extension().is_some_and(|extension| extension == "toml") {
        return Ok(file.clone());
    }
    let own = directory.join(CONFIG);
    if !is_invitation && file.extension().is_some_and(|extension| extension == "invitation") && own.exists() {
        tracing::warn!("{} is missing or incomplete, so the node starts from {}", file.display(), own.display());
        return Ok(own);
    }
    let text = text.map_err(|error| {
        Failure::file(file, &error)
            .hint("a node that has joined also starts with `--config DIR/node.toml`")
            .misconfigured()
    })?;
    let invitation: Invitation = text.parse().map_err(|error| {
        Failure::usage(format_args!("{}: {error}", file.display()))
            .hint("copy the invitation again, or pass a configuration file with --config")
            .misconfigured()
    })?;
    if !directory.join(CONFIG).exists() {
        check_machine(&invitation, file)?;
    }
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

/// The configuration in a directory, or else its only invitation. Once that is deleted, the node has a configuration
/// in its `own` directory.
fn file_in(directory: &Path, own: &Path) -> Result<PathBuf, Failure> {
    let config = directory.join(CONFIG);
    if config.symlink_metadata().is_ok() {
        return Ok(config);
    }
    match &invitations_in(directory)?[..] {
        [file] => Ok(file.clone()),
        [] if own.join(CONFIG).exists() => Ok(own.join(CONFIG)),
        files => Err(Failure::usage(format_args!(
            "{} needs a {CONFIG} or one file NAME.invitation, but has {} such files",
            directory.display(),
            files.len()
        ))),
    }
}

pub(crate) fn invitations_in(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(directory).map_err(|error| Failure::file(directory, &error))?;
    let paths = entries.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|extension| extension == "invitation")).collect())
}

/// The file of another machine must neither be claimed nor occupy the directory. A service manager tries again, because
/// the address may not be up yet.
fn check_machine(invitation: &Invitation, file: &Path) -> Result<(), Failure> {
    let resolved = invitation.address().and_then(|address| address.to_socket_addrs().ok());
    let addresses: Vec<SocketAddr> = resolved.into_iter().flatten().collect();
    let Some(address) = addresses.first().filter(|_| env::var_os("POLYARCH_LISTEN").is_none()) else { return Ok(()) };
    UdpSocket::bind(&addresses[..]).map(drop).map_err(|error| {
        Failure::usage(format_args!("{} is for {address}, where this machine cannot listen: {error}", file.display()))
            .hint(format_args!("use this machine's file. Behind NAT, set POLYARCH_LISTEN=0.0.0.0:{}", address.port()))
    })
}
