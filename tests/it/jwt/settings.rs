//! `[http.jwt]` in a file, in variables, and with `polyarch dev`.

use std::fs;

use serde_json::json;

use super::issuer::{ISSUER, KeyFile, SECRET, jwks, rsa, token};
use crate::http::api::Api;
use crate::support::project::Project;
use crate::support::{Cluster, Finished, command, finish, gateways};

/// Runs `config check` on a node's file with these additional settings.
fn check(cluster: &Cluster, settings: &str, variables: &[(&str, &str)]) -> Finished {
    let file = cluster.directory().join("checked.toml");
    let base = fs::read_to_string(cluster.directory().join("node-1.toml")).unwrap();
    fs::write(&file, base + &gateways::settings("http", settings)).unwrap();
    let mut command = command();
    command.args(["config", "check"]).arg(file).envs(variables.iter().copied());
    finish(command, b"")
}

#[test]
fn an_unsafe_or_mistaken_setting_is_rejected_with_its_cause() {
    let cluster = Cluster::prepare(1);
    let keys = KeyFile::secret();
    for (more, words) in [
        ("write = ['doc:{team}']", "put a separator"),
        ("write = ['doc:{team}s/']", "put a separator"),
        ("write = ['doc:{org}{team}/']", "put a separator"),
        ("write = ['team-{team}']", "claims only in the prefix"),
        ("write = ['doc:']", "the prefix is empty"),
        ("write = ['doc:{team}/*']", "not a pattern"),
        ("write = ['doc:{team/']", "write a claim as `{name}`"),
        ("write = ['doc:{{team}}/']", "write a claim as `{name}`"),
        ("read = ['doc:shared/']\nwrite = ['doc:{team}/']", "could name the other's keys"),
        ("write = ['doc:{team}/', 'doc:{org}/{project}/']", "could name the other's keys"),
        ("read = ['doc:{team}/']\nwrite = ['doc:{sub}/']", "could name the other's keys"),
        ("write = ['*:{org}/{team}/', 'doc:{org}/users/{sub}/']", "could name the other's keys"),
        ("placement = '{a}-{b}'", "at most one claim"),
        ("jwks = 'other.json'", "exactly one of `jwks` and `secret`"),
        ("audiences = ['boards']", "did you mean `http.jwt.audience`?"),
        ("role = 'admin'", "unknown setting `http.jwt.role`"),
        ("[jwt]", "in a separate table, [http.jwt]"),
    ] {
        check(&cluster, &keys.settings(more), &[]).exits(2).says(words);
    }
    check(&cluster, "[http.jwt]\nissuer = 'i'\nsecret = 's'", &[]).exits(2).says("`audience`");
    let url = [("POLYARCH_HTTP_JWT_JWKS", "https://login.example.com/jwks.json")];
    check(&cluster, "[http.jwt]\nissuer = 'i'\naudience = 'a'", &url).exits(2).says("the node fetches nothing");
    check(&cluster, "", &url).exits(2).says("set POLYARCH_HTTP_JWT_ISSUER");

    fs::write(cluster.directory().join("relative"), SECRET).unwrap();
    let grants =
        "read = ['doc:shared/', 'doc:teams/{viewed}/', 'mv:{sub}/']\nwrite = ['doc:teams/{team}/', 'doc:users/{sub}/']";
    check(&cluster, &format!("[http.jwt]\nissuer = 'i'\naudience = 'a'\nsecret = 'relative'\n{grants}"), &[]).ok();
}

#[test]
fn an_unusable_file_is_rejected_without_showing_a_secret() {
    let cluster = Cluster::prepare(1);
    let jwk = rsa()["jwk"].clone();
    let pem = fs::read_to_string(cluster.directory().join("ca.pem")).unwrap();
    for (setting, contents, words) in [
        ("secret", "hunter2\n".to_owned(), "has 7 bytes, and needs at least 32"),
        ("secret", format!("{SECRET}\n{SECRET}"), "more than one line"),
        ("secret", pem.replace('\n', " "), "a key and not a secret"),
        ("secret", jwk.to_string(), "a key and not a secret"),
        ("secret", "s".repeat(2 << 20), "larger than the limit"),
        ("jwks", pem, "it is not JSON"),
        ("jwks", jwk.to_string(), "has an array `keys`"),
        ("jwks", jwks(&[json!({"kty": "RSA", "use": "enc"})]), "keys[0]: it is not for signatures"),
        ("jwks", jwks(&vec![jwk; 65]), "must have 1 to 64"),
    ] {
        let keys = KeyFile::new(setting, contents);
        let finished = check(&cluster, &keys.settings(""), &[]).exits(2).says(words);
        assert!(!finished.stderr.contains("hunter2") && !finished.stderr.contains(SECRET), "{}", finished.stderr);
    }
    let keys = KeyFile::secret();
    let finished = check(&cluster, &keys.settings(""), &[("POLYARCH_HTTP_JWT_SECRET", SECRET)]).exits(2);
    assert!(!finished.says("the file that `http.jwt.secret` names").stderr.contains(SECRET));
}

#[test]
fn the_nodes_of_a_development_cluster_inherit_the_variables() {
    let project = Project::new();
    fs::write(project.path("jwt.secret"), SECRET).unwrap();
    let mut command = project.command("dev --nodes 2 --base-port 0 --json");
    command.envs([
        ("POLYARCH_HTTP_JWT_ISSUER", ISSUER),
        ("POLYARCH_HTTP_JWT_AUDIENCE", "boards"),
        ("POLYARCH_HTTP_JWT_SECRET", "jwt.secret"),
        ("POLYARCH_HTTP_JWT_WRITE", "doc:{team}/,lww:{sub}/"),
        ("POLYARCH_HTTP_JWT_AUDIENCE_CLAIM", "azp"),
        ("POLYARCH_HTTP_JWT_REQUIRED_CLAIMS", "email_verified=true,sub!=guest"),
        ("POLYARCH_HTTP_JWT_PATH_CLAIM", "team"),
        ("POLYARCH_HTTP_JWT_GRANTS_MAX", "1024"),
    ]);
    let mut dev = Project::launch(command);
    let ready = dev.ready();
    let urls = [0, 1].map(|node| ready["nodes"][node]["http_url"].as_str().unwrap());
    for url in urls {
        let teams: Vec<String> = (0..300).map(|team| format!("/{team}")).collect();
        let holder = |is_verified: bool| {
            let claims = json!({"aud": "account", "azp": "boards", "email_verified": is_verified, "team": teams});
            Api::new(format!("{url}/v1")).bearer(&token(claims))
        };
        holder(false).get("/me").fails(401, "unauthenticated");
        let api = holder(true);
        api.put("/keyspaces/doc/keys/299%2F1", "{}").ok();
        api.put("/keyspaces/lww/keys/ada%2F1", "v").ok();
        api.put("/keyspaces/doc/keys/blue%2F1", "{}").fails(403, "forbidden");
    }
    assert_eq!(dev.interrupt(), Some(0), "{}", dev.text());
}
