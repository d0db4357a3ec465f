//! A client of the API, and the clusters that the tests use.

use std::io::{self, Read};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX, finish, gateways, http, programs};

/// A cluster with an administrator, and one keyspace of each kind under the kind's name.
pub(crate) struct Sites {
    pub(crate) cluster: Cluster,
    pub(crate) admin_token: String,
}

impl Sites {
    pub(crate) fn start(nodes: u32, http_settings: &str) -> Self {
        let cluster = Cluster::start_with(nodes, &gateways::settings("http", http_settings));
        let run = |command: &str| cluster.polyarch(command.split(' ').chain(["--node", &cluster.address(1)])).ok();
        run("user add chief --role admin");
        let admin_token = run("user token chief").text().trim().to_owned();
        let sites = Self { cluster, admin_token };
        for kind in ["lww", "mv", "doc", "set", "counter"] {
            sites.admin(1).send("PUT", &format!("/keyspaces/{kind}"), json!({"kind": kind})).is(201);
        }
        sites.converge();
        sites
    }

    /// A client without credentials.
    pub(crate) fn guest(&self, server_id: u32) -> Api {
        Api::new(format!("http://{}/v1", self.cluster.gateway(server_id, "http")))
    }

    pub(crate) fn admin(&self, server_id: u32) -> Api {
        self.guest(server_id).bearer(&self.admin_token)
    }

    /// Creates a user on node 1.
    pub(crate) fn user(&self, name: &str, definition: Value) -> Api {
        self.admin(1).send("PUT", &format!("/users/{name}"), definition).ok();
        let token = self.admin(1).call("POST", &format!("/users/{name}/tokens"), "").is(201).json();
        self.guest(1).bearer(text(&token["secret"]))
    }

    pub(crate) fn converge(&self) {
        self.cluster.wait_until_equal(&self.cluster.server_ids(), EQUAL_MAX);
    }

    /// Runs `apart` while nodes 1 and 2 are cut off from each other, and waits until they are equal again.
    pub(crate) fn partition(&self, apart: impl FnOnce()) {
        let links = |verb: &str| {
            self.admin(1).call("POST", &format!("/links/2/{verb}"), "").is(204);
            self.admin(2).call("POST", &format!("/links/1/{verb}"), "").is(204);
        };
        links("cut");
        apart();
        links("heal");
        self.converge();
    }
}

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) url: String,
    headers: Vec<String>,
    curl_options: Vec<String>,
}

impl Api {
    pub(crate) fn new(url: String) -> Self {
        Self { url, headers: Vec::new(), curl_options: Vec::new() }
    }

    /// Makes the client run curl with this option, for TLS, cookie jars and the like.
    pub(crate) fn curl_option(&self, name: &str, value: &str) -> Self {
        let mut api = self.clone();
        api.curl_options.extend([name.to_owned(), value.to_owned()]);
        api
    }

    pub(crate) fn with(&self, header: &str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push(format!("{header}: {value}"));
        api
    }

    pub(crate) fn bearer(&self, token: &str) -> Self {
        self.with("Authorization", &format!("Bearer {token}"))
    }

    pub(crate) fn raw(&self) -> Self {
        self.with("Accept", "application/octet-stream")
    }

    fn headers(&self) -> Vec<&str> {
        let mut headers: Vec<&str> = self.headers.iter().map(String::as_str).collect();
        if !headers.iter().any(|header| header.starts_with("Polyarch-Timeout-Ms")) {
            headers.push("Polyarch-Timeout-Ms: 60000");
        }
        headers
    }

    /// The body of a response that does not end by itself. Dropping the reader closes the connection.
    pub(crate) fn stream(&self, path: &str) -> Box<dyn Read> {
        if self.curl_options.is_empty() {
            Box::new(self.request("GET", path, b""))
        } else {
            Box::new(CurlOutput(self.curl(path).stdout(Stdio::piped()).spawn().expect("this test needs curl")))
        }
    }

    pub(crate) fn call(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Reply {
        if !self.curl_options.is_empty() {
            return self.call_with_curl(method, path, body.as_ref());
        }
        let response = self.request(method, path, body.as_ref());
        Reply { status: response.status, head: response.head.clone(), body: response.bytes() }
    }

    fn request(&self, method: &str, path: &str, body: &[u8]) -> http::Response {
        http::request(method, &format!("{}{path}", self.url), &self.headers(), body)
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = programs::curl();
        curl.args(["--http1.1", "--globoff", "--no-buffer", "-H", "Expect:"]).args(&self.curl_options);
        curl.args(self.headers().into_iter().flat_map(|header| ["-H", header]));
        curl.arg(format!("{}{path}", self.url));
        curl
    }

    fn call_with_curl(&self, method: &str, path: &str, body: &[u8]) -> Reply {
        let mut curl = self.curl(path);
        curl.args(["-i", "-X", method, "--data-binary", "@-"]);
        let output = finish(curl, body).ok().stdout;
        let end = output.windows(4).position(|window| window == b"\r\n\r\n").expect("a response has a head");
        let head = String::from_utf8_lossy(&output[..end]).into_owned();
        Reply { status: head[9..12].parse().unwrap(), head, body: output[end + 4..].to_vec() }
    }

    pub(crate) fn send(&self, method: &str, path: &str, body: impl std::fmt::Display) -> Reply {
        self.with("Content-Type", "application/json").call(method, path, body.to_string())
    }

    pub(crate) fn post(&self, path: &str, body: Value) -> Reply {
        self.send("POST", path, body)
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.call("GET", path, "")
    }

    pub(crate) fn put(&self, path: &str, value: impl AsRef<[u8]>) -> Reply {
        self.call("PUT", path, value)
    }

    /// The values of a key, sorted.
    #[track_caller]
    pub(crate) fn values(&self, path: &str) -> Vec<String> {
        let mut values = column(&self.get(path).ok()["siblings"], "value");
        values.sort();
        values
    }
}

/// The standard output of a running curl.
struct CurlOutput(Child);

impl Read for CurlOutput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.stdout.as_mut().expect("it is piped").read(buffer)
    }
}

impl Drop for CurlOutput {
    fn drop(&mut self) {
        programs::kill(&mut self.0);
    }
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    #[track_caller]
    pub(crate) fn is(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        self.is(200).json()
    }

    #[track_caller]
    pub(crate) fn fails(self, status: u16, code: &str) -> Self {
        assert_eq!(self.json()["type"], format!("urn:polyarch:problem:{code}"), "{}", self.text());
        assert_eq!(self.header("content-type"), "application/problem+json");
        self.is(status)
    }

    #[track_caller]
    pub(crate) fn header(&self, name: &str) -> &str {
        http::header(&self.head, name).expect(&self.head)
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect(&self.head)
    }
}

#[track_caller]
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("it is a string")
}

/// One string member of each object in an array.
#[track_caller]
pub(crate) fn column(items: &Value, name: &str) -> Vec<String> {
    items.as_array().expect("it is an array").iter().map(|item| text(&item[name]).to_owned()).collect()
}
