//! Notifications for a service with `Type=notify`. Without `NOTIFY_SOCKET` they do nothing.
//!
//! The crate `sd-notify` is not used, because it takes the name of an abstract socket for a path.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use tracing::warn;

use crate::terminal::printable_line;

/// Ends `systemctl start`, and sets the line that `systemctl status` shows.
///
/// A node that waits for peers counts as started, because an operator may start those only afterwards.
pub(crate) fn started(status: &str) {
    notify(&format!("READY=1\nSTATUS={}\n", printable_line(status)));
}

pub(crate) fn stopping() {
    notify("STOPPING=1\nSTATUS=stopping\n");
}

fn notify(message: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&name, message) {
        warn!(%error, "cannot notify systemd");
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address_of(name)?)?;
    Ok(())
}

/// A name that begins with `@` is in the abstract namespace.
fn address_of(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
