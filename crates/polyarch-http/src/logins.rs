//! The console's logins. They are in this process's memory, and a cookie names one.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use axum::http::header::{COOKIE, ORIGIN};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use polyarch_gateway::Listener;
use polyarch_node::{PlacementName, Principal};

use crate::problem::Problem;

const LIFETIME: Duration = Duration::from_secs(12 * 3_600);
/// One more login of a user ends that user's oldest.
const USER_LOGINS_MAX: usize = 32;

pub(crate) struct Logins {
    /// Browsers share cookies between the ports of a host, so each node needs a name of its own. The cookie of a placement
    /// has the placement as a suffix.
    cookie_name: String,
    is_tls: bool,
    /// By the hash of the cookie, so that the time of a lookup reveals nothing.
    active: Mutex<HashMap<blake3::Hash, (Principal, Instant)>>,
}

impl Logins {
    pub(crate) fn new(listener: &Listener) -> Self {
        let cookie_name = format!("polyarch-{}-{}", listener.connector().server_id(), listener.address().port());
        Self { cookie_name, is_tls: listener.settings().tls, active: Mutex::default() }
    }

    /// The user whose cookie a request carries.
    pub(crate) fn find(&self, request: &HeaderMap, placement: Option<&PlacementName>) -> Option<Principal> {
        let id = self.id(request, placement)?;
        let login = self.active.lock().get(&id).cloned();
        login.filter(is_current).map(|(principal, _)| principal).filter(|principal| principal.placement() == placement)
    }

    /// Replaces the request's login, if any, with a new one. Returns the `Set-Cookie` header.
    pub(crate) fn begin(&self, principal: Principal, request: &HeaderMap) -> Result<String, Problem> {
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(Problem::internal)?;
        let (secret, replaced) = (URL_SAFE_NO_PAD.encode(secret), self.id(request, principal.placement()));
        let cookie = self.cookie(principal.placement(), &secret, LIFETIME, request);
        let mut active = self.active.lock();
        active.retain(|id, login| Some(*id) != replaced && is_current(login));
        let own = active
            .iter()
            .filter(|(_, (other, _))| (other.name(), other.placement()) == (principal.name(), principal.placement()));
        if own.clone().count() >= USER_LOGINS_MAX
            && let Some((&oldest, _)) = own.min_by_key(|(_, (_, since))| *since)
        {
            active.remove(&oldest);
        }
        active.insert(blake3::hash(secret.as_bytes()), (principal, Instant::now()));
        Ok(cookie)
    }

    /// Ends the request's login. Returns the `Set-Cookie` header.
    pub(crate) fn end(&self, request: &HeaderMap, placement: Option<&PlacementName>) -> String {
        if let Some(id) = self.id(request, placement) {
            self.active.lock().remove(&id);
        }
        self.cookie(placement, "", Duration::ZERO, request)
    }

    fn id(&self, request: &HeaderMap, placement: Option<&PlacementName>) -> Option<blake3::Hash> {
        let mut cookies = request.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let name = self.name(placement);
        cookies
            .find_map(|cookie| cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
            .map(blake3::hash)
    }

    fn name(&self, placement: Option<&PlacementName>) -> String {
        placement.map_or_else(|| self.cookie_name.clone(), |placement| format!("{}.{placement}", self.cookie_name))
    }

    fn cookie(
        &self,
        placement: Option<&PlacementName>,
        secret: &str,
        lifetime: Duration,
        request: &HeaderMap,
    ) -> String {
        let is_behind_tls = request.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let secure = if self.is_tls || is_behind_tls { "; Secure" } else { "" };
        let (name, seconds) = (self.name(placement), lifetime.as_secs());
        format!("{name}={secret}; Path=/v1; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    }
}

fn is_current((principal, since): &(Principal, Instant)) -> bool {
    since.elapsed() < LIFETIME && principal.is_valid()
}
