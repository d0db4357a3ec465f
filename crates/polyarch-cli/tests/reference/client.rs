//! The signatures at the end of the page of the Rust client.

use std::collections::BTreeMap;

use crate::{check, source};

const PAGE: &str = "docs/clients/rust.md";
/// The generated part of the page follows this line.
const MARKER: &str = "<!-- generated: signatures -->\n";

/// The signatures by the head of their `impl` block, under the name of its type.
type Types<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Vec<String>>>;

#[test]
fn the_signatures_of_the_client_are_current() {
    check(PAGE, page());
}

#[test]
fn only_documented_public_methods_are_listed() {
    let code = "\
impl<T: Clone> Scan<T> {
    #[deprecated(note = \"use `next`\")]
    pub fn old(&self) {}

    #[doc(hidden)]
    pub fn hidden(&self) {}

    pub(crate) fn internal(&self) {}

    pub async fn next<R>(
        mut self,
        limit: u32,
    ) -> Option<R>
    where
        R: Send,
    {
        None
    }
}";
    let expected = ["fn old(&self); // deprecated", "async fn next<R>(self, limit: u32) -> Option<R> where R: Send;"];
    assert_eq!(methods(code)["Scan"]["impl<T: Clone> Scan<T>"], expected);
}

fn page() -> Result<String, String> {
    let stored = source::file(PAGE);
    let (written, _) = stored.split_once(MARKER).ok_or_else(|| format!("it has no line {MARKER}"))?;
    let code = source::folder("crates/polyarch-client/src");
    let mut page = format!("{written}{MARKER}");
    for (name, blocks) in methods(&code) {
        page += &format!("\n### `{name}`\n\n```rust\n");
        for (head, mut signatures) in blocks {
            signatures.sort_by_key(|signature| signature.trim_start_matches("async ").to_owned());
            page += &format!("{head} {{\n    {}\n}}\n", signatures.join("\n    "));
        }
        page += "```\n";
    }
    Ok(page)
}

/// The public methods. The lint `unreachable_pub` ensures that their types are exported.
fn methods(code: &str) -> Types<'_> {
    let lines: Vec<&str> = code.lines().collect();
    let mut types = Types::new();
    let mut head = "";
    for (index, line) in lines.iter().enumerate() {
        if line.starts_with("impl") {
            head = line.trim_end_matches(" {");
        }
        if !["    pub fn ", "    pub async fn ", "    pub const fn "].iter().any(|start| line.starts_with(start)) {
            continue;
        }
        let above = lines[..index].iter().rev().take_while(|line| !line.is_empty() && !line.starts_with("impl"));
        let has_attribute = |name: &str| above.clone().any(|line| line.trim_start().starts_with(name));
        if has_attribute("#[doc(hidden)]") {
            continue;
        }
        let remark = if has_attribute("#[deprecated") { " // deprecated" } else { "" };
        let block = types.entry(type_name(head)).or_default().entry(head).or_default();
        block.push(format!("{};{remark}", signature(&lines[index..])));
    }
    types
}

fn type_name(head: &str) -> &str {
    let last_word = head.rsplit(' ').next().unwrap_or_default();
    last_word.split('<').next().unwrap_or_default()
}

/// The signature of the function that starts `lines`, on one line.
fn signature(lines: &[&str]) -> String {
    let last = lines.iter().position(|line| line.contains('{')).unwrap_or_default();
    let parts: Vec<&str> = lines[..=last].iter().map(|line| line.trim()).collect();
    let joined = parts.join(" ").replace("( ", "(").replace(", )", ")");
    let without_body = joined.split('{').next().unwrap_or_default();
    let signature = without_body.trim_start_matches("pub ").trim_end_matches([' ', ',']);
    signature.replace("(mut ", "(").replace(", mut ", ", ")
}
