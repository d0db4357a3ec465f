//! The layout of the help: the groups of commands in `--help`, and the summaries of `-h`.
//!
//! clap has one heading for all subcommands, and hiding them would remove them from completions and man pages. Each
//! group is therefore rendered as the help of a separate command, with clap's wrapping and styles.

use std::ffi::OsString;

use clap::builder::Resettable::Reset;
use clap::error::ErrorKind;
use clap::{Arg, Command};

use crate::version::VERSION;

/// The maximum width of a help text, in columns.
pub(crate) const COLUMNS_MAX: usize = 110;

/// The width of `polyarch -h`, which fits on one screen.
const SHORT_COLUMNS_MAX: usize = 80;

/// The commands of `polyarch -h`.
const COMMON: &str =
    "dev cluster start status keyspace get put delete scan find watch conflicts ranges topology node backup";

/// `-h` lists all options of a command that has at most this many.
const FEW_OPTIONS_MAX: usize = 4;
const SHORT_EXAMPLES_MAX: usize = 2;

/// Each heading with its commands, in the order of the output.
const GROUPS: &[(&str, &str)] = &[
    ("Data", "get put insert patch delete add remove increment batch expire persist ttl id"),
    ("Queries and bulk data", "scan find report watch update import export mirror"),
    ("Keyspaces", "keyspace schema index merge ranges"),
    ("Conflicts", "conflicts review explain doctor"),
    ("Development", "dev demo bench"),
    ("Running a node", "config start probe"),
    ("Cluster", "cluster node site topology link placement certify upgrade quiesce"),
    ("Security", "certs user guard history audit"),
    ("Monitoring", "status alarms events diff log"),
    ("Backup and recovery", "backup restore undo verify repair storage confirm quarantine fork"),
    ("Shell and help", "completions man help"),
];

/// The program with the layout of the help that a command line asks for. `kind` is the outcome of parsing it.
pub(crate) fn laid_out(program: Command, args: &[OsString], kind: ErrorKind) -> Command {
    let flag = args.iter().find(|arg| *arg == "-h" || *arg == "--help");
    let is_short = match kind {
        ErrorKind::DisplayHelp => flag.is_some_and(|flag| flag == "-h"),
        kind => kind == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    };
    if is_short { short(program) } else { grouped(program) }
}

/// The command without its hidden options, which clap's completion scripts would offer.
pub(crate) fn without_hidden(command: &Command) -> Command {
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    // A relation could name an option or a group that is left out.
    let arguments = arguments.map(|argument| argument.clone().conflicts_with(Reset).requires(Reset));
    let has_hidden = command.get_arguments().any(Arg::is_hide_set);
    if !has_hidden {
        return command.clone().mut_subcommands(|child| without_hidden(&child));
    }
    // Without its feature `string`, clap takes only static names. The process ends after it has printed the script.
    let name: &'static str = command.get_name().to_owned().leak();
    Command::new(name)
        .about(command.get_about().cloned().unwrap_or_default())
        .version(command.get_version().map(|_| VERSION))
        .args(arguments)
        .subcommands(command.get_subcommands().map(without_hidden))
}

/// Reduces the program's help to the first steps and the common commands, and that of each command to a summary.
fn short(mut program: Command) -> Command {
    // Gives each command its full name and the global options.
    program.build();
    let notes = program.get_after_help().map(ToString::to_string).unwrap_or_default();
    let first_steps = notes.split("\n\n").next().unwrap_or_default();
    let commands = section(group(&program, "Common commands", COMMON), SHORT_COLUMNS_MAX);
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{first_steps}{commands}\n\n\
         `polyarch COMMAND -h` has examples. `polyarch --help` lists all commands."
    );
    program.mut_subcommands(summarized).max_term_width(SHORT_COLUMNS_MAX).help_template(template)
}

/// Keeps two examples, and the common options: `--json`, and those in the usage or in any example.
fn summarized(mut command: Command) -> Command {
    let examples = examples(&command);
    let mentions = format!("--json {} {}", command.render_usage(), examples.join(" "));
    let is_mentioned = |long: &str| {
        let mut words = mentions.split(|c: char| !c.is_alphanumeric() && c != '-');
        words.any(|word| word.strip_prefix("--") == Some(long))
    };
    let is_own = |option: &Arg| !option.is_positional() && !option.is_global_set() && option.get_id() != "help";
    let own_count = command.get_arguments().filter(|option| is_own(option) && !option.is_hide_set()).count();
    let keeps_own = examples.is_empty() || own_count <= FEW_OPTIONS_MAX;
    let is_common = |option: &Arg| option.get_long().is_none_or(is_mentioned) || (keeps_own && is_own(option));

    let mut notes = match &examples[..] {
        [] => String::new(),
        [one] => format!("Example:\n{one}\n\n"),
        several => format!("Examples:\n{}\n\n", several[..SHORT_EXAMPLES_MAX].join("\n")),
    };
    notes += &format!("`{} --help` has the details and all options, such as --profile.", full_name(&command));
    command
        .mut_args(|option| if is_common(&option) { option } else { option.hide(true) })
        .mut_subcommands(summarized)
        .after_help(notes)
}

/// The examples in a command's help that run it, followed by the first of each subcommand.
fn examples(command: &Command) -> Vec<String> {
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = notes.lines().skip_while(|line| !matches!(*line, "Example:" | "Examples:")).skip(1);
    let lines: Vec<&str> = lines.take_while(|line| line.starts_with(' ')).collect();
    let own = lines.chunk_by(|line, _| line.ends_with('\\')).map(|lines| lines.join("\n"));
    let mut all: Vec<String> = own.filter(|example| example.contains(full_name(command))).collect();
    for child in command.get_subcommands() {
        let first = examples(child).into_iter().find(|example| !all.contains(example));
        all.extend(first);
    }
    all
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

/// Makes the program's help list the commands in groups.
fn grouped(program: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}");
    for &(heading, names) in GROUPS {
        template += &section(group(&program, heading, names), COLUMNS_MAX);
    }
    template += &section(Command::new("options").version(VERSION).args(program.get_arguments().cloned()), COLUMNS_MAX);
    template += "{after-help}";
    program.help_template(template)
}

fn group(program: &Command, heading: &'static str, names: &'static str) -> Command {
    let summary = |name: &'static str| {
        let about = program.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(about.clone()))
    };
    // `help` is not in the program's definition, because clap adds it.
    let has_help = names.split(' ').any(|name| name == "help");
    Command::new("group")
        .subcommand_help_heading(heading)
        .subcommands(names.split(' ').filter_map(summary))
        .disable_help_subcommand(!has_help)
        .disable_help_flag(true)
}

/// The text keeps its styles. clap removes them if it does not print to a terminal.
fn section(command: Command, columns_max: usize) -> String {
    let help = command.max_term_width(columns_max).help_template("{all-args}").render_help();
    format!("\n\n{}", help.ansi().to_string().trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_definition;

    fn help(line: &str) -> String {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let kind = command_definition().try_get_matches_from(&args).unwrap_err().kind();
        laid_out(command_definition(), &args, kind).try_get_matches_from(&args).unwrap_err().to_string()
    }

    #[test]
    fn the_short_help_fits_on_one_screen() {
        let text = help("polyarch -h");
        assert!(text.lines().count() <= 36, "{text}");
        assert!(text.lines().all(|line| line.len() <= SHORT_COLUMNS_MAX), "{text}");
        assert!(text.contains("polyarch cluster new kv") && text.contains("\n  put "), "{text}");
        assert_eq!(help("polyarch"), text);
    }

    #[test]
    fn the_summary_of_a_command_has_its_common_options_and_two_examples() {
        let text = help("polyarch put -h");
        assert!(text.contains("--ttl <TIME>") && text.contains("--write-concern <"), "{text}");
        assert!(!text.contains("--deciding-member") && !text.contains("--placement"), "{text}");
        assert_eq!(text.matches("\n  polyarch put ").count(), 2, "{text}");
        assert!(help("polyarch put --help").contains("--deciding-member"));
        assert!(help("polyarch batch -h").contains("\n  printf "), "an example can have several lines");
        assert_eq!(help("polyarch keyspace -h").matches("\n  polyarch keyspace ").count(), 2);
    }

    #[test]
    fn internal_options_are_not_listed() {
        let listed = without_hidden(&command_definition());
        assert!(listed.find_subcommand("start").unwrap().get_arguments().all(|option| option.get_id() != "supervised"));
        listed.debug_assert();
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let program = command_definition();
        let mut defined: Vec<&str> = program.get_subcommands().map(Command::get_name).chain(["help"]).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        listed.retain(|name| cfg!(feature = "mirror") || *name != "mirror");
        defined.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, defined);
    }

    #[test]
    fn the_groups_change_only_the_headings_and_the_order() {
        let words = |text: &str| {
            let mut words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            words.sort();
            words
        };
        let headings: Vec<String> = GROUPS.iter().map(|(heading, _)| format!("{heading}:")).collect();
        let expected = command_definition().render_help().to_string().replace("Commands:", &headings.join(" "));
        let help = grouped(command_definition()).render_help().to_string();
        assert_eq!(words(&help), words(&expected));
    }
}
