//! The node's certificates while it runs: reloads, revocations and alarms.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use polyarch_model::api::certificates::CertificatesView;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_transport::certs::Renewals;
use polyarch_transport::tcp::ServerCertificate;
use polyarch_transport::{
    CredentialFiles, Credentials, FilesVersion, KeyFingerprint, PlacementName, ReloadableCredentials,
};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::channels::{ToDriver, ToDriverSender};
use crate::config::gateway::Gateway;
use crate::config::settings::NodeSettings;
use crate::view::View;

/// How often the files and the expiry dates are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The credentials that all listeners of a node share, and their source.
pub(crate) struct Certificates {
    credentials: ReloadableCredentials,
    renewals: Renewals,
    driver: ToDriverSender,
    /// Locked while files are read, which can block.
    source: Mutex<Source>,
    health: Mutex<Health>,
    /// The gateways' own certificates, which the gateways reload.
    gateways: Mutex<Vec<(Gateway, ServerCertificate)>>,
    /// The placements that a new certificate must permit.
    memberships: Mutex<Vec<PlacementName>>,
}

struct Source {
    /// With the renewal of `configured`, if there is one.
    files: CredentialFiles,
    configured: PathBuf,
    /// The version in use; `None` after a failed reload, which is then repeated.
    loaded: Option<FilesVersion>,
    /// The version at the previous check.
    seen: FilesVersion,
}

#[derive(Default)]
struct Health {
    warning_days: u32,
    /// Why the last reload of the PEM files failed.
    files_failure: Option<String>,
    /// Why the last reload of the configuration file failed.
    config_failure: Option<String>,
    /// Why the last reload of the keys of JWTs failed.
    jwt_failure: Option<String>,
    /// Why a delivered certificate is not used.
    renewal_failure: Option<String>,
    is_jwt_key_missing: bool,
    /// The active alarms that the event log already has.
    logged: Vec<Event>,
}

impl Certificates {
    /// `version` is that of the files before `credentials` were loaded.
    pub(crate) fn new(
        credentials: Credentials,
        version: FilesVersion,
        settings: &NodeSettings,
        driver: ToDriverSender,
    ) -> Self {
        let source = Source {
            files: settings.config.credential_files(),
            configured: settings.config.cert.clone(),
            loaded: Some(version.clone()),
            seen: version,
        };
        let health = Health { warning_days: settings.certificates.expiry_warning_days, ..Health::default() };
        Self {
            credentials: credentials.into(),
            renewals: Renewals::of(&settings.config.data_dir),
            driver,
            source: Mutex::new(source),
            health: Mutex::new(health),
            gateways: Mutex::default(),
            memberships: Mutex::default(),
        }
    }

    /// The handle for a listener.
    pub(crate) fn credentials(&self) -> ReloadableCredentials {
        self.credentials.clone()
    }

    pub(crate) fn set_memberships(&self, placements: Vec<PlacementName>) {
        *self.memberships.lock() = placements;
    }

    pub(crate) fn set_jwt_failure(&self, reason: Option<String>) {
        self.health.lock().jwt_failure = reason;
    }

    pub(crate) fn set_jwt_key_missing(&self, is_missing: bool) {
        self.health.lock().is_jwt_key_missing = is_missing;
    }

    /// Adds a gateway's certificate to the alarms and metrics.
    pub(crate) fn monitor(&self, gateway: Gateway, certificate: ServerCertificate) {
        certificate.follow(self.renewals.clone());
        let mut gateways = self.gateways.lock();
        gateways.retain(|(other, _)| *other != gateway);
        gateways.push((gateway, certificate));
    }

    /// When the certificates that the gateways use now expire.
    pub(crate) fn gateway_expiries(&self) -> Vec<(Gateway, SystemTime)> {
        self.gateways.lock().iter().map(|(gateway, certificate)| (*gateway, certificate.not_after())).collect()
    }

    /// The hosts in those certificates.
    pub(crate) fn gateway_hosts(&self) -> Vec<String> {
        let gateways = self.gateways.lock();
        gateways.iter().flat_map(|(_, certificate)| certificate.details().hosts).map(|host| host.to_string()).collect()
    }

    /// Reloads changed files and logs new alarms, until the task is aborted.
    pub(crate) async fn watch_files(self: Arc<Self>, view: Arc<View>) {
        loop {
            self.log_alarms();
            sleep(CHECK_INTERVAL).await;
            let certificates = self.clone();
            let catalog = view.published().catalog;
            // An error means that the runtime is shutting down.
            let _ = spawn_blocking(move || certificates.reload_if_changed(&catalog)).await;
        }
    }

    /// Enforces each revocation when it is published, until the task is aborted.
    pub(crate) async fn watch_revocations(self: Arc<Self>, view: Arc<View>) {
        let mut catalog = view.catalog();
        catalog.mark_changed();
        while catalog.changed().await.is_ok() {
            self.enforce_revocations(&view.published().catalog);
        }
    }

    pub(crate) fn enforce_revocations(&self, catalog: &Catalog) {
        self.credentials.set_revoked(catalog.schema().revoked().keys().copied().map(KeyFingerprint).collect());
    }

    /// Reloads the files that `settings` names. If the configuration is invalid, reloads the previous files. Blocks.
    pub(crate) fn reload(&self, settings: Result<&NodeSettings, String>) -> Result<(), String> {
        let mut source = self.source.lock();
        if let Ok(settings) = settings {
            source.files = settings.config.credential_files();
            source.configured.clone_from(&settings.config.cert);
            self.health.lock().warning_days = settings.certificates.expiry_warning_days;
        }
        self.health.lock().config_failure = settings.as_ref().err().cloned();
        let loaded = self.load(&mut source);
        // Each request is logged, even if it fails for the same reason as the last.
        self.health.lock().logged.retain(|alarm| !matches!(alarm, Event::ReloadFailed { .. }));
        self.log_alarms();
        settings.and(loaded)
    }

    /// Files are loaded only after a whole interval without a change, so that none is read half-written.
    fn reload_if_changed(&self, catalog: &Catalog) {
        self.accept_renewals(catalog);
        let mut source = self.source.lock();
        source.files.certificate = self.renewals.newest(&source.configured);
        let version = source.files.version();
        if source.seen != version {
            source.seen = version;
        } else if source.loaded != Some(version) || self.has_other_authorities_now() {
            // The alarm reports a failure.
            let _ = self.load(&mut source);
        }
    }

    /// Stores the certificates that the cluster has for the keys of this node and its gateways.
    fn accept_renewals(&self, catalog: &Catalog) {
        let node = self.credentials.current();
        let mut own: Vec<_> = self.gateways.lock().iter().map(|(_, certificate)| certificate.details()).collect();
        own.push(node.certificate().clone());
        let mut failure = None;
        for current in own {
            if let Some(text) = catalog.enrolment().renewals.get(&current.key.0)
                && let Err(cause) = self.renewals.accept(&current, text, &node)
            {
                failure = Some(format!("the delivered certificate of {} is not used: {cause}", current.subject));
            }
        }
        // The cause can contain the time, and must not be a new alarm at each check.
        let mut health = self.health.lock();
        health.renewal_failure = failure.map(|new| health.renewal_failure.clone().unwrap_or(new));
    }

    /// Credentials that are not valid now cannot be loaded again, and have their own alarm.
    fn has_other_authorities_now(&self) -> bool {
        let current = self.credentials.current();
        let period = current.not_before()..current.authority_not_after().min(current.not_after());
        current.is_trust_outdated() && period.contains(&SystemTime::now())
    }

    fn load(&self, source: &mut Source) -> Result<(), String> {
        let version = source.files.version();
        let memberships = self.memberships.lock().clone();
        let result = self.credentials.reload_keeping(&source.files, &memberships).map_err(|error| error.to_string());
        source.loaded = result.is_ok().then_some(version);
        self.health.lock().files_failure = result.clone().err();
        if result.is_ok() {
            self.log(Event::Reloaded { what: "the certificate, its key and the CA bundle".to_owned() });
        }
        result
    }

    pub(crate) fn log(&self, event: Event) {
        // The driver may have stopped.
        let _ = self.driver.send(ToDriver::LogEvent(event));
    }

    fn log_alarms(&self) {
        let active = self.alarms();
        let logged = std::mem::replace(&mut self.health.lock().logged, active.clone());
        active.into_iter().filter(|alarm| !logged.contains(alarm)).for_each(|alarm| self.log(alarm));
    }

    /// The alarms that are active now.
    pub(crate) fn alarms(&self) -> Vec<Event> {
        let (current, health) = (self.credentials.current(), self.health.lock());
        let revoked = self.credentials.is_current_revoked().then_some(Event::CertificateRevoked);
        let failures = [&health.config_failure, &health.files_failure, &health.jwt_failure, &health.renewal_failure]
            .into_iter()
            .flatten();
        let failures = failures.map(|reason| Event::ReloadFailed { reason: reason.clone() });
        let failures = failures.chain(health.is_jwt_key_missing.then_some(Event::JwtKeyUnknown));
        let gateways = self.gateway_expiries().into_iter();
        let gateways =
            gateways.filter_map(|(gateway, until)| gateway_expiry_alarm(gateway, until, health.warning_days));
        expiry_alarms(&current, health.warning_days).chain(gateways).chain(revoked).chain(failures).collect()
    }

    /// Why others reject this node's certificate, if they do.
    pub(crate) fn rejection(&self) -> Option<String> {
        let is_rejection =
            |alarm: &Event| matches!(alarm, Event::CertificateExpired { .. } | Event::CertificateRevoked);
        self.alarms().into_iter().find(is_rejection).map(|alarm| alarm.to_string())
    }

    pub(crate) fn view(&self, catalog: &Catalog) -> CertificatesView {
        let unix_ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let (current, mut view) = (self.credentials.current(), CertificatesView::default());
        view.key_sha256 = current.key_fingerprint().0;
        view.not_after_ms = unix_ms(current.not_after());
        view.authority_sha256 = current.authority_sha256().to_owned();
        view.authority_not_after_ms = unix_ms(current.authority_not_after());
        view.trusted_sha256 = current.trusted_sha256().to_vec();
        view.revoked = catalog.schema().revoked().values().cloned().collect();
        view
    }
}

/// The alarms about the dates of a node's certificate and of its CA.
pub(crate) fn expiry_alarms(credentials: &Credentials, warning_days: u32) -> impl Iterator<Item = Event> {
    let dates = [(false, credentials.not_after()), (true, credentials.authority_not_after())];
    let is_early = SystemTime::now() < credentials.not_before();
    let expiries = dates.into_iter().filter_map(move |(is_authority, not_after)| match remaining_days(not_after) {
        Some(days) => (days <= u64::from(warning_days)).then_some(Event::CertificateExpiring { is_authority, days }),
        None => Some(Event::CertificateExpired { is_authority }),
    });
    expiries.chain(is_early.then_some(Event::CertificateNotYetValid))
}

/// The alarm about the expiry of a gateway's own certificate.
pub(crate) fn gateway_expiry_alarm(gateway: Gateway, not_after: SystemTime, warning_days: u32) -> Option<Event> {
    let gateway = gateway.as_str().to_owned();
    match remaining_days(not_after) {
        Some(days) => (days <= u64::from(warning_days)).then_some(Event::GatewayCertificateExpiring { gateway, days }),
        None => Some(Event::GatewayCertificateExpired { gateway }),
    }
}

/// The days until a time, rounded up. `None` if it has passed.
fn remaining_days(until: SystemTime) -> Option<u64> {
    Some(until.duration_since(SystemTime::now()).ok()?.as_secs() / DAY_SECONDS + 1)
}
