//! A node with one keyspace of each kind, and encoders for test files.

use std::cell::Cell;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::support::{BINARY, Cluster, Finished, finish, shell_command};

pub(crate) const KINDS: [&str; 5] = ["lww", "mv", "doc", "set", "counter"];

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    created: Cell<u32>,
}

impl Fixture {
    /// Starts a node with a keyspace named after each kind.
    pub(crate) fn start() -> Self {
        let cluster = Cluster::start(1);
        for kind in KINDS {
            cluster.polyarch(["keyspace", "create", kind, "--kind", kind]).ok();
        }
        Self { cluster, created: Cell::new(0) }
    }

    /// Creates an empty keyspace and returns its name.
    pub(crate) fn keyspace(&self, kind: &str) -> String {
        self.created.set(self.created.get() + 1);
        let name = format!("{kind}-{}", self.created.get());
        self.run(&format!("keyspace create {name} --kind {kind}"), "").ok();
        name
    }

    /// Runs a command whose arguments contain no spaces.
    pub(crate) fn run(&self, arguments: &str, input: impl AsRef<[u8]>) -> Finished {
        self.cluster.polyarch_with_input(arguments.split(' '), input.as_ref())
    }

    /// A shell in the cluster's directory, with the binary on its path.
    pub(crate) fn shell_command(&self, script: &str) -> Command {
        let directory = Path::new(BINARY).parent().expect("the binary is in a directory").display();
        let mut command = shell_command();
        command.args(["-c", script]).current_dir(self.cluster.directory());
        command.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap_or_default()));
        command.env("POLYARCH_PROFILE", self.cluster.profile());
        command
    }

    pub(crate) fn shell(&self, script: &str) -> Finished {
        finish(self.shell_command(script), b"")
    }

    /// Runs `polyarch export`, which must succeed, and passes its output to `polyarch import`.
    #[track_caller]
    pub(crate) fn transfer(&self, export: &str, import: &str) -> Finished {
        let exported = self.shell(&format!("polyarch export {export}")).ok();
        finish(self.shell_command(&format!("polyarch import {import}")), &exported.stdout)
    }

    /// All values of a keyspace, as `key=value` in key order.
    pub(crate) fn contents(&self, keyspace: &str) -> Vec<String> {
        let mut contents = Vec::new();
        for record in self.run(&format!("export {keyspace}"), "").ok().json_lines() {
            for sibling in record["siblings"].as_array().expect("it is an array") {
                let value = sibling["value"].as_str().or(sibling["value_base64"].as_str()).expect("it has a value");
                contents.push(format!("{}={value}", record["key"].as_str().expect("the key is text")));
            }
        }
        contents
    }

    /// Imports into a new keyspace and returns its contents.
    #[track_caller]
    pub(crate) fn imported(&self, kind: &str, options: &str, input: impl AsRef<[u8]>) -> Vec<String> {
        let keyspace = self.keyspace(kind);
        self.run(format!("import {keyspace} - {options}").trim_end(), input).ok();
        self.contents(&keyspace)
    }
}

pub(crate) fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes.as_ref()).and_then(|()| encoder.finish()).expect("memory can be written")
}

/// The text as Windows programs save it: with a BOM and CRLF, in UTF-8 and in both byte orders of UTF-16.
pub(crate) fn windows_encodings(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}
