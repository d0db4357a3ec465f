//! JSON Web Tokens, and the key sets that verify them.

use polyarch_node::{granted_prefixes, signed_jwt};
use serde_json::Value;

const GRANTS_MAX: usize = 16;
const SETTINGS: &str = "
issuer = 'login'
audience = 'app'
jwks = 'unread'
required_claims = ['sub!=guest']
rejected_claims = ['sts=pending']
path_claim = 'groups'
placement = 'shop-{region}'
grants_max = 16
write = ['doc:teams/{/o/id}/{groups}/', 'doc:users/{sub}/{team}/']
";
const SECRET: [u8; 33] = [0; 33];
/// A key set with [`SECRET`].
const KEYS: &str = r#"{"keys":[{"kty":"oct","kid":"a","k":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}]}"#;

/// An input is tried as a token. Its lines are also a header and claims, which get a signature, and optionally a key set.
/// An accepted token meets the settings, and no claim reaches beyond its part of a prefix.
pub fn jwts(data: &[u8]) {
    let verify = |token: &[u8]| granted_prefixes(SETTINGS, KEYS, token).expect("the settings are valid");
    let _ = verify(data);
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let Some((header, claims)) = lines.next().zip(lines.next()) else { return };
    assert!(verify(signed_jwt(b"another secret", header, claims).as_bytes()).is_err());
    let keys = lines.next().map_or(KEYS.into(), String::from_utf8_lossy);
    let token = signed_jwt(&SECRET, header, claims);
    let Some(Ok(prefixes)) = granted_prefixes(SETTINGS, &keys, token.as_bytes()) else { return };
    let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
    assert!(claims["iss"] == "login" && claims["exp"].is_number());
    assert!(claims["sub"] != "guest" && claims["sts"] != "pending");
    assert!(prefixes.len() <= GRANTS_MAX);
    for prefix in prefixes {
        let parts: Vec<&[u8]> = prefix.split(|byte| *byte == b'/').collect();
        assert!(matches!(parts[..], [b"teams" | b"users", [_, ..], [_, ..], []]), "{prefix:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_is_accepted() {
        let seed = String::from_utf8(crate::seeds::jwts().remove(0)).unwrap();
        let (header, claims) = seed.split_once('\n').unwrap();
        let token = signed_jwt(&SECRET, header.as_bytes(), claims.as_bytes());
        let prefixes = granted_prefixes(SETTINGS, KEYS, token.as_bytes()).unwrap().unwrap();
        assert_eq!(prefixes, ["teams/7/red/", "users/ada/x/"]);
    }
}
