//! The parts that all pages share.

use polyarch_cli::ALARM_GUIDES;

use crate::{REGENERATE, settings};

/// A page under construction.
pub(crate) struct Page {
    blocks: Vec<String>,
}

impl Page {
    /// A page that begins with its title and with the notice that it is generated from `origin`.
    pub(crate) fn new(title: &str, origin: &str) -> Self {
        let notice = format!("> Generated from {origin}. After a change there, run `{REGENERATE}`.");
        Self { blocks: vec![format!("# {title}"), notice] }
    }

    /// Adds a heading, a paragraph or a list, unless the text is empty.
    pub(crate) fn add(&mut self, text: impl Into<String>) {
        self.blocks.extend(Some(text.into()).filter(|text| !text.is_empty()));
    }

    pub(crate) fn add_code(&mut self, code: &str) {
        self.add(format!("```text\n{code}\n```"));
    }

    /// Adds a table, unless it has no rows.
    pub(crate) fn add_table<const N: usize>(&mut self, header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
        let row = |cells: [String; N]| format!("\n| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
        let rows: String = rows.into_iter().map(row).collect();
        if !rows.is_empty() {
            self.add(format!("| {} |\n{}|{rows}", header.join(" | "), "|---".repeat(N)));
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.blocks.join("\n\n") + "\n"
    }
}

/// The anchor of a heading, as common Git hosts generate it.
pub(crate) fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// Links each code span that is a path in the manual, an alarm, or a setting with its table.
pub(crate) fn linked(text: &str) -> String {
    let mut result = String::new();
    for (index, part) in text.split('`').enumerate() {
        if index % 2 == 0 {
            result.push_str(part);
        } else {
            let link = link_to(part).filter(|_| !result.ends_with('['));
            result.push_str(&link.unwrap_or_else(|| format!("`{part}`")));
        }
    }
    result
}

fn link_to(code: &str) -> Option<String> {
    if let Some(target) = code.strip_prefix("docs/") {
        let page = target.split('#').next().unwrap_or_default();
        Some(format!("[{page}](../{target})"))
    } else if ALARM_GUIDES.iter().any(|guide| guide.name == code) {
        Some(format!("[`{code}`](alarms.md#{code})"))
    } else if code.contains('.') && settings::variable(code).is_some() {
        Some(format!("[`{code}`](settings.md#{})", anchor(code)))
    } else {
        None
    }
}

#[test]
fn pages_alarms_and_settings_become_links() {
    assert_eq!(
        linked("`docs/a.md#b`, `fork`, `http.tls`, `node.toml`, [`twin`](#twin)"),
        "[a.md](../a.md#b), [`fork`](alarms.md#fork), [`http.tls`](settings.md#httptls), `node.toml`, [`twin`](#twin)"
    );
}
