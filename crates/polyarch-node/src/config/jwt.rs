//! The settings for JSON Web Tokens: `[http.jwt]`.

use std::path::PathBuf;

use polyarch_protocol::users::Access;
use polyarch_transport::PlacementName;
use serde::Deserialize;

use super::claim_template::{ClaimTemplate, GrantTemplate, RequiredClaim};

/// The highest `grants_max`. Grants are derived for each request, and for each event of a stream.
const GRANTS_LIMIT: usize = 4_096;

/// `[http.jwt]`
///
/// With this table, the HTTP API accepts JSON Web Tokens: see `docs/deployment/jwt.md`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct JwtConfig {
    /// The exact value of a token's claim `iss`. Default: none; the table needs it.
    pub issuer: String,
    /// The value that a token's audience must be or contain. Default: none; the table needs it.
    pub audience: String,
    /// The claim that has a token's audience, such as `azp` or `client_id`. Default: `aud`.
    pub audience_claim: Option<String>,
    /// The conditions that a token must all meet, as `CLAIM=VALUE` or `CLAIM!=VALUE`. Default: none.
    #[serde(default)]
    pub required_claims: Vec<String>,
    /// The values that a token must not have, as `CLAIM=VALUE`. A token without the claim is accepted. Default: none.
    #[serde(default)]
    pub rejected_claims: Vec<String>,
    /// The file with the issuer's JSON Web Key Set. The node reads it again when it changes. Default: none; the table
    /// needs this setting or `secret`.
    pub jwks: Option<PathBuf>,
    /// The file with a secret that the node shares with the issuer. The node reads it again when it changes. Default:
    /// none; the table needs this setting or `jwks`.
    pub secret: Option<PathBuf>,
    /// The keys that a token may read, as `KEYSPACE[:PREFIX]`. A prefix can contain claims, as in `boards:{team}/`.
    /// Default: none.
    #[serde(default)]
    pub read: Vec<String>,
    /// The keys that a token may read and write, in the form of `read`. Default: none.
    #[serde(default)]
    pub write: Vec<String>,
    /// The placement in which a token is valid. It can contain one claim, as in `shop-{region}`. Default: the root.
    pub placement: Option<String>,
    /// The claim whose values are paths, such as Keycloak's group `/red`. Templates use them without the first `/`.
    /// Default: none.
    pub path_claim: Option<String>,
    /// The claim with a token's groups, which exempt it from guards, such as `groups` or `/realm_access/roles`. Default:
    /// none.
    pub groups_claim: Option<String>,
    /// The most grants that a token can have, up to 4,096. A token with more is rejected. Default: 256.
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
