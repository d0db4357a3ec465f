//! The page of commands, from the definitions behind `--help`.

use clap::{Arg, Command};

use crate::markdown::{Page, anchor};
use crate::source;

const ORIGIN: &str = "the help texts in `crates/polyarch-cli/src/`";

const INTRODUCTION: &str = "\
`polyarch help COMMAND` prints the same text, and `polyarch man DIRECTORY` writes it as man pages. All commands share the \
[global options](#global-options) and the [exit statuses](#exit-status).";

pub(crate) fn page(root: Command) -> Result<String, String> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let mut page = Page::new("Commands", ORIGIN);
    page.add(INTRODUCTION);
    add_subcommand_table(&mut page, &root);
    page.add("## Global options");
    add_arguments(&mut page, &root, None)?;
    page.add("## Exit status");
    page.add_table(["Status", "Meaning"], exit_statuses(&root));
    for command in root.get_subcommands() {
        add_command(&mut page, command, &root, 2)?;
    }
    Ok(page.into_text())
}

/// Hidden options are for internal use.
fn is_documented(argument: &Arg) -> bool {
    !argument.is_hide_set()
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

/// The rows of the table at the end of the program's help.
fn exit_statuses(root: &Command) -> Vec<[String; 2]> {
    let help = root.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = help.lines().skip_while(|line| *line != "Exit status:").skip(1);
    let rows = lines.filter_map(|line| line.trim().split_once(' '));
    rows.map(|(status, meaning)| [status.to_owned(), prose(meaning.trim())]).collect()
}

fn add_command(page: &mut Page, command: &Command, parent: &Command, level: usize) -> Result<(), String> {
    let name = full_name(command);
    let about = command.get_long_about().or(command.get_about());
    let about = about.ok_or_else(|| format!("`{name}` needs a help text"))?;
    page.add(format!("{} {name}", "#".repeat(level)));
    page.add(sentence(&about.to_string()));
    page.add_code(&usage(command));
    add_subcommand_table(page, command);
    add_arguments(page, command, Some(parent))?;
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        add_notes(page, &notes.to_string());
    }
    command.get_subcommands().try_for_each(|child| add_command(page, child, command, level + 1))
}

fn usage(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    usage.trim_start_matches("Usage:").lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

fn add_subcommand_table(page: &mut Page, parent: &Command) {
    let row = |command: &Command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        [format!("[`{}`](#{})", command.get_name(), anchor(full_name(command))), prose(&about)]
    };
    page.add_table(["Command", "Description"], parent.get_subcommands().map(row));
}

/// Adds a table for each heading of the help. Options that `parent` passes on are described there.
fn add_arguments(page: &mut Page, command: &Command, parent: Option<&Command>) -> Result<(), String> {
    let mut tables: Vec<(&str, Vec<[String; 2]>)> = Vec::new();
    let options = command.get_arguments().filter(|argument| !argument.is_positional());
    for argument in command.get_positionals().chain(options) {
        if !is_documented(argument) || parent.is_some_and(|parent| is_inherited(argument, parent)) {
            continue;
        }
        let missing = || format!("`{argument}` of `{}` needs a help text", full_name(command));
        let row = [format!("`{argument}`"), description(argument).ok_or_else(missing)?];
        let heading = argument.get_help_heading().unwrap_or("Argument");
        match tables.iter_mut().find(|(other, _)| *other == heading) {
            Some((_, rows)) => rows.push(row),
            None => tables.push((heading, vec![row])),
        }
    }
    for (heading, rows) in tables {
        page.add_table([heading, "Description"], rows);
    }
    Ok(())
}

fn is_inherited(argument: &Arg, parent: &Command) -> bool {
    let is_same = |other: &Arg| other.get_id() == argument.get_id() && other.get_help() == argument.get_help();
    argument.get_id() == "help" || parent.get_arguments().any(|other| other.is_global_set() && is_same(other))
}

fn description(argument: &Arg) -> Option<String> {
    let help = argument.get_long_help().or(argument.get_help())?.to_string();
    let mut text = prose(&help).replace("\n\n", "<br>").replace('\n', " ");
    if !argument.get_action().takes_values() {
        return Some(text);
    }
    let defaults: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !defaults.is_empty() && !argument.is_hide_default_value_set() {
        text += &format!(" [default: {}]", prose(&defaults.join(",")));
    }
    if !argument.is_hide_possible_values_set() {
        text += &possible_values(argument);
    }
    Some(text)
}

/// As in the help, values with a description have a line each.
fn possible_values(argument: &Arg) -> String {
    let mut values = argument.get_possible_values();
    values.retain(|value| !value.is_hide_set());
    let described = values.iter().map(|value| match value.get_help() {
        Some(help) => format!("`{}`: {}", value.get_name(), prose(&help.to_string())),
        None => format!("`{}`", value.get_name()),
    });
    let described: Vec<String> = described.collect();
    if described.is_empty() {
        String::new()
    } else if values.iter().any(|value| value.get_help().is_some()) {
        format!("<br>{}", described.join("<br>"))
    } else {
        format!(" [possible values: {}]", described.join(", "))
    }
}

/// Adds the text that follows the options. Indented lines are tables or examples, and keep their layout.
fn add_notes(page: &mut Page, notes: &str) {
    let lines: Vec<&str> = notes.lines().collect();
    for block in lines.chunk_by(|one, next| one.starts_with(' ') && next.starts_with(' ')) {
        if block[0].starts_with(' ') {
            let code: Vec<&str> = block.iter().map(|line| line.strip_prefix("  ").unwrap_or(line).trim_end()).collect();
            page.add_code(&code.join("\n"));
        } else {
            page.add(prose(block[0]));
        }
    }
}

/// clap removes the full stop of a single sentence.
fn sentence(text: &str) -> String {
    format!("{}.", prose(text.trim_end_matches('.')))
}

/// Converts plain text to Markdown, in which options, variables and JSON objects are code.
fn prose(text: &str) -> String {
    let mut markdown = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if let Some(len) = code_len(rest) {
            let (code, after) = rest.split_at(len);
            markdown += &format!("`{}`", code.replace('`', ""));
            rest = after;
        } else {
            if matches!(first, '<' | '*' | '\\' | '~' | '$') {
                markdown.push('\\');
            }
            markdown.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    markdown
}

/// The length of the code at the beginning of a text, if there is any.
fn code_len(text: &str) -> Option<usize> {
    if let Some(quoted) = text.strip_prefix('`') {
        return Some(quoted.find('`')? + 2);
    }
    if text.starts_with('{') {
        let mut depth = 0;
        let end = text.find(|c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        });
        return Some(end? + 1);
    }
    let name = text.strip_prefix("--").or_else(|| text.strip_prefix('$'))?;
    let after = name.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    name.starts_with(|c: char| c.is_ascii_alphabetic()).then_some(text.len() - after.len())
}

#[test]
fn the_help_explains_exactly_the_exit_statuses_of_the_code() {
    let failure = source::file("crates/polyarch-cli/src/failure.rs");
    let variants = source::between(&failure, "enum Status {", "\n}").expect("`Status` is in this file");
    let statuses: Vec<&str> = variants.lines().filter_map(|line| source::between(line, " = ", ",")).collect();
    let explained = exit_statuses(&polyarch_cli::command_definition());
    assert_eq!(explained.iter().map(|[status, _]| status).collect::<Vec<_>>(), statuses);
}

#[test]
fn a_command_and_an_option_need_a_help_text() {
    let with = |command: Command| page(Command::new("p").subcommand(command));
    assert_eq!(with(Command::new("c")).unwrap_err(), "`p c` needs a help text");
    let option = Arg::new("o").long("o");
    assert_eq!(with(Command::new("c").about("C").arg(option)).unwrap_err(), "`--o <o>` of `p c` needs a help text");
}

#[test]
fn a_global_option_is_described_once() {
    let option = Arg::new("o").long("o").help("Everywhere").global(true);
    let text = page(Command::new("p").arg(option).subcommand(Command::new("c").about("C"))).unwrap();
    assert_eq!(text.matches("Everywhere").count(), 1, "{text}");
}

#[test]
fn plain_text_keeps_its_meaning_in_markdown() {
    assert_eq!(prose(r#"With --json: {"a": {"b"}}, `<x>`, <y>*"#), r#"With `--json`: `{"a": {"b"}}`, `<x>`, \<y>\*"#);
}
