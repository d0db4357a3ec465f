//! The manual's commands can be pasted into zsh, which passes a trailing `# comment` on as arguments.

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

fn check_comments(files: &[RepositoryFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files.iter().filter(|file| file.has_extension("md")) {
        let text = file.text();
        let mut language = "";
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            language = line.strip_prefix("```").unwrap_or(language);
            let is_command = matches!(language, "sh" | "bash") || (language == "console" && line.starts_with("$ "));
            if is_command && line.contains(" # ") {
                violations.push(format!("{}:{number}: move this comment into the text", file.path));
            }
        }
    }
    violations
}

#[test]
fn no_command_of_the_manual_ends_in_a_comment() {
    assert_clean(&check_comments(&files()));
}

#[test]
fn a_comment_is_detected_only_after_a_command() {
    let check = |text| check_comments(&[RepositoryFile::example("a.md", text)]);
    assert_objects(&check("```sh\ncargo dev  # builds\n```\na # b"), "a.md:2");
    assert_objects(&check("```console\n$ ls  # lists\na # b\n```"), "a.md:2");
    assert_clean(&check("```python\nprint(1)  # Prints: 1\n```"));
}
