//! The time by which a token is judged, which can differ from a wrong wall clock.

use serde_json::Value;

use super::JwtError;
use crate::config::derived::now;
use crate::view::View;

/// How far the issuer's clock may be ahead. An expiry has no leeway, because a client can get a new token.
const NOT_BEFORE_LEEWAY_MS: u64 = 60_000;
/// The year 5138. A later expiry is a time in milliseconds.
const EXPIRY_SECONDS_MAX: f64 = 1e11;
/// The lifetime of a token that does not state when it was issued.
const PRESUMED_LIFETIME_MS: u64 = 86_400_000;

/// One reading of the node's times, in Unix milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenClock {
    wall_ms: u64,
    /// The wall clock, or the time that replaces it while it is behind.
    time_ms: u64,
    /// A later time that may be the right one: that of the node's last write, or of another member.
    presumed_ms: Option<u64>,
    /// Whether the node does not know the time, so that the token's issuer must.
    is_lost: bool,
}

impl TokenClock {
    pub(crate) fn wall() -> Self {
        let wall_ms = now().wall_ms;
        Self { wall_ms, time_ms: wall_ms, presumed_ms: None, is_lost: false }
    }

    pub(crate) fn of(view: &View) -> Self {
        let wall = Self::wall();
        let Some(time) = view.corrected_time() else { return wall };
        Self { time_ms: time.now_ms, presumed_ms: time.presumed_ms, is_lost: time.is_lost, ..wall }
    }

    /// Checks `exp` and `nbf`, and returns the expiry by the wall clock. `iat` never rejects a token, because it only
    /// fails where clocks differ.
    pub(super) fn check(self, claims: &Value) -> Result<u64, JwtError> {
        let in_ms = |seconds: f64| (seconds * 1e3) as u64;
        let expiry = claims["exp"].as_f64().filter(|seconds| *seconds < EXPIRY_SECONDS_MAX);
        let expires_ms = expiry.map(in_ms).ok_or(JwtError::MissingExpiry)?;
        let issued = claims["iat"].as_f64().or(claims["nbf"].as_f64());
        let now_ms = self.time_for(issued.map_or(expires_ms.saturating_sub(PRESUMED_LIFETIME_MS), in_ms));
        if expires_ms <= now_ms {
            return Err(JwtError::Expired { seconds: (now_ms - expires_ms) / 1_000 });
        }
        let not_a_number = || JwtError::Claims { problem: "`nbf` is not a number".to_owned() };
        let not_before_ms = match &claims["nbf"] {
            Value::Null => 0,
            time => time.as_f64().map(in_ms).ok_or_else(not_a_number)?,
        };
        if not_before_ms > now_ms + NOT_BEFORE_LEEWAY_MS {
            return Err(JwtError::NotYetValid { seconds: (not_before_ms - now_ms) / 1_000 });
        }
        Ok(self.wall_ms + (expires_ms - now_ms))
    }

    /// The latest of the times in dispute.
    fn time_for(self, issued_ms: u64) -> u64 {
        let latest_ms = self.time_ms.max(self.presumed_ms.unwrap_or(0));
        if self.is_lost { latest_ms.max(issued_ms) } else { latest_ms }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const LAST_WRITE: u64 = 1_800_000_000;

    /// The remaining seconds of a token of ten minutes.
    fn remaining(clock: TokenClock, issued: u64) -> Option<u64> {
        let claims = json!({"iat": issued, "nbf": issued, "exp": issued + 600});
        clock.check(&claims).ok().map(|expires_ms| (expires_ms - clock.wall_ms) / 1_000)
    }

    fn suspect(seconds: u64) -> TokenClock {
        TokenClock {
            wall_ms: seconds * 1_000,
            time_ms: seconds * 1_000,
            presumed_ms: Some(LAST_WRITE * 1_000),
            is_lost: true,
        }
    }

    #[test]
    fn a_node_in_1970_accepts_new_tokens_and_none_that_expired_before_its_last_write() {
        assert_eq!(remaining(suspect(1), LAST_WRITE + 30_000), Some(600));
        assert_eq!(remaining(suspect(1), LAST_WRITE - 601), None);
        assert!(suspect(1).check(&json!({"exp": LAST_WRITE - 1})).is_err());
        assert!(suspect(1).check(&json!({"iat": LAST_WRITE, "nbf": LAST_WRITE + 90, "exp": LAST_WRITE + 99})).is_err());
    }

    #[test]
    fn a_token_that_has_expired_by_either_time_is_rejected() {
        let earlier = LAST_WRITE - 36_000;
        assert_eq!(remaining(suspect(earlier), earlier - 100), None);
        let borrowed =
            TokenClock { wall_ms: earlier * 1_000, time_ms: LAST_WRITE * 1_000, presumed_ms: None, is_lost: false };
        assert_eq!([earlier, LAST_WRITE - 100].map(|issued| remaining(borrowed, issued)), [None, Some(500)]);
    }

    #[test]
    fn a_dispute_makes_no_future_token_valid() {
        let disputed = TokenClock { is_lost: false, ..suspect(LAST_WRITE - 6) };
        assert!(disputed.check(&json!({"nbf": LAST_WRITE + 3_600, "exp": LAST_WRITE + 4_000})).is_err());
    }
}
