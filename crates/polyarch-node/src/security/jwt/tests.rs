//! Tokens with the claims of identity providers, and the settings that the manual has for them.

use std::time::Instant;

use serde_json::{Value, json};

use super::fuzzing::signed_jwt;
use super::{TokenClock, UNKNOWN_KEY_ALARM, Verifier};
use crate::config::jwt::JwtConfig;

const SECRET: &str = "a secret of at least thirty-two bytes";

fn config(settings: &str) -> JwtConfig {
    toml::from_str(&format!("issuer = 'login'\naudience = 'app'\nsecret = 'unread'\n{settings}")).unwrap()
}

/// The granted prefixes, or the reason of the rejection. `iss`, `sub` and `exp` have defaults.
fn verdict(settings: &str, claims: &Value) -> String {
    verdict_with_header(settings, &json!({"alg": "HS256", "typ": "JWT"}), claims)
}

fn verdict_with_header(settings: &str, header: &Value, claims: &Value) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), SECRET).unwrap();
    let verifier = Verifier::new(JwtConfig { secret: Some(file.path().to_owned()), ..config(settings) }).unwrap();
    let token = sign(header, claims);
    let verify = || match verifier.verify(token.as_bytes(), TokenClock::wall()) {
        Ok(bearer) => {
            let prefixes: Vec<&[u8]> = bearer.account.grants.iter().map(|grant| &grant.prefix[..]).collect();
            String::from_utf8(prefixes.join(&b' ')).unwrap()
        }
        Err(error) => error.reason().to_owned(),
    };
    let first = verify();
    assert_eq!(verify(), first, "a remembered token has the same result");
    first
}

fn sign(header: &Value, claims: &Value) -> String {
    let mut all = json!({"iss": "login", "sub": "ada", "exp": 32_503_680_000_u64});
    all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
    signed_jwt(SECRET.as_bytes(), header.to_string().as_bytes(), all.to_string().as_bytes())
}

#[test]
fn the_settings_of_each_provider_accept_its_token_and_reject_a_similar_one() {
    let auth0 = (
        "write = ['doc:{org_id}/']",
        json!({"aud": ["app", "https://example.com/userinfo"], "sub": "auth0|1", "azp": "app", "org_id": "red"}),
        ("aud", json!("other"), "audience"),
    );
    let clerk = (
        "audience_claim = 'azp'\nrejected_claims = ['sts=pending']\nwrite = ['doc:{/o/id}/']",
        json!({"azp": "app", "v": 2, "fva": [7, -1], "o": {"id": "red", "rol": "admin"}}),
        ("sts", json!("pending"), "claims"),
    );
    let cognito = (
        "audience_claim = 'client_id'\nrequired_claims = ['token_use=access']\nwrite = ['doc:{cognito:groups}/']",
        json!({"client_id": "app", "token_use": "access", "cognito:groups": ["red"]}),
        ("token_use", json!("id"), "claims"),
    );
    let entra = (
        "grants_max = 1024\nwrite = ['doc:{groups}/']",
        json!({"aud": "app", "azp": "page", "ver": "2.0", "groups": ["red"]}),
        ("iss", json!("https://sts.windows.net/tenant/"), "issuer"),
    );
    let firebase = (
        "required_claims = ['/firebase/sign_in_provider!=anonymous']\nwrite = ['doc:{team}/']",
        json!({"aud": "app", "firebase": {"identities": {}, "sign_in_provider": "password"}, "team": "red"}),
        ("firebase", json!({"sign_in_provider": "anonymous"}), "claims"),
    );
    let keycloak = (
        "audience_claim = 'azp'\nrequired_claims = ['typ=Bearer']\npath_claim = 'groups'\nwrite = ['doc:{groups}/']",
        json!({"aud": "account", "azp": "app", "typ": "Bearer", "groups": ["/red"]}),
        ("typ", json!("ID"), "claims"),
    );
    let supabase = (
        "required_claims = ['is_anonymous=false']\nwrite = ['doc:{/app_metadata/team}/']",
        json!({"aud": "app", "role": "authenticated", "is_anonymous": false, "app_metadata": {"team": "red"}}),
        ("is_anonymous", json!(true), "claims"),
    );
    for (settings, mut claims, (name, wrong, reason)) in [auth0, clerk, cognito, entra, firebase, keycloak, supabase] {
        assert_eq!(verdict(settings, &claims), "red/", "{claims}");
        claims[name] = wrong;
        assert_eq!(verdict(settings, &claims), reason, "{claims}");
    }
}

#[test]
fn the_issuer_is_one_string_and_only_the_chosen_claim_is_the_audience() {
    assert_eq!(verdict("", &json!({"aud": "app", "iss": ["login"]})), "issuer");
    assert_eq!(verdict("", &json!({"azp": "app", "client_id": "app"})), "audience");
    assert_eq!(verdict("audience_claim = 'azp'", &json!({"aud": "app"})), "audience");
    for audience in [json!([]), json!(["other, app"]), json!(["app", 1]), json!([["app"]])] {
        assert_eq!(verdict("", &json!({"aud": audience})), "audience", "{audience}");
    }
}

#[test]
fn a_required_claim_must_be_present_and_is_compared_as_text() {
    for (value, if_equal, if_negated) in [
        (json!(true), "ada/", "claims"),
        (json!("true"), "ada/", "claims"),
        (json!(["other", "true"]), "ada/", "claims"),
        (json!(false), "claims", "ada/"),
        (json!("false"), "claims", "ada/"),
        (json!(1), "claims", "ada/"),
        (json!([]), "claims", "ada/"),
        (json!({"true": true}), "claims", "claims"),
        (Value::Null, "claims", "claims"),
    ] {
        let claims = json!({"aud": "app", "https://example.com/ok": value});
        for (rest, expected) in [("ok=true", if_equal), ("ok!=true", if_negated), ("missing!=true", "claims")] {
            let settings = format!("required_claims = ['sub=ada', 'https://example.com/{rest}']\nread = ['doc:ada/']");
            assert_eq!(verdict(&settings, &claims), expected, "{rest}: {value}");
        }
    }
}

#[test]
fn a_path_grants_only_with_the_setting_and_never_the_keys_of_another_group() {
    let claims = json!({"aud": "app", "groups": ["/red", "/blue/green", "//blue", "/", "bare"]});
    assert_eq!(verdict("write = ['doc:{groups}/']", &claims), "bare/");
    assert_eq!(verdict("path_claim = 'other'\nwrite = ['doc:{groups}/']", &claims), "bare/");
    assert_eq!(verdict("path_claim = 'groups'\nwrite = ['doc:{groups}/']", &claims), "red/");
    let nested = json!({"aud": "app", "groups": ["/red", "/red/leads"]});
    assert_eq!(verdict("path_claim = 'groups'\nwrite = ['doc:{groups}:']", &nested), "red: red/leads:");
}

#[test]
fn the_limit_of_grants_can_be_raised() {
    let templates = "write = ['doc:{groups}/', 'lww:{groups}/']";
    let claims = json!({"aud": "app", "groups": Vec::from_iter(0..200)});
    assert_eq!(verdict(templates, &claims), "claims");
    assert_eq!(verdict(&format!("{templates}\ngrants_max = 399"), &claims), "claims");
    assert_eq!(verdict(&format!("{templates}\ngrants_max = 400"), &claims).split(' ').count(), 400);
}

#[test]
fn a_mistaken_setting_is_rejected() {
    for condition in ["a", "a=", "=b", "!=b", "a = b", "a!= b", "a!==b", "a!=\"b\""] {
        assert!(config(&format!("required_claims = ['{condition}']")).templates().is_err(), "{condition}");
    }
    for setting in ["audience_claim = ''", "path_claim = ''", "grants_max = 0", "grants_max = 4097"] {
        assert!(config(setting).templates().is_err(), "{setting}");
    }
}

#[test]
fn a_token_for_another_purpose_is_no_login() {
    for (media_type, expected) in [
        ("application/at+jwt", "ada/"),
        ("boards+jwt", "ada/"),
        ("logout+jwt", "claims"),
        ("Application/Logout+JWT", "claims"),
        ("secevent+jwt", "claims"),
    ] {
        let header = json!({"alg": "HS256", "typ": media_type});
        assert_eq!(verdict_with_header("read = ['doc:ada/']", &header, &json!({"aud": "app"})), expected, "{header}");
    }
    let logout = json!({"aud": "app", "events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    assert_eq!(verdict("", &logout), "claims");
    assert_eq!(verdict("read = ['doc:{events}/']", &json!({"aud": "app", "events": ["fair"]})), "fair/");
}

#[test]
fn a_rejected_claim_may_be_missing_or_have_another_value() {
    let settings = "rejected_claims = ['sts=pending']\nread = ['doc:ada/']";
    for (status, expected) in [(Value::Null, "ada/"), (json!("active"), "ada/"), (json!([{}, "pending"]), "claims")] {
        assert_eq!(verdict(settings, &json!({"aud": "app", "sts": status})), expected, "{status}");
    }
    assert!(config("rejected_claims = ['sts!=active']").templates().is_err());
}

#[test]
fn only_a_current_token_for_this_service_raises_the_alarm_of_an_unknown_key() {
    let config = JwtConfig { secret: None, jwks: Some("unread".into()), ..config("") };
    let keys = json!({"keys": [{"kty": "oct", "kid": "old", "k": "A".repeat(44)}]});
    let verifier = Verifier::with_reader(config, &|_| Ok(keys.to_string())).unwrap();
    for (claims, is_alarm) in [
        (json!({"aud": "other"}), false),
        (json!({"aud": "app", "iss": "other"}), false),
        (json!({"aud": "app", "exp": 1}), false),
        (json!({"aud": "app"}), true),
    ] {
        assert!(
            verifier
                .verify(sign(&json!({"alg": "HS256", "kid": "new"}), &claims).as_bytes(), TokenClock::wall())
                .is_err()
        );
        assert_eq!(verifier.is_key_missing(Instant::now()), is_alarm, "{claims}");
    }
    assert!(!verifier.is_key_missing(Instant::now() + UNKNOWN_KEY_ALARM));
}
