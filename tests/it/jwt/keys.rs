//! The files with keys, and their rotation.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;

use base64::Engine as _;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::issuer::{KeyFile, SECRET, Signer, TEAM_GRANTS, claims, encoded, jwks, rsa, token, verdict};
use crate::http::api::{Sites, text};
use crate::queries::stream::Stream;
use crate::support::{EQUAL_MAX, eventually};

#[track_caller]
fn await_verdict(sites: &Sites, token: &str, expected: &str) {
    eventually(expected, EQUAL_MAX, || (verdict(sites, token) == expected).then_some(()));
}

/// The alarm `reload-failed` as text, if it is active.
fn reload_alarm(sites: &Sites) -> Option<String> {
    let alarms = sites.admin(1).get("/alarms").ok();
    alarms["items"].as_array().unwrap().iter().find(|alarm| alarm["name"] == "reload-failed").map(Value::to_string)
}

#[test]
fn keys_rotate_without_a_restart_and_a_removed_key_ends_its_streams() {
    let [old, new] = [Signer::p256(), Signer::p256()];
    let keys = KeyFile::jwks(&[old.jwk("old")]);
    let sites = keys.start(1, TEAM_GRANTS);
    let old_token = old.token("ES256", "old");
    let new_token = new.token("ES256", "new");
    let mut watch = Stream::open(&sites.guest(1).bearer(&old_token), "keyspace=doc");
    assert_eq!(watch.event().0, "ready");
    assert_eq!(verdict(&sites, &new_token), "unknown-key");
    let has_alarm = || sites.cluster.at(1, "alarms").text().contains("jwt-key-unknown");
    eventually("the alarm", EQUAL_MAX, || has_alarm().then_some(()));

    keys.write(jwks(&[old.jwk("old"), new.jwk("new")]));
    await_verdict(&sites, &new_token, "accepted");
    eventually("the end of the alarm", EQUAL_MAX, || (!has_alarm()).then_some(()));
    sites.admin(1).put("/keyspaces/doc/keys/red%2F1", "{}").ok();
    assert_eq!(watch.event().0, "message");

    let mut slow = TcpStream::connect(sites.cluster.gateway(1, "http")).unwrap();
    let headers =
        format!("Host: localhost\r\nAuthorization: Bearer {old_token}\r\nContent-Length: 2\r\nConnection: close");
    write!(slow, "PUT /v1/keyspaces/doc/keys/red%2F3 HTTP/1.1\r\n{headers}\r\n\r\n{{").unwrap();
    keys.write(jwks(&[new.jwk("new")]));
    await_verdict(&sites, &old_token, "unknown-key");
    slow.write_all(b"}").unwrap();
    let response = io::read_to_string(slow).unwrap();
    assert!(response.starts_with("HTTP/1.1 401"), "{response}");
    sites.admin(1).put("/keyspaces/doc/keys/red%2F2", "{}").ok();
    assert_eq!(watch.event().1["reason"], "unknown-key");
    assert_eq!(verdict(&sites, &new_token), "accepted");
}

#[test]
fn a_broken_file_keeps_the_old_keys_and_raises_an_alarm_until_it_is_repaired() {
    let signer = Signer::p256();
    let valid = jwks(&[signer.jwk("a")]);
    let keys = KeyFile::new("jwks", &valid);
    let sites = keys.start(1, TEAM_GRANTS);
    let keeps_keys = |cause: &str| {
        eventually(cause, EQUAL_MAX, || reload_alarm(&sites).filter(|alarm| alarm.contains(cause)));
        assert_eq!(verdict(&sites, &signer.token("ES256", "a")), "accepted");
    };
    keys.write(&valid[..valid.len() / 2]);
    keeps_keys("`http.jwt.jwks` names: it is not JSON");
    keys.write(jwks(&[]));
    keeps_keys("it has 0 keys");
    fs::remove_file(keys.path()).unwrap();
    keeps_keys("No such file");
    keys.write(&valid);
    eventually("the end of the alarm", EQUAL_MAX, || reload_alarm(&sites).is_none().then_some(()));
}

/// Kubernetes links each file of a volume into `..data`, and replaces that link.
#[test]
fn a_secret_follows_swapped_links_and_is_read_as_editors_save_it() {
    let keys = KeyFile::secret();
    let path = |name: &str| keys.directory.path().join(name);
    let publish = |version: &str, contents: &[u8]| {
        fs::create_dir(path(version)).unwrap();
        fs::write(path(version).join("keys"), contents).unwrap();
        symlink(version, path("..next")).unwrap();
        fs::rename(path("..next"), path("..data")).unwrap();
    };
    publish("..first", SECRET.as_bytes());
    fs::remove_file(keys.path()).unwrap();
    symlink("..data/keys", keys.path()).unwrap();
    let sites = keys.start(1, TEAM_GRANTS);
    let first = token(json!({}));
    assert_eq!(verdict(&sites, &first), "accepted");

    let [second, third] = ["2", "3"].map(|digit| digit.repeat(32));
    publish("..second", format!("\u{FEFF}{second}\r\n\r\n").as_bytes());
    await_verdict(&sites, &Signer::secret(&second).token("HS256", "any"), "accepted");
    assert_eq!(verdict(&sites, &first), "signature");
    let utf16: Vec<u8> = format!("\u{FEFF}{third}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    publish("..third", &utf16);
    await_verdict(&sites, &Signer::secret(&third).token("HS256", "any"), "accepted");
}

#[test]
fn unusable_keys_of_a_set_are_skipped_and_a_token_needs_no_key_id() {
    let [unused, first, second] = [(); 3].map(|()| Signer::p256());
    let with = |id: &str, name: &str, value: Value| {
        let mut jwk = unused.jwk(id);
        jwk[name] = value;
        jwk
    };
    let unusable = [
        with("encryption", "use", json!("enc")),
        with("saml", "use", json!("saml_ca")),
        with("operations", "key_ops", json!(["deriveKey"])),
        with("algorithm", "alg", json!("ECDH-ES")),
        with("curve", "crv", json!("P-521")),
        with("type", "kty", json!("AKP")),
        with("damaged", "x", json!("!")),
        json!({"kty": "RSA", "kid": "short", "n": encoded([255; 128]), "e": "AQAB"}),
        json!({"kty": "oct", "kid": "weak", "k": encoded("short")}),
    ];
    // Java's `BigInteger` adds a sign byte.
    let mut signed = rsa()["jwk"].clone();
    signed["n"] = json!(URL_SAFE.encode([vec![0], URL_SAFE_NO_PAD.decode(text(&signed["n"])).unwrap()].concat()));
    let usable = [json!(null), first.jwk("shared"), second.jwk("shared"), signed];
    let keys = KeyFile::jwks(&[&unusable[..], &usable].concat());
    let sites = keys.start(1, TEAM_GRANTS);
    for jwk in &unusable {
        assert_eq!(verdict(&sites, &unused.token("ES256", text(&jwk["kid"]))), "unknown-key", "{jwk}");
    }
    for (signer, expected) in [(&first, "accepted"), (&second, "accepted"), (&unused, "signature")] {
        assert_eq!(verdict(&sites, &signer.token("ES256", "shared")), expected);
        assert_eq!(verdict(&sites, &signer.sign(&json!({"alg": "ES256"}), &claims(json!({})))), expected);
    }
    assert_eq!(verdict(&sites, text(&rsa()["tokens"]["RS256"])), "accepted");
}
