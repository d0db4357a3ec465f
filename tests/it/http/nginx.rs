//! A real nginx in front of a node, with the configuration of docs/clients/http.md and common variations of it.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command};

use serde_json::{Map, Value, json};

use crate::http::api::{Api, Sites};
use crate::http::changes::Events;
use crate::support::{START_MAX, eventually, finish, programs};

const PAGE: &str = include_str!("../../../docs/clients/http.md");
const KEY: &str = "/keyspaces/lww/keys/a%2F..%2Fb";

struct Proxy {
    nginx: Child,
    /// A client of nginx, without credentials.
    guest: Api,
    origin: String,
    sites: Sites,
}

impl Proxy {
    /// Starts a node, and nginx with the manual's `server` block as `vary` changes it.
    fn start(vary: impl FnOnce(&str) -> String) -> Self {
        let sites = Sites::start(1, "");
        let directory = sites.cluster.directory();
        let address = sites.cluster.unused_address();
        let mut openssl = Command::new("openssl");
        openssl.args("req -x509 -newkey ed25519 -nodes -subj /CN=db -keyout db.key -out db.pem".split(' '));
        openssl.args(["-addext", "subjectAltName=IP:127.0.0.1"]).current_dir(directory);
        finish(openssl, b"").ok();
        fs::write(directory.join("passwords"), "gate:{PLAIN}keeper\n").unwrap();

        let block = PAGE.split("```").find_map(|block| block.strip_prefix("nginx\n")).expect("the manual has one");
        assert!(block.contains("listen 443 ") && block.contains("http://127.0.0.1:7405;"));
        let server = vary(block)
            .replace("127.0.0.1:7405", &sites.cluster.gateway(1, "http").to_string())
            .replace("listen 443 ", &format!("listen {address} "))
            .replace("/etc/nginx/", "");
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path temp;"));
        let main = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
        let config = format!("{main}\nhttp {{ access_log off; {}\n{server} }}", paths.concat());
        fs::write(directory.join("nginx.conf"), config).unwrap();

        let mut command = Command::new("nginx");
        command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
        let nginx = command.arg("-p").arg(directory).args(["-c", "nginx.conf"]).spawn().expect("this test needs nginx");
        let origin = format!("https://{address}");
        let guest =
            Api::new(format!("{origin}/v1")).curl_option("--cacert", &directory.join("db.pem").display().to_string());
        let proxy = Self { nginx, guest, origin, sites };
        eventually("nginx to listen", START_MAX, || TcpStream::connect(&address).ok());
        proxy
    }

    fn with(directives: &str) -> Self {
        Self::start(|block| block.replace("location / {", &format!("location / {{ {directives}")))
    }

    fn admin(&self) -> Api {
        self.guest.bearer(&self.sites.admin_token)
    }

    /// Logs in as the console does, and returns a client with the cookie.
    fn log_in(&self, api: &Api) -> Api {
        let browser = api.with("Origin", &self.origin);
        let login = browser.post("/login", json!({"name": "chief", "password": self.sites.admin_token})).is(200);
        browser.with("Cookie", login.header("set-cookie").split(';').next().unwrap())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        programs::kill(&mut self.nginx);
    }
}

#[test]
#[ignore = "needs nginx, curl and openssl"]
fn the_configuration_of_the_manual_works() {
    let proxy = Proxy::start(str::to_owned);
    let api = proxy.log_in(&proxy.guest);
    let mut events = Events::open(&api, "keyspace=lww");
    api.put(KEY, "v").ok();
    assert_eq!(events.next("message")["changes"][0]["key"], "a/../b");
    api.with("If-Match", api.get(KEY).header("etag")).put(KEY, "w").ok();
    api.with("Origin", "https://127.0.0.1:1").put(KEY, "x").fails(403, "foreign-origin");
    assert_eq!(proxy.sites.admin(1).values(KEY), ["w"]);

    // nginx's default limits are too small for these.
    let edits = ["x", "y", "z"].map(|key| json!({"keyspace": "mv", "key": key, "value": "v".repeat(1 << 20)}));
    proxy.admin().post("/batch", json!({"edits": edits})).ok();
    for fields in [120, 500] {
        let path = "/keyspaces/doc/keys/k";
        let document: Map<String, Value> = (0..fields).map(|field| (field.to_string(), json!(1))).collect();
        api.put(path, json!(document).to_string()).ok();
        let context = api.get(path).ok()["context"].take();
        api.with("Polyarch-Context", context.as_str().unwrap()).call("DELETE", path, "").ok();
    }
}

#[test]
#[ignore = "needs nginx, curl and openssl"]
fn the_etag_of_a_compressed_response_matches() {
    let proxy = Proxy::with("gzip on; gzip_types *;");
    let api = proxy.admin();
    api.put(KEY, "v").ok();
    let read = api.with("Accept-Encoding", "gzip").get(KEY).is(200);
    let etag = read.header("etag");
    assert!(etag.starts_with("W/"), "{etag}");
    api.with("If-None-Match", etag).get(KEY).is(304);
    api.with("If-Match", etag).put(KEY, "w").ok();
    api.with("If-Match", etag).put(KEY, "x").fails(412, "changed");
}

#[test]
#[ignore = "needs nginx, curl and openssl"]
fn a_login_works_behind_the_password_of_a_proxy() {
    let proxy = Proxy::with("auth_basic db; auth_basic_user_file passwords;");
    proxy.guest.get("/me").is(401);
    let admitted = proxy.guest.curl_option("-u", "gate:keeper");
    assert!(admitted.get("/me").fails(401, "unauthenticated").text().contains("Basic"));
    assert_eq!(proxy.log_in(&admitted).get("/me").ok()["name"], "chief");
}

#[test]
#[ignore = "needs nginx, curl and openssl"]
fn a_host_without_its_port_works_for_the_same_origin_or_is_named_as_the_cause() {
    let proxy = Proxy::start(|block| block.replace("$http_host", "$host"));
    proxy.log_in(&proxy.guest.with("Sec-Fetch-Site", "same-origin")).put(KEY, "v").ok();
    let page = proxy.admin().with("Origin", &proxy.origin);
    for api in [page.with("Sec-Fetch-Site", "same-site"), page] {
        assert!(api.put(KEY, "w").fails(403, "foreign-origin").text().contains("$http_host"));
    }
    let foreign = proxy.admin().with("Origin", "https://other.example:1").with("Sec-Fetch-Site", "same-origin");
    foreign.put(KEY, "w").fails(403, "foreign-origin");
}

#[test]
#[ignore = "needs nginx, curl and openssl"]
fn a_path_in_proxy_pass_breaks_keys_as_the_manual_warns() {
    let proxy = Proxy::start(|block| block.replace(":7405;", ":7405/;"));
    assert!(proxy.admin().put("/keyspaces/lww/keys/a%2Fb", "v").fails(404, "unknown-route").text().contains("proxy"));
    proxy.admin().put(KEY, "v").ok();
    assert_eq!(proxy.sites.admin(1).values("/keyspaces/lww/keys/b"), ["v"]);
}
