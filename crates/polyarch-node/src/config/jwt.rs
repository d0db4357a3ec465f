//! The settings for JSON Web Tokens: `[http.jwt]`.

use std::path::PathBuf;

use polyarch_model::api::users::Access;
use polyarch_transport::PlacementName;
use serde::Deserialize;

use super::claim_template::{ClaimTemplate, GrantTemplate, RequiredClaim};

/// The highest `grants_max`. Grants are derived for each request, and for each event of a stream.
const GRANTS_LIMIT: usize = 4_096;

/// `[http.jwt]`
///
/// With this table, the HTTP API accepts JSON Web Tokens: see `docs/deployment/users.md#log-in-with-a-jwt`. A change of
/// the table needs a restart, but a change of the key file does not.
///
/// A JWT never has a role, and Redis and native clients cannot use JWTs. Like any user, its holder can read the
/// cluster's status, members and topology, and the key ranges of a granted keyspace.
///
/// A token expires at `exp` by the node's clock, without leeway. Until another member has agreed with that clock, the
/// node uses the latest time that it knows: that of its own last write, or of a linked member.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct JwtConfig {
    /// The exact value of a token's claim `iss`. Default: none; the table needs it.
    pub issuer: String,
    /// The value that a token's audience must be or contain. Default: none; the table needs it.
    pub audience: String,
    /// The claim that has a token's audience, such as `azp` or `client_id`. Default: `aud`.
    ///
    /// With another claim, the node ignores `aud`. It then also accepts tokens that the same client got for other APIs,
    /// so prefer `aud` if the provider can set it.
    pub audience_claim: Option<String>,
    /// The conditions that a token must all meet, as `CLAIM=VALUE` or `CLAIM!=VALUE`. Default: none.
    ///
    /// With `CLAIM=VALUE`, the claim must be the value, or an array that contains it. With `CLAIM!=VALUE`, the claim
    /// must be neither. A missing claim fails both forms. Values are compared as complete texts, so `true` also matches
    /// `"true"`, and `read` does not match `"read write"`.
    #[serde(default)]
    pub required_claims: Vec<String>,
    /// The values that a token must not have, as `CLAIM=VALUE`. A token without the claim is accepted. Default: none.
    ///
    /// Use this setting instead of `required_claims` if valid tokens can omit the claim. For example, Clerk treats a
    /// session with `"sts": "pending"` as signed out, and not all its tokens have `sts`.
    #[serde(default)]
    pub rejected_claims: Vec<String>,
    /// The file with the issuer's JSON Web Key Set, of up to 64 keys. Default: none; the table needs this setting or
    /// `secret`.
    ///
    /// The node reads the file every second, and uses new contents once they are stable. If they are invalid, the node
    /// keeps the previous keys and raises `reload-failed`. Until the node has a provider's new key, it rejects the
    /// tokens of that key and raises `jwt-key-unknown`.
    ///
    /// To rotate your own key, add the new key on all nodes, sign with it, and remove the old key when its tokens have
    /// expired. Removing a key rejects its tokens, and ends their streams before the next event. A set without keys is
    /// invalid, so replace the last key instead of removing it.
    ///
    /// An `RSA` key with 2,048 to 8,192 bits verifies RS256, RS384, RS512, PS256, PS384 and PS512. An `EC` key verifies
    /// ES256 with P-256, or ES384 with P-384. An `OKP` key with Ed25519 verifies `EdDSA`, and an `oct` key is like a
    /// `secret`.
    ///
    /// The node skips and logs keys of other types or purposes. A key with `alg` allows only that algorithm. A token
    /// without `kid` is tried with each key.
    pub jwks: Option<PathBuf>,
    /// The file with a secret that the node shares with the issuer, for HS256, HS384 and HS512. The node reloads it
    /// like `http.jwt.jwks`. Default: none; the table needs this setting or `jwks`.
    ///
    /// The secret is one line of at least 32 bytes, which is used as text without surrounding white space. The file
    /// holds one secret. If two secrets must overlap, list them as `oct` keys in `jwks`.
    pub secret: Option<PathBuf>,
    /// The keys that a token may read, as `KEYSPACE[:PREFIX]`. A prefix can contain claims, as in `boards:{team}/`: see
    /// `docs/reference/deployment.md#templates`. Default: none.
    ///
    /// A separator, which is any ASCII punctuation, must follow each claim. Team `red` therefore cannot reach the keys
    /// of team `redder`. A claim's value is an integer, or a string of 1 to 250 bytes. If the value contains a control
    /// character or a separator of any template, it grants nothing, and a 403 then names the cause.
    ///
    /// `boards:{team}/` lets a team named `config` reach the keys under `config/`. If the keyspace has other keys,
    /// write `boards:teams/{team}/`. The node rejects two templates that collide in this way.
    ///
    /// The node also rejects two templates that have different claims in one position. Only a `read` and a `write`
    /// template may have them, as in `{viewed}/` and `{edited}/`, and only if neither claim is `sub`. Both claims must
    /// then name the same kind of thing.
    ///
    /// Use only claims that people cannot edit at the provider. With `{email}`, add `email_verified=true` to
    /// `http.jwt.required_claims`.
    #[serde(default)]
    pub read: Vec<String>,
    /// The keys that a token may read and write, in the form of `read`. Default: none.
    #[serde(default)]
    pub write: Vec<String>,
    /// The only placement in which a token is valid, such as `eu`. It can contain one claim, as in `shop-{region}`.
    /// Default: the root.
    pub placement: Option<String>,
    /// The claim whose values are paths, such as Keycloak's group `/red`. Templates use them without the first `/`.
    /// Default: none.
    ///
    /// A value without the first `/` grants nothing. The subgroup `/red/leads` has the value `red/leads`, so it needs
    /// another separator in all templates, as in `boards:{groups}:`.
    pub path_claim: Option<String>,
    /// The claim with a token's groups, which exempt it from guards, such as `groups` or `/realm_access/roles`. Default:
    /// none.
    pub groups_claim: Option<String>,
    /// The most grants that a token can have, up to 4,096. A token with more is rejected. For example, 200 groups in
    /// two templates are 400 grants. Default: 256.
    #[serde(default = "default_grants_max")]
    pub grants_max: usize,
    /// The most watches and live views of one subject at this node. It can have twice as many connections. Default: 256.
    #[serde(default = "default_streams_max")]
    pub streams_max: u32,
    /// The MiB that one subject can write through this node in an hour, of which a sixteenth can come at once. Default:
    /// 1024.
    #[serde(default = "default_write_mib_per_hour")]
    pub write_mib_per_hour: u32,
}

/// The settings that interpret claims.
pub(crate) struct Templates {
    pub(crate) grants: Vec<GrantTemplate>,
    pub(crate) placement: Option<ClaimTemplate>,
    pub(crate) required: Vec<RequiredClaim>,
    pub(crate) rejected: Vec<RequiredClaim>,
    pub(crate) path_claim: Option<String>,
    pub(crate) groups_claim: Option<String>,
    pub(crate) grants_max: usize,
}

impl JwtConfig {
    /// Checks all settings, and parses the templates. The error follows the name of the table.
    pub(crate) fn templates(&self) -> Result<Templates, String> {
        if self.issuer.is_empty() || self.audience.is_empty() {
            return Err("needs an `issuer` and an `audience` that are not empty".to_owned());
        }
        if self.jwks.is_some() == self.secret.is_some() {
            return Err("needs exactly one of `jwks` and `secret`, each the path of a file".to_owned());
        }
        if self.jwks.as_ref().is_some_and(|path| path.to_string_lossy().contains("://")) {
            return Err("has a URL as `jwks`, but the node fetches nothing; download it to a file".to_owned());
        }
        if [&self.audience_claim, &self.path_claim, &self.groups_claim].into_iter().flatten().any(String::is_empty) {
            return Err(
                "has an empty `audience_claim`, `path_claim` or `groups_claim`; name a claim, or omit it".to_owned()
            );
        }
        if !(1..=GRANTS_LIMIT).contains(&self.grants_max) {
            return Err(format!("needs a `grants_max` from 1 to {GRANTS_LIMIT}"));
        }
        if self.streams_max == 0 || self.write_mib_per_hour == 0 {
            return Err("needs a `streams_max` and a `write_mib_per_hour` of at least 1".to_owned());
        }
        let required = self.required_claims.iter().map(|text| parse_required(text)).collect::<Result<Vec<_>, _>>()?;
        let placement = self.placement.as_deref().map(parse_placement).transpose()?;
        Ok(Templates {
            grants: self.grants()?,
            placement,
            required,
            rejected: self.rejected_claims.iter().map(|text| parse_rejected(text)).collect::<Result<_, _>>()?,
            path_claim: self.path_claim.clone(),
            groups_claim: self.groups_claim.clone(),
            grants_max: self.grants_max,
        })
    }

    fn grants(&self) -> Result<Vec<GrantTemplate>, String> {
        let mut grants = Vec::<GrantTemplate>::new();
        for (access, texts) in [(Access::Read, &self.read), (Access::Write, &self.write)] {
            for text in texts {
                let invalid = |problem| format!("has {text:?} in `{}`: {problem}", access.as_str());
                let grant = GrantTemplate::parse(access, text).map_err(invalid)?;
                if grants.iter().any(|other| other.collides_with(&grant)) {
                    return Err(invalid(
                        "it differs from another grant where one of them has a claim, so a claim could name the other's \
                         keys; put a fixed word before the claim, as in `teams/{team}/`",
                    ));
                }
                grants.push(grant);
            }
        }
        Ok(grants)
    }
}

fn default_grants_max() -> usize {
    256
}

fn default_streams_max() -> u32 {
    256
}

fn default_write_mib_per_hour() -> u32 {
    1_024
}

fn parse_required(text: &str) -> Result<RequiredClaim, String> {
    RequiredClaim::parse(text).map_err(|problem| format!("has {text:?} in `required_claims`: {problem}"))
}

fn parse_rejected(text: &str) -> Result<RequiredClaim, String> {
    let parsed = RequiredClaim::parse(text).ok().filter(|claim| !claim.is_negated);
    parsed.ok_or_else(|| format!("has {text:?} in `rejected_claims`: write CLAIM=VALUE, without quotes or spaces"))
}

fn parse_placement(text: &str) -> Result<ClaimTemplate, String> {
    let invalid = |problem| format!("has {text:?} as `placement`: {problem}");
    let template = ClaimTemplate::parse(text).map_err(invalid)?;
    if template.shape().replacen("{}", "x", 1).parse::<PlacementName>().is_err() {
        return Err(invalid("write the name of a placement, with at most one claim in it"));
    }
    Ok(template)
}
