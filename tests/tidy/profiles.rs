//! The profile `quick` inherits from `dev`, and must not optimize a crate only because the tests need that.

use crate::tree::read;
use crate::{assert_clean, assert_objects};

fn check_overrides(manifest: &str) -> Vec<String> {
    let manifest: toml::Table = manifest.parse().unwrap();
    let optimized = |profile: &str| -> Vec<&String> {
        let packages = manifest["profile"][profile]["package"].as_table().unwrap();
        packages.iter().filter(|(_, settings)| settings.get("opt-level").is_some()).map(|(name, _)| name).collect()
    };
    let quick = optimized("quick");
    let inherited = optimized("dev").into_iter().filter(|name| !quick.contains(name));
    inherited.map(|name| format!("Cargo.toml: give `{name}` an `opt-level` in [profile.quick.package]")).collect()
}

#[test]
fn the_quick_profile_inherits_no_optimization() {
    assert_clean(&check_overrides(&read("Cargo.toml")));
}

#[test]
fn an_inherited_optimization_is_detected() {
    let dev = "[profile.dev.package]\na.opt-level = 3\nb.debug = false\n[profile.quick.package]\n";
    assert_objects(&check_overrides(dev), "`a`");
    assert_clean(&check_overrides(&format!("{dev}a.opt-level = 0")));
}
