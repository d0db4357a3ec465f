//! Man pages. `clap_mangen` omits option values from the synopsis and reflows tables, so those sections are written here.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use clap::{Arg, Command};
use clap_mangen::Man;

/// Writes a page for `command` and for each of its subcommands.
pub(super) fn write_all(command: Command, directory: &Path) -> io::Result<()> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    write_tree(&command, directory)
}

fn write_tree(command: &Command, directory: &Path) -> io::Result<()> {
    let (man, mut page) = (Man::new(command.clone()), Vec::new());
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    writeln!(page, ".SH SYNOPSIS\n.na\n.nh\n{}\n.ad", synopsis(command))?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    if let Some(help) = command.get_after_long_help().or(command.get_after_help()) {
        write_notes(&help.to_string(), &mut page)?;
    }
    if command.get_version().is_some() {
        man.render_version_section(&mut page)?;
    }
    fs::write(directory.join(man.get_filename()), page)?;
    command.get_subcommands().try_for_each(|child| write_tree(child, directory))
}

fn synopsis(command: &Command) -> String {
    let options = command.get_arguments().filter(|argument| !argument.is_positional());
    let arguments = options.chain(command.get_positionals()).filter(|argument| !argument.is_hide_set());
    let mut words = vec![format!(r"\fB{}\fR", escaped(command.get_bin_name().unwrap_or(command.get_name())))];
    words.extend(arguments.map(usage));
    words.extend(command.has_subcommands().then(|| r"\fICOMMAND\fR".to_owned()));
    words.join(" ")
}

fn usage(argument: &Arg) -> String {
    let values = argument.get_value_names().filter(|_| argument.get_action().takes_values()).unwrap_or_default();
    let flag = argument.get_long().map(|long| format!(r"\fB\-\-{}\fR", escaped(long)));
    let words: Vec<String> =
        flag.into_iter().chain(values.iter().map(|name| format!(r"\fI{}\fR", escaped(name)))).collect();
    let more = if argument.get_num_args().is_some_and(|range| range.max_values() > values.len()) { "..." } else { "" };
    let text = words.join(r"\ ") + more;
    if argument.is_required_set() { text } else { format!("[{text}]") }
}

/// Writes the text that follows the options in `--help`. Indented lines are tables or examples, and keep their layout.
fn write_notes(help: &str, page: &mut Vec<u8>) -> io::Result<()> {
    let (mut section, mut is_verbatim) = ("", false);
    for line in help.lines() {
        if is_verbatim != line.starts_with(' ') {
            is_verbatim = !is_verbatim;
            writeln!(page, "{}", if is_verbatim { ".nf" } else { ".fi" })?;
        }
        let heading = match line {
            "Example:" | "Examples:" => Some("EXAMPLES"),
            "Exit status:" => Some("EXIT STATUS"),
            _ => None,
        };
        if heading.is_some() || section.is_empty() {
            section = heading.unwrap_or("NOTES");
            writeln!(page, ".SH \"{section}\"")?;
        }
        match line {
            _ if heading.is_some() => {}
            "" => writeln!(page, ".PP")?,
            _ if is_verbatim => writeln!(page, r"\&{}", escaped(line))?,
            _ => writeln!(page, "\\&{}\n.br", escaped(line))?,
        }
    }
    if is_verbatim { writeln!(page, ".fi") } else { Ok(()) }
}

/// Escapes the characters that roff would interpret or replace, so that examples can be copied.
fn escaped(text: &str) -> String {
    let replacements = [("\\", r"\e"), ("-", r"\-"), ("'", r"\(aq"), ("`", r"\(ga"), ("~", r"\(ti"), ("^", r"\(ha")];
    replacements.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}
