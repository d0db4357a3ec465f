//! The tokens that a node accepts, and its reasons to reject others.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::{hmac, signature};
use serde_json::json;

use super::issuer::{ISSUER, KeyFile, SECRET, Signer, TEAM_GRANTS, claims, encoded, holder, now, rsa, token, verdict};
use crate::http::api::{Sites, text};
use crate::support::clock::Clock;
use crate::support::{EQUAL_MAX, eventually};

#[test]
fn a_token_with_a_wrong_claim_is_rejected_with_the_cause() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, TEAM_GRANTS);
    for (changes, reason, words) in [
        (json!({"iss": ISSUER.trim_end_matches('/')}), "issuer", "exactly \"https://login.example.com/\""),
        (json!({"iss": null}), "issuer", "`iss`"),
        (json!({"iss": 1}), "issuer", "`iss`"),
        (json!({"aud": "other"}), "audience", "\"boards\""),
        (json!({"aud": ["other", "boards-2"]}), "audience", "`aud`"),
        (json!({"aud": []}), "audience", "`aud`"),
        (json!({"aud": null}), "audience", "`aud`"),
        (json!({"exp": null}), "missing-expiry", "`exp`"),
        (json!({"exp": "32503680000"}), "missing-expiry", "a number"),
        (json!({"exp": now() * 1e3}), "missing-expiry", "not milliseconds"),
        (json!({"exp": now()}), "expired", "s ago by this node's clock"),
        (json!({"exp": 0}), "expired", "expired"),
        (json!({"exp": -1}), "expired", "expired"),
        (json!({"nbf": now() + 1_800.0}), "not-yet-valid", "by this node's clock"),
        (json!({"nbf": 1e300}), "not-yet-valid", "`nbf`"),
        (json!({"nbf": "now"}), "claims", "`nbf` is not a number"),
        (json!({"sub": null}), "claims", "`sub` is missing"),
        (json!({"sub": "a\u{1b}[2J"}), "claims", r"`sub` contains '\u{1b}'"),
        (json!({"sub": "a".repeat(251)}), "claims", "250 bytes"),
        (json!({"team": Vec::from_iter(0..200)}), "claims", "more than 256 grants"),
    ] {
        let api = holder(&sites, changes.clone());
        // The second request finds the signature verified.
        for _ in 0..2 {
            let problem = api.put("/keyspaces/doc/keys/red%2F1", "{}").fails(401, "unauthenticated").json();
            assert_eq!(problem["reason"], reason, "{changes}");
            assert!(text(&problem["detail"]).contains(words), "{changes}: {problem}");
        }
    }
    sites.admin(1).get("/keyspaces/doc/keys/red%2F1").is(404);
    let audited = sites.cluster.at(1, "audit --json --action login").ok().text();
    assert!(audited.contains("with a JWT (issuer)") && !audited.contains("(expired)"), "{audited}");
}

#[test]
fn the_forms_that_issuers_use_are_accepted() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, TEAM_GRANTS);
    for changes in [
        json!({"aud": ["account", "boards"]}),
        json!({"exp": now() + 3_600.5}),
        json!({"iat": now() + 600.0, "nbf": now() + 30.0}),
        json!({"sub": 42}),
        json!({"sub": "auth0|ädä@example.com"}),
        json!({"groups": vec!["a group that no grant uses"; 1_000]}),
    ] {
        assert_eq!(verdict(&sites, &token(changes.clone())), "accepted", "{changes}");
    }
    let header = json!({"alg": "HS256", "typ": "at+jwt", "kid": "any", "ver": 2});
    assert_eq!(verdict(&sites, &Signer::secret(SECRET).sign(&header, &claims(json!({})))), "accepted");
}

#[test]
fn each_algorithm_accepts_only_the_signature_of_its_key() {
    let mac = |algorithm| Signer::Mac(algorithm, SECRET.into());
    let signers = [
        ("HS256", mac(hmac::HMAC_SHA256)),
        ("HS384", mac(hmac::HMAC_SHA384)),
        ("HS512", mac(hmac::HMAC_SHA512)),
        ("ES256", Signer::p256()),
        ("ES384", Signer::ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING)),
        ("EdDSA", Signer::ed25519()),
    ];
    let mut jwks = vec![rsa()["jwk"].clone()];
    let mut tokens: Vec<String> = rsa()["tokens"].as_object().unwrap().values().map(|one| text(one).into()).collect();
    for (algorithm, signer) in &signers {
        jwks.push(signer.jwk(algorithm));
        tokens.push(signer.token(algorithm, algorithm));
    }
    let keys = KeyFile::jwks(&jwks);
    let sites = keys.start(1, TEAM_GRANTS);
    assert_eq!(tokens.len(), 12);
    for token in tokens {
        assert_eq!(verdict(&sites, &token), "accepted", "{token}");
        let [header, payload, signature] = token.split('.').collect::<Vec<_>>()[..] else { panic!("{token}") };
        let changed = encoded(claims(json!({"team": "blue"})).to_string());
        assert_eq!(verdict(&sites, &format!("{header}.{changed}.{signature}")), "signature", "{token}");
        assert_eq!(verdict(&sites, &format!("{header}.{payload}.")), "signature", "{token}");
    }
}

#[test]
fn a_token_chooses_neither_its_algorithm_nor_its_key() {
    let signer = Signer::p256();
    let mut public = rsa()["jwk"].clone();
    public["alg"] = json!("RS256");
    let keys = KeyFile::jwks(&[public.clone(), signer.jwk("ec")]);
    let sites = keys.start(1, TEAM_GRANTS);
    let claims = claims(json!({}));
    for name in ["none", "None", "", "ES512"] {
        let unsigned = format!("{}.{}.", encoded(json!({"alg": name}).to_string()), encoded(claims.to_string()));
        assert_eq!(verdict(&sites, &unsigned), "algorithm", "{name}");
    }
    let modulus = URL_SAFE_NO_PAD.decode(text(&public["n"])).unwrap();
    for secret in [Signer::secret(modulus), Signer::secret(public.to_string())] {
        assert_eq!(verdict(&sites, &secret.token("HS256", "rsa")), "algorithm");
        assert_eq!(verdict(&sites, &secret.sign(&json!({"alg": "HS256"}), &claims)), "algorithm");
    }
    let other_algorithm = sites.guest(1).bearer(text(&rsa()["tokens"]["PS256"])).get("/me").is(401).json();
    assert!(text(&other_algorithm["detail"]).ends_with("allow RS256"), "{other_algorithm}");
    assert_eq!(verdict(&sites, &signer.token("ES384", "ec")), "algorithm");
    assert_eq!(verdict(&sites, &signer.token("ES256", "other")), "unknown-key");
    let own = Signer::p256();
    assert_eq!(verdict(&sites, &own.sign(&json!({"alg": "ES256", "jwk": own.jwk("ec")}), &claims)), "signature");
    assert_eq!(verdict(&sites, &signer.sign(&json!({"alg": "ES256", "crit": ["x"], "x": 1}), &claims)), "malformed");
    let valid = signer.token("ES256", "ec");
    let cut = valid.rsplit_once('.').unwrap().0;
    for malformed in [".", "a.b.c", "e30.e30.e30", cut, &format!("\"{valid}\""), &format!("{valid}.a.b")] {
        assert_eq!(verdict(&sites, malformed), "malformed", "{malformed}");
    }
}

#[test]
fn a_node_without_an_issuer_names_the_table_and_does_not_use_the_anonymous_role() {
    let sites = Sites::start(1, "anonymous_role = 'write'");
    let problem = holder(&sites, json!({})).get("/me").fails(401, "unauthenticated").json();
    assert!(text(&problem["detail"]).contains("[http.jwt]"), "{problem}");
    assert_eq!(sites.guest(1).bearer("wrong").get("/me").is(401).json().get("reason"), None);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_wrong_clock_changes_which_tokens_are_valid_but_not_their_grants() {
        let keys = KeyFile::secret();
        let mut sites = keys.start(1, TEAM_GRANTS);
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let clock = Clock::of(&mut sites.cluster, 1, &library);
        sites.cluster.node(1).stop();
        sites.cluster.node(1).serve();
        let current = token(json!({"nbf": now()}));
        let old = token(json!({"nbf": now() - 900.0, "exp": now() - 600.0}));
        let lasting = holder(&sites, json!({"exp": now() + 864_000.0}));
        lasting.put("/keyspaces/doc/keys/red%2F1", "{}").ok();
        sites.admin(1).put("/keyspaces/doc/keys/blue%2F1", "{}").ok();
        for (offset, expected) in [(0, "accepted"), (7_200, "expired"), (-7_200, "accepted"), (0, "accepted")] {
            clock.set_ahead(offset);
            eventually(expected, EQUAL_MAX, || (verdict(&sites, &current) == expected).then_some(()));
            eventually("an old token's expiry", EQUAL_MAX, || (verdict(&sites, &old) == "expired").then_some(()));
            lasting.get("/keyspaces/doc/keys/red%2F1").ok();
            lasting.get("/keyspaces/doc/keys/blue%2F1").fails(403, "forbidden");
        }
    }
}
