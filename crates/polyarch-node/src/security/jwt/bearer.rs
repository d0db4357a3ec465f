//! What the claims of a verified JWT mean: a name, a lifetime, a placement, grants and groups.
//!
//! **Architecture Invariant:** the holder of a JWT is named `jwt:SUB`, has no role, and is never looked up among the
//! users. `shares/` in `polyarch-http` limits each login, and `access/usage.rs` counts its use.

use std::sync::Arc;

use polyarch_model::api::users::Account;
use polyarch_transport::PlacementName;
use serde_json::Value;

use super::claims::elements;
use super::{JwtError, TokenClock};
use crate::config::claim_template::{ClaimTemplate, GrantTemplate};
use crate::config::jwt::Templates;

/// The start of the name of each JWT's holder. No user or certificate can have a colon in its name.
pub const JWT_NAME_PREFIX: &str = "jwt:";
/// A member accepts a forwarded write only if the name of its client has at most 255 bytes.
const VALUE_BYTES_MAX: usize = 250;

/// The holder of a valid JWT.
pub(crate) struct Bearer {
    pub(crate) name: String,
    pub(crate) expires_ms: u64,
    pub(crate) placement: Option<PlacementName>,
    /// It never has a role.
    pub(crate) account: Arc<Account>,
    pub(crate) groups: Vec<String>,
    /// Why a claim of a grant was ignored, if any was.
    pub(crate) ignored: Option<String>,
}

impl Bearer {
    pub(super) fn of(claims: &Value, templates: &Templates, clock: TokenClock) -> Result<Self, JwtError> {
        let expires_ms = clock.check(claims)?;
        let subject = text_of(&claims["sub"], &[]).map_err(|problem| unusable(format!("`sub` {problem}")))?;
        let placement = placement_of(claims, templates)?;
        // With only its own template's separators, team `a.old` of `{team}/` would reach `{team}.old/` of team `a`.
        let separators = templates.grants.iter().flat_map(GrantTemplate::separators).collect();
        let mut expansion = Expansion { claims, templates, separators, ignored: None };
        let mut grants = Vec::new();
        for template in &templates.grants {
            let prefixes = expansion.texts(&template.prefix)?;
            grants.extend(prefixes.into_iter().map(|prefix| template.grant(prefix)));
            check_count(grants.len(), templates.grants_max)?;
        }
        Ok(Self {
            name: format!("{JWT_NAME_PREFIX}{subject}"),
            expires_ms,
            placement,
            account: Arc::new(Account { role: None, grants }),
            groups: groups_of(claims, templates),
            ignored: expansion.ignored,
        })
    }
}

fn groups_of(claims: &Value, templates: &Templates) -> Vec<String> {
    let Some(claim) = &templates.groups_claim else { return Vec::new() };
    Expansion { claims, templates, separators: Vec::new(), ignored: None }.values(claim)
}

fn placement_of(claims: &Value, templates: &Templates) -> Result<Option<PlacementName>, JwtError> {
    let Some(template) = &templates.placement else { return Ok(None) };
    let mut expansion = Expansion { claims, templates, separators: Vec::new(), ignored: None };
    let name = match expansion.texts(template)?.as_slice() {
        [name] => name.parse().ok(),
        _ => None,
    };
    name.map(Some).ok_or_else(|| unusable("they must give one valid name for `http.jwt.placement`".to_owned()))
}

/// The replacement of claims with their values.
struct Expansion<'a> {
    claims: &'a Value,
    templates: &'a Templates,
    separators: Vec<char>,
    ignored: Option<String>,
}

impl Expansion<'_> {
    /// One text for each combination of the values of a template's claims.
    fn texts(&mut self, template: &ClaimTemplate) -> Result<Vec<String>, JwtError> {
        let mut texts = vec![template.start.clone()];
        for (name, following) in &template.claims {
            let values = self.values(name);
            check_count(texts.len() * values.len(), self.templates.grants_max)?;
            let mut longer = Vec::new();
            for text in &texts {
                longer.extend(values.iter().map(|value| format!("{text}{value}{following}")));
            }
            texts = longer;
        }
        Ok(texts)
    }

    /// An unusable value does not reject the token, so that one team's name cannot lock its members out of the others.
    fn values(&mut self, name: &str) -> Vec<String> {
        let is_path = self.templates.path_claim.as_deref() == Some(name);
        let mut values = Vec::new();
        for element in elements(self.claims, name) {
            let text = match element.as_str() {
                Some(path) if is_path => text_of_path(path, &self.separators),
                _ => text_of(element, &self.separators),
            };
            match text {
                Ok(value) => values.push(value),
                Err(problem) => self.ignored = Some(format!("the claim `{name}` grants nothing if it {problem}")),
            }
        }
        values
    }
}

/// The error follows the name of the claim.
fn text_of(value: &Value, separators: &[char]) -> Result<String, String> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if !number.is_f64() => number.to_string(),
        Value::Null => return Err("is missing".to_owned()),
        _ => return Err("is neither a string nor an integer".to_owned()),
    };
    if text.is_empty() || text.len() > VALUE_BYTES_MAX {
        return Err(format!("is empty or longer than {VALUE_BYTES_MAX} bytes"));
    }
    match text.chars().find(|character| character.is_control() || separators.contains(character)) {
        Some(character) => Err(format!("contains {character:?}")),
        None => Ok(text),
    }
}

/// A bare name grants nothing, because `red` could be the subgroup `/blue/red`.
fn text_of_path(path: &str, separators: &[char]) -> Result<String, String> {
    let rest = path.strip_prefix('/').ok_or("does not start with '/'")?;
    text_of(&Value::from(rest), separators)
}

fn check_count(grants: usize, max: usize) -> Result<(), JwtError> {
    if grants > max {
        return Err(unusable(format!("they give more than {max} grants; raise `http.jwt.grants_max`")));
    }
    Ok(())
}

fn unusable(problem: String) -> JwtError {
    JwtError::Claims { problem }
}
