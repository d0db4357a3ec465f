//! The groups of commands in `polyarch --help`.
//!
//! clap has one heading for all subcommands, and hiding them would remove them from completions and man pages. Each
//! group is therefore rendered as the help of a separate command, with clap's wrapping and styles.

use clap::Command;

use crate::version::VERSION;

/// The maximum width of a help text, in columns.
pub(crate) const COLUMNS_MAX: usize = 110;

/// Each heading with its commands, in the order of the output.
const GROUPS: &[(&str, &str)] = &[
    ("Data", "get put insert patch delete add remove increment batch expire persist ttl id"),
    ("Queries and bulk data", "scan find report watch update import export mirror"),
    ("Keyspaces", "keyspace schema index merge ranges"),
    ("Conflicts", "conflicts review explain doctor"),
    ("Development", "dev demo bench"),
    ("Running a node", "config start init join serve probe"),
    ("Cluster", "cluster node site topology link placement certify upgrade quiesce"),
    ("Security", "certs user guard history audit"),
    ("Monitoring", "status alarms events diff log"),
    ("Backup and recovery", "backup restore undo verify repair storage confirm quarantine fork"),
    ("Shell and help", "completions man help"),
];

/// Makes the program's help list the commands in groups.
pub(crate) fn grouped(program: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}");
    for &(heading, names) in GROUPS {
        template += &section(group(&program, heading, names));
    }
    template += &section(Command::new("options").version(VERSION).args(program.get_arguments().cloned()));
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
fn section(command: Command) -> String {
    let help = command.max_term_width(COLUMNS_MAX).help_template("{all-args}").render_help();
    format!("\n\n{}", help.ansi().to_string().trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_definition;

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
