//! The reasons to reject a JWT.

/// Why a JWT was rejected. No message repeats a part of a token whose signature was not verified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JwtError {
    /// The node has no `[http.jwt]`.
    #[error("this node accepts no JWTs; name their issuer in [http.jwt]")]
    Disabled,
    /// The token cannot be decoded.
    #[error("the token is malformed: a signed JWT has a JSON header, JSON claims and a signature, in base64url")]
    Malformed,
    /// The token is unsigned, or its algorithm is not one of its key.
    #[error("the JWT's algorithm (`alg`) is not accepted; this node's keys for it allow {accepted}")]
    Algorithm {
        /// The names of the algorithms.
        accepted: String,
    },
    /// No key has the token's key id.
    #[error("this node has no usable key with the JWT's key id (`kid`); update the file that `http.jwt.jwks` names")]
    UnknownKey,
    /// The token was changed, or signed with another key.
    #[error("the JWT's signature does not match this node's keys")]
    Signature,
    /// The claim `iss` is wrong or missing.
    #[error("the JWT's issuer (`iss`) must be exactly {expected:?}")]
    Issuer {
        /// The configured issuer.
        expected: String,
    },
    /// The claim `aud` is wrong or missing.
    #[error("the JWT's audience (`aud`) must be or contain {expected:?}; `http.jwt.audience_claim` selects the claim")]
    Audience {
        /// The configured audience.
        expected: String,
    },
    /// The claim `exp` is missing, or no time in seconds.
    #[error("the JWT needs an expiry (`exp`): a number of seconds, not milliseconds, since 1970")]
    MissingExpiry,
    /// The time in `exp` has come.
    #[error("the JWT expired {seconds} s ago by this node's clock; get a new one")]
    Expired {
        /// The time since the expiry.
        seconds: u64,
    },
    /// The time in `nbf` has not come.
    #[error("the JWT is not valid (`nbf`) for another {seconds} s by this node's clock")]
    NotYetValid {
        /// The time until `nbf`.
        seconds: u64,
    },
    /// Another claim cannot be used.
    #[error("the JWT's claims cannot be used: {problem}")]
    Claims {
        /// What is wrong.
        problem: String,
    },
    /// The claim that `audience_claim` names is wrong or missing.
    #[error("the JWT's audience (`{claim}`) must be or contain {expected:?}")]
    #[non_exhaustive]
    AudienceClaim {
        /// The name of the claim.
        claim: String,
        /// The configured audience.
        expected: String,
    },
}

impl JwtError {
    /// The stable name of the cause, such as `expired`.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Algorithm { .. } => "algorithm",
            Self::UnknownKey => "unknown-key",
            Self::Signature => "signature",
            Self::Disabled | Self::Issuer { .. } => "issuer",
            Self::Audience { .. } | Self::AudienceClaim { .. } => "audience",
            Self::MissingExpiry => "missing-expiry",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not-yet-valid",
            Self::Claims { .. } => "claims",
        }
    }
}
