//! The lookup of claims, and the checks of a signed token that do not depend on the time.

use serde_json::Value;

use super::JwtError;
use crate::config::claim_template::RequiredClaim;
use crate::config::jwt::JwtConfig;

/// The types of tokens that are not logins. A list of accepted types would reject those that applications have chosen.
const OTHER_TYPES: [&str; 4] = ["logout+jwt", "secevent+jwt", "dpop+jwt", "token-introspection+jwt"];
/// The event in a logout token of OpenID Connect, whose `typ` is optional.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// The elements of a claim that is an array, and otherwise the claim alone. A missing claim is null.
pub(super) fn elements<'a>(claims: &'a Value, name: &str) -> &'a [Value] {
    // Any other name is literal, because the names of custom claims are often URLs.
    let claim = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
    let claim = claim.unwrap_or(&Value::Null);
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

pub(super) fn check_purpose(claims: &Value, media_type: &Value) -> Result<(), JwtError> {
    let media_type = media_type.as_str().unwrap_or_default().to_ascii_lowercase();
    let subtype = media_type.trim_start_matches("application/");
    if OTHER_TYPES.contains(&subtype) || claims["events"].get(LOGOUT_EVENT).is_some() {
        let problem = "`typ` or `events` shows that the token is not for logins; send an access token".to_owned();
        return Err(JwtError::Claims { problem });
    }
    Ok(())
}

pub(super) fn check_audience(claims: &Value, config: &JwtConfig) -> Result<(), JwtError> {
    let audiences = elements(claims, config.audience_claim.as_deref().unwrap_or("aud"));
    let is_expected = |audience: &Value| audience.as_str() == Some(config.audience.as_str());
    if audiences.iter().all(Value::is_string) && audiences.iter().any(is_expected) {
        return Ok(());
    }
    let expected = config.audience.clone();
    Err(match config.audience_claim.clone() {
        Some(claim) => JwtError::AudienceClaim { claim, expected },
        None => JwtError::Audience { expected },
    })
}

/// A missing claim also fails a negated condition, so that a misspelt name admits no token.
pub(super) fn check_required(claims: &Value, required: &RequiredClaim) -> Result<(), JwtError> {
    let RequiredClaim { name, value, is_negated } = required;
    let texts: Option<Vec<String>> = elements(claims, name).iter().map(scalar_text).collect();
    if texts.is_some_and(|texts| texts.contains(value) != *is_negated) {
        return Ok(());
    }
    let condition = if *is_negated { "be present, and neither be nor contain" } else { "be or contain" };
    Err(JwtError::Claims { problem: format!("`{name}` must {condition} `{value}` (`http.jwt.required_claims`)") })
}

pub(super) fn check_rejected(
    claims: &Value,
    RequiredClaim { name, value, .. }: &RequiredClaim,
) -> Result<(), JwtError> {
    if elements(claims, name).iter().filter_map(scalar_text).any(|text| text == *value) {
        let problem = format!("`{name}` must neither be nor contain `{value}` (`http.jwt.rejected_claims`)");
        return Err(JwtError::Claims { problem });
    }
    Ok(())
}

/// Values are compared as text, because some providers send `"true"` for `true`.
fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}
