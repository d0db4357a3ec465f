//! Notifications for a service with `Type=notify`. Without `NOTIFY_SOCKET` they do nothing.

use sd_notify::NotifyState;
use tracing::warn;

use crate::terminal::printable_line;

/// Ends `systemctl start`, and sets the line that `systemctl status` shows.
///
/// A node that waits for peers counts as started, because an operator may start those only afterwards.
pub(crate) fn started(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(&printable_line(status))]);
}

pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn notify(states: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "cannot notify systemd");
    }
}
