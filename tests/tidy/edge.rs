//! In the node, the versions of the client protocol end at the edge of the service.

use crate::code::{has_word, shipped_lines};
use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

const NODE: &str = "crates/polyarch-node/src/";
/// The exports, the conversion and the two transports.
const EDGE: [&str; 4] = ["lib.rs", "service/edge/", "service/local.rs", "service/quic.rs"];
const VERSIONED: [&str; 5] = ["ClientRequest", "RequestV3", "ResponseV3", "Response::Record", "Response::Page"];

fn is_behind_edge(path: &str) -> bool {
    path.strip_prefix(NODE).is_some_and(|path| !EDGE.iter().any(|edge| path.starts_with(edge)))
}

fn check_edge(files: &[RepositoryFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for line in shipped_lines(files.iter().filter(|file| is_behind_edge(&file.path))) {
        if let Some(name) = VERSIONED.iter().find(|name| has_word(&line.code, name)) {
            violations.push(format!("{}: `{name}` belongs to the edge; use the types of `crate::request`", line.place));
        }
    }
    violations
}

#[test]
fn versioned_messages_stay_at_the_edge() {
    assert_clean(&check_edge(&files()));
}

#[test]
fn a_versioned_message_behind_the_edge_is_detected() {
    let files = [
        RepositoryFile::example("crates/polyarch-node/src/reads/mod.rs", "fn read(request: RequestV3) {}"),
        RepositoryFile::example("crates/polyarch-node/src/service/local.rs", "fn send(request: RequestV3) {}"),
    ];
    assert_objects(&check_edge(&files), "reads/mod.rs:1");
}
