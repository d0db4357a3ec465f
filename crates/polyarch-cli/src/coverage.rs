//! The placements that a command about a whole node or cluster covers or leaves out.
//!
//! **Architecture Invariant:** such a command covers the root and the placements, or fails and names what it left out. A
//! command that acts on the root alone reports that if there are placements.

use std::fmt::Display;
use std::time::Duration;

use clap::Args;
use polyarch_client::{Client, Error, HolderView, PlacementName, Refusal};

use crate::failure::Failure;
use crate::terminal::note;

/// How long a command waits for the placements that it only mentions.
const NOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// The option `--allow-partial`.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct CoverageArguments {
    /// Succeed even if a placement is left out; the exit status is otherwise 6
    #[arg(long)]
    pub(crate) allow_partial: bool,
}

/// The placements that a command has left out so far.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    left_out: Vec<String>,
}

impl Coverage {
    pub(crate) fn leave_out(&mut self, placement: impl Display, reason: impl Display) {
        self.left_out.push(format!("placement `{placement}` is not covered: {reason}"));
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.left_out.extend(other.left_out);
    }

    /// The result of one placement's part of a command. A failure leaves the placement out, unless a signal caused it.
    pub(crate) fn keep<T>(&mut self, placement: impl Display, part: Result<T, Failure>) -> Result<Option<T>, Failure> {
        match part {
            Ok(value) => Ok(Some(value)),
            Err(failure) if failure.is_stop() => Err(failure.after(format_args!("placement `{placement}`"))),
            Err(Failure::Reported { message, hint, .. }) => {
                let hint = hint.map(|hint| format!(" ({hint})")).unwrap_or_default();
                self.leave_out(placement, format_args!("{message}{hint}"));
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// The result of one member's part of a command. A member that has just lost its link is left out.
    pub(crate) fn keep_member<T>(&mut self, part: Result<T, impl Into<Failure>>) -> Result<Option<T>, Failure> {
        match part.map_err(Into::<Failure>::into) {
            Err(failure) if matches!(failure.refusal(), Some(Refusal::MembersMissing { .. })) => {
                self.left_out.push(failure.into_message());
                Ok(None)
            }
            part => part.map(Some),
        }
    }

    /// A client for each open placement of the node that `node` is limited to. Its closed placements are left out. A
    /// client of a placement has none.
    pub(crate) async fn of_node(&mut self, node: &Client) -> Result<Vec<(PlacementName, Client)>, Error> {
        let mut clients = Vec::new();
        if node.placement_name().is_some() {
            return Ok(clients);
        }
        for view in node.placements().await? {
            if let Some(reason) = &view.closed_because {
                self.leave_out(&view.name, format_args!("it is closed: {reason}"));
            } else if view.is_open
                && let Ok(placement) = view.name.parse::<PlacementName>()
            {
                let client = node.placement(&placement);
                clients.push((placement, client));
            }
        }
        Ok(clients)
    }

    /// For a command about the root alone: leaves out each placement that has a holder for which `is_affected` is true.
    pub(crate) async fn of_root_only(client: &Client, is_affected: impl Fn(u32) -> bool) -> Result<Self, Error> {
        let mut coverage = Self::default();
        if client.placement_name().is_some() {
            return Ok(coverage);
        }
        let holds = |holder: &HolderView| !holder.status.has_left() && is_affected(holder.server_id);
        for view in client.placements().await? {
            if view.holders.iter().any(holds) {
                coverage.leave_out(&view.name, format_args!("it needs its own run with `--placement {}`", view.name));
            }
        }
        Ok(coverage)
    }

    /// Fails if a placement was left out, or with `--allow-partial` only names it.
    pub(crate) fn finish(self, arguments: CoverageArguments) -> Result<(), Failure> {
        if arguments.allow_partial || self.left_out.is_empty() {
            self.mention();
            return Ok(());
        }
        Err(Failure::incomplete(self.left_out.join("; ")).hint("--allow-partial accepts that"))
    }

    /// Names what was left out, for a command that fails for another reason.
    pub(crate) fn mention(self) {
        self.left_out.iter().for_each(|line| note(line));
    }
}

/// Names the placements that a command about the root alone has not touched. `what` precedes "only the root".
pub(crate) fn note_root_only<P: Display>(what: &str, placements: impl IntoIterator<Item = P>) {
    let names: Vec<String> = placements.into_iter().map(|name| name.to_string()).collect();
    if !names.is_empty() {
        note(&format!("{what} only the root; these placements need their own --placement NAME: {}", names.join(", ")));
    }
}

/// [`note_root_only`] with the placements of a running cluster. The command's result does not depend on them.
pub(crate) async fn note_if_root_only(what: &str, client: &Client) {
    if client.placement_name().is_none() {
        let views = client.with_timeout(NOTE_TIMEOUT).placements().await.unwrap_or_default();
        note_root_only(what, views.iter().filter(|view| !view.holders.is_empty()).map(|view| &view.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Status;
    use crate::signals::StopSignal;

    fn without_eu() -> Coverage {
        let mut coverage = Coverage::default();
        assert_eq!(coverage.keep("us", Ok(1)).unwrap(), Some(1));
        assert_eq!(coverage.keep::<u8>("eu", Err(Failure::refused("it is locked"))).unwrap(), None);
        coverage
    }

    #[test]
    fn a_placement_that_is_left_out_is_named_and_fails_the_command_unless_that_is_allowed() {
        let failure = without_eu().finish(CoverageArguments::default()).unwrap_err();
        assert!(matches!(failure, Failure::Reported { status: Status::Incomplete, .. }), "{failure:?}");
        assert!(failure.mentions("`eu` is not covered: it is locked") && !failure.mentions("`us`"), "{failure:?}");
        without_eu().finish(CoverageArguments { allow_partial: true }).unwrap();
    }

    #[test]
    fn a_signal_ends_the_whole_command() {
        let stopped = Failure::stopped(StopSignal::Interrupt, "stopped");
        assert!(Coverage::default().keep::<u8>("eu", Err(stopped)).unwrap_err().is_stop());
    }
}
