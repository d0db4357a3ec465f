//! The example applications.

use std::path::Path;
use std::process::Command;

/// Runs an example that `cargo test` has built next to the binary.
fn run(example: &str) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_polyarch")).with_file_name("examples").join(example);
    let output = Command::new(&binary)
        .output()
        .unwrap_or_else(|error| panic!("{}: {error}; build it with `cargo test --no-run`", binary.display()));
    let said = String::from_utf8(output.stdout).expect("it is text");
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    said
}

#[test]
fn conflict_merging() {
    let said = run("conflict_merging");
    assert!(said.contains(r#"the fullest is Some(Cart { items: {"bread", "cheese"}, tip: 0 })"#), "{said}");
    assert!(said.contains(r#"both sites have Some(Cart { items: {"bread", "cheese", "tea"}, tip: 3 })"#), "{said}");
}

#[test]
fn order_desk() {
    let said = run("order_desk");
    assert!(said.contains("Site 2 took the orders 1000001 to 1000010.") && said.ends_with(" 0 conflicts.\n"), "{said}");
}

#[test]
fn review_desk() {
    assert!(run("review_desk").contains("Bob reads: 2 Elm Street, 3rd floor, Flat 3\n"));
}

#[test]
fn bank() {
    assert_eq!(run("bank").matches("total 400").count(), 3);
}

#[test]
fn two_sites() {
    let expected = r#"price 55, phone 555-0100
node 1 wrote "new cable"
node 2 wrote "call first"
Some(Job { note: "new cable; call first", phone: "555-0100", price: 55 })
"#;
    assert_eq!(run("two_sites"), expected);
}

#[test]
fn config_sync() {
    assert!(run("config_sync").ends_with("The limit is 250 everywhere.\n"));
}
