//! The rules of `.gitignore` files, so that listing the repository's files does not need git.

/// The rules that apply in a directory, outermost first.
#[derive(Clone, Default)]
pub(crate) struct IgnoreRules(Vec<Rule>);

#[derive(Clone)]
struct Rule {
    /// Relative to the repository root.
    pattern: String,
    ignores: bool,
}

impl IgnoreRules {
    /// Adds the rules of the file in `directory`, which is empty or ends with `/`.
    ///
    /// Only the forms `/PATH` and `/PREFIX*` are supported, with or without `!`. Any other fails the test.
    pub(crate) fn with_file(&self, directory: &str, text: &str) -> Self {
        let mut rules = self.clone();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let is_supported =
                |path: &&str| !path.ends_with('/') && !path.strip_suffix('*').unwrap_or(path).contains(['*', '?', '[']);
            let Some(path) = line.trim_start_matches('!').strip_prefix('/').filter(is_supported) else {
                panic!("{directory}.gitignore: write `{line}` as `/PATH` or `/PREFIX*`");
            };
            rules.0.push(Rule { pattern: format!("{directory}{path}"), ignores: !line.starts_with('!') });
        }
        rules
    }

    /// Whether a file or directory is ignored, provided that its parent is not. The last matching rule decides.
    pub(crate) fn ignores(&self, path: &str) -> bool {
        self.0.iter().rfind(|rule| rule.matches(path)).is_some_and(|rule| rule.ignores)
    }
}

impl Rule {
    fn matches(&self, path: &str) -> bool {
        match self.pattern.strip_suffix('*') {
            Some(prefix) => path.strip_prefix(prefix).is_some_and(|rest| !rest.contains('/')),
            None => path == self.pattern,
        }
    }
}

#[test]
fn rules_are_relative_to_their_file_and_the_last_match_decides() {
    let rules = IgnoreRules::default().with_file("", "/target\n/certs/*\n!/certs/README.md").with_file("web/", "/out*");
    for path in ["target", "certs/ca.key", "web/out", "web/out.old"] {
        assert!(rules.ignores(path), "{path}");
    }
    for path in ["targets", "web/target", "certs", "certs/README.md", "out"] {
        assert!(!rules.ignores(path), "{path}");
    }
}

#[test]
#[should_panic(expected = "write `*.log` as")]
fn an_unsupported_rule_is_rejected() {
    IgnoreRules::default().with_file("", "*.log");
}
