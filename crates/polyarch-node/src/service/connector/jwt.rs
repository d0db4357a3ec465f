//! Logins with a JSON Web Token.

use std::net::IpAddr;
use std::sync::Arc;

use super::Connector;
use crate::access::credential::Credential;
use crate::access::passwords::AuthError;
use crate::config::gateway::Gateway;
use crate::security::audit::{Category, Source};
use crate::security::jwt::{JwtError, TokenClock};
use crate::service::principal::Principal;

impl Connector {
    /// Verifies a JWT at the root's connector. The principal does not expire by itself, so that no request stops
    /// halfway: the gateway verifies the token again for each request and each event of a stream.
    ///
    /// # Errors
    /// If the token is invalid, or the node does not serve its placement.
    pub fn log_in_with_jwt(&self, token: &[u8], from: IpAddr) -> Result<Principal, AuthError> {
        let source = Source::remote(Some(Gateway::Http.as_str()), from);
        let verifier = self.shared.jwt.as_ref().ok_or(JwtError::Disabled);
        let clock = self.scope.service.upgrade().map_or_else(TokenClock::wall, |service| TokenClock::of(&service.view));
        let verified = verifier.and_then(|verifier| verifier.verify(token, clock));
        let bearer = verified.inspect_err(|error| self.record_rejected_jwt(error, source)).map_err(AuthError::Jwt)?;
        if self.scope.root_catalog.borrow().schema().blocked().contains(&bearer.name) {
            return Err(AuthError::Blocked);
        }
        let scope = match &bearer.placement {
            Some(placement) => self.placement(placement.as_str()).map_err(AuthError::Unavailable)?.scope,
            None => self.scope.clone(),
        };
        Ok(Principal {
            client: scope.clients.bearer(&bearer.name),
            credential: Credential::Jwt(blake3::hash(token).into()),
            bearer: Some(Arc::new(bearer)),
            scope,
            source,
        })
    }

    /// The memory for the request bodies of all holders of JWTs. A write takes five times its body until it is committed.
    pub fn jwt_body_bytes_max(&self) -> usize {
        (self.settings().host.memory_bytes().unwrap_or(u64::MAX) / 48).clamp(24 << 20, 128 << 20) as usize
    }

    /// An expiry is no failed login, because clients renew their tokens only after it.
    fn record_rejected_jwt(&self, error: &JwtError, source: Source) {
        if matches!(error, JwtError::Expired { .. }) {
            return;
        }
        self.stats(Gateway::Http).failed_logins.add(1);
        let mut entry = source.entry(None, "login", format!("with a JWT ({})", error.reason()));
        "unauthenticated".clone_into(&mut entry.outcome);
        if let Some(service) = self.scope.service.upgrade() {
            service.access.audit.record(Category::Rejections, entry);
        }
    }
}
