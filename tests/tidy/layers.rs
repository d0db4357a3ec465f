//! The allowed dependencies between crates. They point to lower layers, dev-dependencies included, and each major
//! external library is confined to the listed crates.

use crate::tree::{Manifest, cargo, output};
use crate::{assert_clean, assert_objects};

/// A crate depends only on crates of lower layers.
const LAYERS: &[(&str, u8)] = &[
    ("polyarch-crdt", 0),
    ("polyarch-toml", 0),
    ("polyarch-redis", 1),
    ("polyarch-lua", 2),
    ("polyarch-model", 2),
    ("polyarch-rogue", 2),
    ("polyarch-protocol", 3),
    ("polyarch-store", 3),
    ("polyarch-transport", 3),
    ("polyarch-certify", 4),
    ("polyarch-client", 4),
    ("polyarch-query", 4),
    ("polyarch-undo", 4),
    ("polyarch-schema", 3),
    ("polyarch-mirror", 5),
    ("polyarch-node", 5),
    ("polyarch-sim", 5),
    ("polyarch-transfer", 5),
    ("polyarch-gateway", 6),
    ("polyarch-http", 7),
    ("polyarch-resp", 7),
    ("polyarch-cli", 8),
    ("polyarch", 9),
    ("polyarch-fuzz", 9),
];

/// Each confined external library, and the crates that may depend on it.
const CONFINED_LIBRARIES: &[(&str, &[&str])] = &[
    // The root only selects its features for the tests.
    ("crdts", &["polyarch-crdt", "polyarch"]),
    ("lua-src", &["polyarch-lua"]),
    ("mlua", &["polyarch-lua"]),
    ("mlua-sys", &["polyarch-lua"]),
    ("openraft", &["polyarch-certify"]),
    ("sled", &["polyarch-store"]),
    ("fjall", &["polyarch-store"]),
    ("lsm-tree", &["polyarch-store"]),
    // The transport validates its input, so malicious peers are built without it.
    ("quinn", &["polyarch-transport", "polyarch-rogue"]),
    ("quinn-proto", &["polyarch-transport"]),
    ("rustls", &["polyarch-transport", "polyarch-mirror", "polyarch-rogue"]),
    ("rcgen", &["polyarch-transport", "polyarch-rogue"]),
    ("socket2", &["polyarch-transport"]),
    ("tokio-rustls", &["polyarch-transport"]),
    ("tokio-postgres", &["polyarch-mirror"]),
    ("axum", &["polyarch-http"]),
    ("hyper", &["polyarch-http", "polyarch-mirror", "polyarch-node"]),
    ("hyper-util", &["polyarch-http", "polyarch-mirror", "polyarch-node"]),
    ("x509-parser", &["polyarch-mirror", "polyarch-transport"]),
    // The simulator and the fuzzer are separate binaries.
    ("clap", &["polyarch-cli", "polyarch-fuzz", "polyarch-sim"]),
];

fn layer(package: &str) -> Option<u8> {
    LAYERS.iter().find(|(name, _)| *name == package).map(|(_, layer)| *layer)
}

fn check_layers(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        let Some(own) = layer(&manifest.package) else {
            violations
                .push(format!("{}: `{}` has no layer; give it one in the table", manifest.path, manifest.package));
            continue;
        };
        for dependency in manifest.dependencies() {
            // A dev-dependency on the crate itself is how features are enabled for its tests.
            if dependency.name == manifest.package && dependency.is_dev {
                continue;
            }
            match layer(dependency.name) {
                Some(other) if other >= own => violations.push(format!(
                    "{}: layer {own} names `{}` of layer {other}; only lower layers may be named",
                    manifest.path, dependency.name
                )),
                None if dependency.name.starts_with("polyarch") => {
                    violations.push(format!("{}: `{}` has no layer", manifest.path, dependency.name));
                }
                _ => {}
            }
        }
    }
    violations
}

fn check_confined_libraries(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        for dependency in manifest.dependencies() {
            if let Some((world, owners)) = CONFINED_LIBRARIES.iter().find(|(world, _)| *world == dependency.name)
                && !owners.contains(&manifest.package.as_str())
            {
                violations.push(format!("{}: `{world}` is named only by {}", manifest.path, owners.join(", ")));
            }
        }
    }
    violations
}

#[test]
fn a_crate_depends_only_on_crates_of_lower_layers() {
    assert_clean(&check_layers(&Manifest::all()));
}

#[test]
fn the_client_does_not_depend_on_the_state_machine() {
    let tree = output(cargo("tree").args(["-p", "polyarch-client", "-e", "normal,build", "--prefix", "none"]));
    let has = |name: &str| tree.lines().any(|line| line.split(' ').next() == Some(name));
    assert!(has("polyarch-model"), "the model is missing from what was resolved:\n{tree}");
    assert!(!has("polyarch-protocol"), "move what the client needs to polyarch-model:\n{tree}");
}

#[test]
fn each_confined_library_is_used_only_by_its_crates() {
    assert_clean(&check_confined_libraries(&Manifest::all()));
}

#[test]
fn a_dependency_on_a_higher_or_equal_layer_is_detected() {
    let manifest = |body: &str| Manifest::parse("x/Cargo.toml", body);
    let upwards = manifest("[package]\nname='polyarch-crdt'\n[dev-dependencies]\npolyarch-protocol.workspace=true");
    assert_objects(&check_layers(&[upwards]), "polyarch-protocol");
    let sideways = manifest("[package]\nname='polyarch-store'\n[dependencies]\npolyarch-transport.workspace=true");
    assert_objects(&check_layers(&[sideways]), "polyarch-transport");
    let for_one_platform =
        manifest("[package]\nname='polyarch-node'\n[target.'cfg(unix)'.dependencies]\npolyarch-cli.workspace=true");
    assert_objects(&check_layers(&[for_one_platform]), "polyarch-cli");
    assert_objects(&check_layers(&[manifest("[package]\nname='polyarch-util'")]), "has no layer");
    let downwards = manifest("[package]\nname='polyarch-node'\n[dependencies]\npolyarch-store.workspace=true");
    assert_clean(&check_layers(&[downwards]));
}

#[test]
fn a_confined_library_in_another_crate_is_detected() {
    let body = "[package]\nname='polyarch-node'\n[dev-dependencies]\nrcgen.workspace=true\ntokio.workspace=true";
    assert_objects(&check_confined_libraries(&[Manifest::parse("x/Cargo.toml", body)]), "rcgen");
}
