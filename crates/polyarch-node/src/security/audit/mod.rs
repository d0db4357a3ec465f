//! The audit trail: who requested flushes, backups and administrative changes at this node, and who logged in or failed to.
//!
//! It has three files, each with its own limit, so that no client can push out what a more privileged one did. An entry
//! is written before the response, and synced about a second later. If it cannot be written, it is only in the node's
//! log: a request never fails for that.

pub(crate) mod actions;
mod file;
mod flood;
mod logins;
pub(crate) mod names;
#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use polyarch_model::api::history::{AuditEntry, AuditPage, AuditQuery};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use file::AuditFile;
use flood::FloodLimit;
use logins::RecentLogins;

const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Operators filter their logs by this name, so it does not follow the module path.
const LOG_TARGET: &str = "polyarch_node::audit";

/// The file that an entry goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Category {
    /// What needs the role `admin`. It is never summarized.
    Changes,
    /// Flushes, administrators' logins, and what the role `operate` allows.
    Operations,
    /// Failed logins, and requests that had no effect because of an error.
    Rejections,
}

/// Where the requests of a connection come from.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Source {
    pub(crate) via: Option<&'static str>,
    pub(crate) address: Option<IpAddr>,
}

/// The audit trail of the root or of one placement.
pub(crate) struct AuditTrail {
    /// In the order of [`Category`].
    parts: [Part; 3],
    logins: Mutex<RecentLogins>,
    written: Notify,
}

struct Part {
    file: AuditFile,
    /// The lock also orders the writes to the file.
    flood: Mutex<FloodLimit>,
}

impl Source {
    pub(crate) const LOCAL: Self = Self { via: Some("local"), address: None };

    pub(crate) fn remote(via: Option<&'static str>, address: IpAddr) -> Self {
        Self { via, address: Some(address.to_canonical()) }
    }

    /// An entry whose outcome is not known yet.
    pub(crate) fn entry(self, user: Option<&str>, action: &str, detail: String) -> AuditEntry {
        let mut entry = AuditEntry::default();
        entry.action = action.to_owned();
        entry.detail = detail;
        entry.outcome = "unknown".to_owned();
        entry.user = user.map(str::to_owned);
        entry.address = self.address;
        entry.via = self.via.map(str::to_owned);
        entry.count = 1;
        entry
    }
}

impl AuditTrail {
    /// The files are created by their first entries.
    pub(crate) fn new(data_dir: &Path) -> Self {
        let part = |name, flood| Part { file: AuditFile::new(data_dir, name), flood: Mutex::new(flood) };
        let parts = [
            part("audit-changes", FloodLimit::none()),
            part("audit-operations", FloodLimit::new(256, 30)),
            part("audit-rejections", FloodLimit::new(16, 3)),
        ];
        Self { parts, logins: Mutex::default(), written: Notify::new() }
    }

    /// Sets the time of an entry, and writes or counts it.
    pub(crate) fn record(&self, category: Category, mut entry: AuditEntry) {
        entry.time_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let part = &self.parts[category as usize];
        let mut flood = part.flood.lock();
        if let Some(entry) = flood.admit(entry, Instant::now()) {
            part.write(&entry);
        }
        self.written.notify_one();
    }

    /// Records the successful login of an administrator, unless the same client has logged in lately.
    pub(crate) fn record_login(&self, user: &str, source: Source) {
        if self.logins.lock().admit(user, source, Instant::now()) {
            let mut entry = source.entry(Some(user), "admin-login", String::new());
            "ok".clone_into(&mut entry.outcome);
            self.record(Category::Operations, entry);
        }
    }

    /// Durably records what a command has done to the directory of a stopped node.
    pub(crate) fn record_offline(data_dir: &Path, action: &str, detail: String) {
        let mut entry = Source::LOCAL.entry(None, action, detail);
        "ok".clone_into(&mut entry.outcome);
        let trail = Self::new(data_dir);
        trail.record(Category::Changes, entry);
        trail.finish();
    }

    /// The newest matching entries of each file, including what was counted so far. It blocks.
    pub(crate) fn read(&self, query: &AuditQuery) -> io::Result<AuditPage> {
        self.write_counts();
        let mut page = AuditPage::default();
        for part in &self.parts {
            // A rotation must not come between the two opens.
            let files = {
                let _writing = part.flood.lock();
                part.file.open_both()?
            };
            file::search(files, query, &mut page)?;
        }
        page.entries.sort_by_key(|entry| entry.time_ms);
        Ok(page)
    }

    /// Writes the summaries and syncs the files, until the task is aborted. An idle trail wakes nothing.
    pub(crate) async fn maintain(self: Arc<Self>) {
        loop {
            self.written.notified().await;
            sleep(SYNC_DELAY).await;
            let trail = self.clone();
            if spawn_blocking(move || trail.tick(Instant::now())).await.unwrap_or(false) {
                self.written.notify_one();
            }
        }
    }

    /// Makes everything durable before a stop. It blocks.
    pub(crate) fn finish(&self) {
        self.write_counts();
        self.tick(Instant::now());
    }

    /// Returns whether a flood limit is still counting.
    fn tick(&self, now: Instant) -> bool {
        let mut is_counting = false;
        for part in &self.parts {
            let mut flood = part.flood.lock();
            flood.expire(now).iter().for_each(|summary| part.write(summary));
            is_counting |= flood.is_counting();
            drop(flood);
            if let Err(error) = part.file.sync() {
                warn!(target: LOG_TARGET, %error, "cannot sync the audit trail");
            }
        }
        is_counting
    }

    fn write_counts(&self) {
        for part in &self.parts {
            let mut flood = part.flood.lock();
            flood.take_summaries().iter().for_each(|summary| part.write(summary));
        }
    }
}

impl Part {
    fn write(&self, entry: &AuditEntry) {
        let AuditEntry { action, detail, outcome, user, address, via, gtid, count, .. } = entry;
        let address = address.as_ref().map(tracing::field::display);
        info!(target: LOG_TARGET, %action, %detail, %outcome, user = user.as_deref(), address, via = via.as_deref(), gtid = gtid.as_deref(), count, "audit");
        if let Err(error) = self.file.append(entry) {
            warn!(target: LOG_TARGET, %error, "cannot write to the audit trail; the entry is only in this log");
        }
    }
}
