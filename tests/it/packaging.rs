//! What users get from cargo: packages that build on their own, and a client without a server.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

fn cargo(arguments: &[&str]) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR")).args(arguments).args(["--offline", "--locked"]);
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{cargo:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The crates that building a package compiles.
fn compiled(package: &[&str]) -> BTreeSet<String> {
    let tree = cargo(&[&["tree", "-e", "normal,build", "--prefix", "none", "-p"], package].concat());
    tree.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

fn packages() -> Vec<Value> {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version", "1"])).unwrap();
    metadata["packages"].as_array().unwrap().clone()
}

fn files_under(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_under(&path) } else { vec![path] }).collect()
}

#[test]
fn the_client_compiles_no_storage_engine_and_no_server() {
    let (client, binary) = (compiled(&["polyarch-client"]), compiled(&["polyarch"]));
    for name in ["polyarch-store", "polyarch-node", "polyarch-cli", "sled", "fjall", "zstd-sys", "hyper", "clap"] {
        assert!(binary.contains(name), "the binary no longer uses `{name}`; update this list");
        assert!(!client.contains(name), "the client depends on `{name}`");
    }
}

#[test]
fn the_facade_without_default_features_keeps_the_client_and_the_node() {
    let facade = compiled(&["polyarch", "--no-default-features"]);
    assert!(facade.contains("polyarch-client") && facade.contains("polyarch-node") && !facade.contains("clap"));
}

#[test]
fn every_dependency_of_a_package_has_a_version() {
    for package in packages() {
        // Cargo omits a dev-dependency without a version from the package.
        for dependency in package["dependencies"].as_array().unwrap().iter().filter(|it| it["kind"] != "dev") {
            assert_ne!(dependency["req"], "*", "{} needs a version of {}", package["name"], dependency["name"]);
        }
    }
}

#[test]
fn sources_include_only_files_of_their_own_package() {
    let mut includes = 0;
    for package in packages() {
        let sources =
            Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src").canonicalize().unwrap();
        // Cargo always packages the README that is beside the manifest.
        let readme = sources.with_file_name("README.md");
        let manifest = std::fs::read_to_string(sources.with_file_name("Cargo.toml")).unwrap();
        let is_console =
            |path: &Path| manifest.contains("\"/console\"") && path.starts_with(sources.with_file_name("console"));
        let is_packaged = |path: PathBuf| path.starts_with(&sources) || path == readme || is_console(&path);
        for file in files_under(&sources).iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
            let text = std::fs::read_to_string(file).unwrap();
            for marker in ["include_str!(", "include_bytes!(", "#[path = "] {
                for included in text.split(marker).skip(1).filter_map(|rest| rest.split('"').nth(1)) {
                    let is_inside = file.with_file_name(included).canonicalize().is_ok_and(is_packaged);
                    assert!(is_inside, "{}: {included} is not under {}", file.display(), sources.display());
                    includes += 1;
                }
            }
        }
    }
    assert!(includes > 0, "the search did not find the demo's data file");
}
