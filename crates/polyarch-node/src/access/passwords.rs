//! Hashing and verification of passwords, with a limit on failed attempts.
//!
//! One Argon2id hash runs at a time, on a blocking thread. A keyed hash of each verified password stays in memory, because
//! connection pools log in often.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argon2::{Algorithm, Argon2, Params, Version};
use parking_lot::Mutex;
use polyarch_model::api::Refusal;
use polyarch_model::api::users::{PasswordHash, Secret};
use tokio::time::timeout;
use tracing::warn;

use super::tokens;
use crate::random::random_bytes;
use crate::security::jwt::JwtError;
use crate::tasks::blocking;

const PASSWORD_BYTES: RangeInclusive<usize> = 8..=1_024;
/// Failures of one user from one address that are allowed without a pause.
const FAILURES_MAX: u32 = 10;
/// After those, one attempt is allowed in this time.
const FAILURE_INTERVAL: Duration = Duration::from_secs(6);
/// The most pairs of user and address whose failures are counted.
const SOURCES_MAX: usize = 65_536;
/// How long an attempt waits for the hashes of other attempts.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(10);

/// The reason that a login failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AuthError {
    /// The user does not exist, or the credential is not valid for it.
    #[error("invalid user name, password or token")]
    Rejected,
    /// The password was not checked, because there were too many attempts.
    #[error("too many login attempts; try again in {} s", retry_after.as_secs())]
    RateLimited {
        /// The time until the next attempt is allowed, in whole seconds.
        retry_after: Duration,
    },
    /// The credential was not checked, because the node's users are incomplete or outdated.
    #[error(transparent)]
    Unavailable(Refusal),
    /// A JSON Web Token is invalid.
    #[error(transparent)]
    Jwt(JwtError),
    /// The subject of a valid JSON Web Token is blocked.
    #[error("an administrator has blocked this login")]
    Blocked,
}

pub(crate) struct Passwords {
    key: [u8; 32],
    hasher: RandomState,
    hashing: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// For each user, the stored hash that was last verified, and the keyed hash of its password.
    verified: HashMap<String, (PasswordHash, blake3::Hash)>,
    /// When the failures of a user and address have expired. The key is a hash of both.
    failures: HashMap<u64, Instant>,
}

struct Attempt {
    /// The name and the stored hash; `None` if there is no such user, or it has no password.
    user: Option<(String, PasswordHash)>,
    /// The keyed hash of the offered password; `None` if no password has its length.
    offered: Option<blake3::Hash>,
    from: IpAddr,
    slot: u64,
}

impl Passwords {
    pub(crate) fn new() -> Self {
        Self { key: random_bytes(), hasher: RandomState::new(), hashing: Arc::default(), state: Mutex::default() }
    }

    pub(super) async fn hash(&self, password: Secret) -> Result<PasswordHash, Refusal> {
        if let Some(problem) = problem(&password) {
            return Err(Refusal::InvalidUserChange(problem));
        }
        let _turn = self.hashing.lock().await;
        blocking(move || hash_now(&password)).await
    }

    pub(crate) async fn verify(
        self: Arc<Self>,
        user: Option<(String, PasswordHash)>,
        password: &[u8],
        from: IpAddr,
    ) -> Result<PasswordHash, AuthError> {
        let slot = self.hasher.hash_one((network(from), user.as_ref().map(|(name, _)| name)));
        let offered = PASSWORD_BYTES.contains(&password.len()).then(|| blake3::keyed_hash(&self.key, password));
        let attempt = Attempt { user, offered, from, slot };
        if let Some(result) = self.state.lock().decide(&attempt, Instant::now()) {
            return result;
        }
        let busy = AuthError::RateLimited { retry_after: FAILURE_INTERVAL };
        let turn = timeout(QUEUE_TIME_MAX, self.hashing.clone().lock_owned()).await.map_err(|_| busy.clone())?;
        let password = password.to_vec();
        // The thread keeps the turn and counts a failure, even if the caller disconnects.
        let verified = blocking(move || {
            let _turn = turn;
            Ok(self.verify_slowly(&attempt, &password))
        });
        verified.await.unwrap_or(Err(busy))
    }

    fn verify_slowly(&self, attempt: &Attempt, password: &[u8]) -> Result<PasswordHash, AuthError> {
        // The attempts before this one may have verified the password, or reached the limit.
        if let Some(result) = self.state.lock().decide(attempt, Instant::now()) {
            return result;
        }
        match (&attempt.user, attempt.offered) {
            (Some((name, stored)), Some(offered))
                if argon2id(password, &stored.salt).is_ok_and(|it| it == stored.hash) =>
            {
                self.state.lock().verified.insert(name.clone(), (*stored, offered));
                Ok(*stored)
            }
            _ => Err(self.state.lock().fail(attempt, Instant::now())),
        }
    }
}

impl State {
    /// The result, unless it needs a slow hash. The limit also applies to the right password: otherwise the response would
    /// still reveal whether a guess is right.
    fn decide(&mut self, attempt: &Attempt, now: Instant) -> Option<Result<PasswordHash, AuthError>> {
        if let Some(retry_after) = self.pause(attempt.slot, now) {
            return Some(Err(AuthError::RateLimited { retry_after }));
        }
        if let (Some((name, stored)), Some(offered)) = (&attempt.user, attempt.offered) {
            let (_, right) = self.verified.get(name).filter(|(verified, _)| verified == stored)?;
            if *right == offered {
                return Some(Ok(*stored));
            }
        }
        Some(Err(self.fail(attempt, now)))
    }

    fn pause(&self, slot: u64, now: Instant) -> Option<Duration> {
        let backlog = self.failures.get(&slot)?.saturating_duration_since(now);
        let pause = backlog.saturating_sub(FAILURE_INTERVAL * (FAILURES_MAX - 1));
        (!pause.is_zero()).then(|| Duration::from_secs(pause.as_secs() + 1))
    }

    fn fail(&mut self, attempt: &Attempt, now: Instant) -> AuthError {
        if self.failures.len() >= SOURCES_MAX {
            // Keeps the half with the most recent failures.
            let mut expiries: Vec<Instant> = self.failures.values().copied().collect();
            let median = *expiries.select_nth_unstable(SOURCES_MAX / 2).1;
            self.failures.retain(|_, expiry| *expiry > median);
        }
        let expiry = self.failures.entry(attempt.slot).or_insert(now);
        *expiry = now.max(*expiry) + FAILURE_INTERVAL;
        if self.pause(attempt.slot, now).is_some() {
            let user = attempt.user.as_ref().map_or("(unknown)", |(name, _)| name);
            warn!(%user, address = %attempt.from, "too many failed logins; limiting further attempts");
        }
        AuthError::Rejected
    }
}

/// Why a text cannot be a password, if it cannot.
pub(crate) fn problem(password: &Secret) -> Option<String> {
    if !PASSWORD_BYTES.contains(&password.expose().len()) {
        let (min, max) = PASSWORD_BYTES.into_inner();
        return Some(format!("a password must have {min} to {max} bytes"));
    }
    tokens::hash(password.expose().as_bytes()).map(|_| "a password must not have the form of a token".to_owned())
}

/// Hashes a password with a new salt. Blocks.
pub(crate) fn hash_now(password: &Secret) -> Result<PasswordHash, Refusal> {
    let salt = random_bytes();
    Ok(PasswordHash { salt, hash: argon2id(password.expose().as_bytes(), &salt)?.into() })
}

/// The result is a [`blake3::Hash`] only because that type compares in constant time.
fn argon2id(password: &[u8], salt: &[u8]) -> Result<blake3::Hash, Refusal> {
    let params = Params::new(19 * 1_024, 2, 1, None).expect("the parameters are within the limits of Argon2");
    let mut hash = [0; 32];
    let hashed = Argon2::new(Algorithm::Argon2id, Version::V0x13, params).hash_password_into(password, salt, &mut hash);
    hashed.map_err(|error| Refusal::InvalidUserChange(format!("the password cannot be hashed: {error}")))?;
    Ok(hash.into())
}

/// An IPv6 host can use any address of its /64 network.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}
