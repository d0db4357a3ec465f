//! Tips in usage errors, where clap suggests only a similar spelling.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, Error};

/// Words that users try, and the commands that they can mean. The first that exists at that level is suggested.
const SYNONYMS: &[(&str, &str)] = &[
    ("rm del delete remove drop destroy unset", "delete remove drop erase revoke"),
    ("ls list keys", "list scan show status"),
    ("show read cat info describe", "show get status list"),
    ("set write", "put"),
    ("create new add make mk", "create new add"),
    ("member members nodes peers", "node"),
    ("bucket buckets table tables namespace", "keyspace"),
    ("run server up", "start"),
    ("query search select", "find"),
    ("count sum", "report"),
    ("health", "status"),
    ("tail subscribe", "watch"),
    ("dump", "export"),
    ("load", "import"),
];

/// A command, a subcommand that it does not have, and what to do instead.
const COMMAND_SUCCESSORS: &[(&str, &str, &str)] = &[
    (
        "polyarch",
        "init",
        "did you mean 'polyarch start'? It creates the cluster on the node that 'bootstrap.founder' names",
    ),
    ("polyarch", "join", JOIN_TIP),
    ("polyarch", "serve", "did you mean 'polyarch start'?"),
    ("node", "join", JOIN_TIP),
    ("site", "add", "did you mean 'polyarch site invite'? For a machine with full trust, use 'polyarch cluster add'"),
];
const JOIN_TIP: &str =
    "did you mean 'polyarch start'? A node with an empty data directory joins the cluster of its 'peers'";

/// A command, options that it does not have, and what to do instead.
const SUCCESSORS: &[(&str, &str, &str)] = &[
    ("find", "--count", "did you mean 'polyarch report'? It prints the count without an option"),
    ("find", "--sum --by --avg --min --max --top", "did you mean 'polyarch report'? It has this option"),
    (
        "find",
        "--zone",
        "'polyarch report' has this option; a condition names its own zone, as in '/paid=2026-03[Europe/Paris]'",
    ),
    ("backup", "--all-placements", "omit it; a backup covers all placements, and has the root in DIRECTORY itself"),
];

/// Adds a tip to the error of a command line, if there is one.
pub(crate) fn with_tip(mut error: Error, mut program: Command, args: &[OsString]) -> Error {
    program.build();
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let typed = context(ContextKind::InvalidSubcommand);
            let before = args.split(|arg| *arg == *typed).next().unwrap_or_default();
            synonym_tip(selected(&program, before), &typed)
        }
        ErrorKind::UnknownArgument => successor_tip(&program, args, &context(ContextKind::InvalidArg)),
        ErrorKind::MissingRequiredArgument => input_tip(selected(&program, args), &context(ContextKind::InvalidArg)),
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// The innermost command that the arguments name.
fn selected<'a>(program: &'a Command, args: &[OsString]) -> &'a Command {
    args.iter().skip(1).fold(program, |command, arg| command.find_subcommand(arg).unwrap_or(command))
}

fn synonym_tip(parent: &Command, typed: &str) -> Option<String> {
    if typed == "version" {
        return Some("did you mean 'polyarch --version'?".to_owned());
    }
    let is_typed = |command: &str, subcommand: &str| command == parent.get_name() && subcommand == typed;
    if let Some((.., tip)) = COMMAND_SUCCESSORS.iter().find(|(command, subcommand, _)| is_typed(command, subcommand)) {
        return Some((*tip).to_owned());
    }
    let (_, meanings) = SYNONYMS.iter().find(|(words, _)| words.split(' ').any(|word| word == typed))?;
    let meant = meanings.split(' ').find(|name| parent.find_subcommand(name).is_some())?;
    Some(format!("did you mean '{meant}'?"))
}

fn successor_tip(program: &Command, args: &[OsString], typed: &str) -> Option<String> {
    let command = args.iter().skip(1).find_map(|arg| program.find_subcommand(arg))?.get_name();
    let has_typed = |options: &str| options.split(' ').any(|option| option == typed);
    let (.., tip) = SUCCESSORS.iter().find(|(name, options, _)| *name == command && has_typed(options))?;
    Some((*tip).to_owned())
}

/// Names `-` if one of the missing arguments can come from standard input.
fn input_tip(command: &Command, missing: &str) -> Option<String> {
    let reads_input =
        |argument: &&Arg| argument.get_help().is_some_and(|help| help.to_string().contains("standard input"));
    let names =
        command.get_positionals().filter(reads_input).filter_map(|argument| argument.get_value_names()?.first());
    let name = names.map(|name| format!("<{name}>")).find(|name| missing.contains(name))?;
    Some(format!("to read standard input, pass '-' as {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_definition;

    fn error(line: &str) -> String {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let error = command_definition().try_get_matches_from(&args).unwrap_err();
        with_tip(error, command_definition(), &args).to_string()
    }

    #[test]
    fn a_synonym_suggests_the_command_of_its_level() {
        for (line, meant) in [
            ("polyarch rm k a", "delete"),
            ("polyarch list", "scan"),
            ("polyarch member list", "node"),
            ("polyarch version", "polyarch --version"),
            ("polyarch --timeout 5s keyspace rm k", "drop"),
            ("polyarch node ls", "list"),
            ("polyarch topology list", "show"),
        ] {
            let text = error(line);
            assert!(text.contains(&format!("did you mean '{meant}'?")) && !text.contains("similar"), "{text}");
        }
        assert!(error("polyarch stauts").contains("'status'"));
    }

    #[test]
    fn a_removed_command_names_its_successor() {
        for (line, tip) in [
            ("polyarch init --config node.toml", "'bootstrap.founder'"),
            ("polyarch join --config node.toml", "did you mean 'polyarch start'?"),
            ("polyarch serve --join --config node.toml", "did you mean 'polyarch start'?"),
            ("polyarch node join --config node.toml", "did you mean 'polyarch start'?"),
            ("polyarch --timeout 5s site add shop-07", "did you mean 'polyarch site invite'?"),
        ] {
            let text = error(line);
            assert!(text.contains(tip) && !text.contains("similar"), "{text}");
        }
        assert!(!error("polyarch keyspace join").contains("polyarch start"));
    }

    #[test]
    fn a_removed_option_names_its_successor() {
        for (line, tip) in [
            ("polyarch find k --count", "did you mean 'polyarch report'?"),
            ("polyarch --timeout 5s find k /a=1 --sum /n", "did you mean 'polyarch report'?"),
            ("polyarch find k --by=/shop", "did you mean 'polyarch report'?"),
            ("polyarch find k --zone UTC", "a condition names its own zone"),
            ("polyarch backup monday --all-placements", "omit it"),
        ] {
            let text = error(line);
            assert!(text.contains(tip) && !text.contains("similar") && !text.contains("as a value"), "{text}");
        }
        assert!(!error("polyarch log find --sum /n").contains("polyarch report"));
    }

    #[test]
    fn a_missing_value_names_standard_input() {
        for line in ["polyarch put k a", "polyarch patch k a", "polyarch import k", "polyarch schema apply"] {
            assert!(error(line).contains("pass '-' as <"), "{line}");
        }
        assert!(!error("polyarch get k").contains("tip"));
    }
}
