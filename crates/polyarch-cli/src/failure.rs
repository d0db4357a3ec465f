//! Converts every error into an exit status and a message on standard error.

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use polyarch_client::{KeyspaceKind, PeerRefusal, Refusal, RefusalOutcome, Tried};
use polyarch_model::text::one_line;
use polyarch_node::{ConfigError, RepairDataError, RestoreError, StartError};
use polyarch_store::host::HostFault;
use polyarch_store::log::LogError;
use polyarch_store::state::StateError;
use polyarch_store::{
    BackupDirectoryError, DumpError, LockError, OpenError, RepairError, SnapshotError, SurveyError, VerifyError,
};
use polyarch_transfer::TransferError;
use polyarch_transport::CredentialsError;
use polyarch_transport::certs::IssueError;

use crate::advice::VALUE_LIMIT;
use crate::json::coordination::ErrorObject;
use crate::signals::StopSignal;
use crate::{log_queue, terminal};

/// The reason why a command did not complete.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The reader closed standard output. This is not an error.
    BrokenPipe,
    /// Everything else.
    Reported {
        status: Status,
        message: String,
        hint: Option<String>,
        object: Option<Box<ErrorObject>>,
        refusal: Option<Box<Refusal>>,
    },
}

/// How a command ended; the number is the process's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Status {
    Done = 0,
    NotFound = 1,
    Usage = 2,
    Refused = 3,
    Unreachable = 4,
    Unreplicated = 5,
    Incomplete = 6,
    /// `EX_CONFIG` of sysexits.h.
    Misconfigured = 78,
    // As in shells: 128 plus the number of the signal.
    HungUp = 129,
    Interrupted = 130,
    Terminated = 143,
}

impl Failure {
    /// The requested item does not exist.
    pub(crate) fn not_found(message: impl Display) -> Self {
        Self::new(Status::NotFound, message)
    }

    /// A comparison found a difference.
    pub(crate) fn different(message: impl Display) -> Self {
        // All negative results share one exit status.
        Self::new(Status::NotFound, message)
    }

    /// Something is wrong with the cluster.
    pub(crate) fn alarming(message: impl Display) -> Self {
        Self::new(Status::NotFound, message)
    }

    /// Invalid arguments, input or configuration, or a local error.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self::new(Status::Usage, message)
    }

    /// A command has ended, but left out keys or placements.
    pub(crate) fn incomplete(message: impl Display) -> Self {
        Self::new(Status::Incomplete, message)
    }

    /// A node rejected the request, or its data cannot be used.
    pub(crate) fn refused(message: impl Display) -> Self {
        Self::new(Status::Refused, message)
    }

    /// There was no response.
    pub(crate) fn unreachable(message: impl Display) -> Self {
        Self::new(Status::Unreachable, message)
    }

    /// A change was written, but the wait until every member has it failed.
    pub(crate) fn unannounced(error: &polyarch_client::Error) -> Self {
        let message = format!("the change stands, but not every member is known to have it: {error}");
        let hint = "do not repeat the command: a member follows the old settings until it reconnects, and then receives \
            the change. `polyarch status --all` shows the members";
        let object = error.refusal().and_then(ErrorObject::of).map(Box::new);
        Self::Reported {
            status: Status::Unreplicated,
            message: one_line(&message),
            hint: Some(hint.to_owned()),
            object,
            refusal: None,
        }
    }

    /// A file of the user's cannot be read or written.
    pub(crate) fn file(path: &Path, error: &io::Error) -> Self {
        Self::usage(format_args!("{}: {error}", path.display()))
    }

    /// The operating system denied a basic resource.
    pub(crate) fn system(what: &str, error: &io::Error) -> Self {
        Self::usage(format_args!("cannot {what}: {error}"))
    }

    /// A signal interrupted the command.
    pub(crate) fn stopped(signal: StopSignal, message: impl Display) -> Self {
        let status = match signal {
            StopSignal::HangUp => Status::HungUp,
            StopSignal::Interrupt => Status::Interrupted,
            StopSignal::Terminate => Status::Terminated,
        };
        Self::new(status, message)
    }

    /// Adds a hint with the action to take.
    pub(crate) fn hint(mut self, action: impl Display) -> Self {
        if let Self::Reported { hint, .. } = &mut self {
            *hint = Some(action.to_string());
        }
        self
    }

    /// Gives the failure the exit status after which a service manager does not restart the node.
    pub(crate) fn misconfigured(mut self) -> Self {
        if let Self::Reported { status, .. } = &mut self {
            *status = Status::Misconfigured;
        }
        self
    }

    /// Adds the remedy for a fault of the host.
    pub(crate) fn host_hint(self, fault: HostFault) -> Self {
        self.hint(format_args!("{}, then try again. This error is no sign of damaged data", fault.remedy()))
    }

    /// Adds a hint unless there is one already.
    pub(crate) fn or_hint(self, hint: impl Display) -> Self {
        match self {
            Self::Reported { hint: Some(_), .. } => self,
            other => other.hint(hint),
        }
    }

    /// Prefixes the message with the progress made so far.
    pub(crate) fn after(mut self, progress: impl Display) -> Self {
        if let Self::Reported { message, .. } = &mut self {
            *message = format!("{progress}: {message}");
        }
        self
    }

    /// Whether the message or the hint contains a text.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        match self {
            Self::BrokenPipe => false,
            Self::Reported { message, hint, .. } => {
                message.contains(text) || hint.iter().any(|hint| hint.contains(text))
            }
        }
    }

    /// Appends a sentence to the hint.
    pub(crate) fn and_hint(self, more: impl Display) -> Self {
        match &self {
            Self::Reported { hint: Some(hint), .. } => {
                let both = format!("{hint}; {more}");
                self.hint(both)
            }
            _ => self.hint(more),
        }
    }

    /// What `--json` prints about this failure, if anything.
    pub(crate) fn object(&self) -> Option<&ErrorObject> {
        match self {
            Self::BrokenPipe => None,
            Self::Reported { object, .. } => object.as_deref(),
        }
    }

    /// The node's error that caused this failure, if any.
    pub(crate) fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::BrokenPipe => None,
            Self::Reported { refusal, .. } => refusal.as_deref(),
        }
    }

    /// Whether a signal or the reader of the output has ended the command.
    pub(crate) fn is_stop(&self) -> bool {
        matches!(self.status(), Status::Done | Status::HungUp | Status::Interrupted | Status::Terminated)
    }

    /// The message, without its hint.
    pub(crate) fn into_message(self) -> String {
        if let Self::Reported { message, .. } = self { message } else { "the output was closed".to_owned() }
    }

    pub(crate) fn status(&self) -> Status {
        match self {
            Self::BrokenPipe => Status::Done,
            Self::Reported { status, .. } => *status,
        }
    }

    /// Prints the failure and returns the exit status.
    pub(crate) fn report(&self) -> ExitCode {
        if let Self::Reported { message, hint, .. } = self {
            let (message, hint) = (message.clone(), hint.clone());
            log_queue::print_last(move || terminal::complain(&message, hint.as_deref()));
        }
        ExitCode::from(self.status() as u8)
    }

    /// The exit status follows from the outcome of the request.
    fn of_refusal(refusal: &Refusal) -> Self {
        let failure = match (refusal.outcome(), refusal) {
            (RefusalOutcome::NoEffect, Refusal::MembersMissing { .. }) => Self::unreachable(refusal),
            (RefusalOutcome::NoEffect, Refusal::ForeignCursor) => Self::usage(refusal),
            (RefusalOutcome::NoEffect, _) => Self::refused(refusal),
            (RefusalOutcome::Applied, _) => Self::new(Status::Unreplicated, refusal),
            _ => Self::unreachable(refusal),
        };
        let hint = match refusal {
            Refusal::NotJoined => "`polyarch status` shows the node's links to other members",
            Refusal::Behind { .. } => {
                "--timeout sets how long to wait for the node to catch up, as in --timeout 30s. A token is valid only in \
                 the placement that returned it"
            }
            Refusal::ValueTooLong { .. } => VALUE_LIMIT,
            Refusal::Unreplicated { .. } => {
                "`polyarch status --all` shows the missing members; --timeout sets how long to wait"
            }
            Refusal::ConcernTooHigh { .. } => {
                "`polyarch node list` shows the members; `majority` and `all` adapt to their number"
            }
            Refusal::UpgradeNotFinished { .. } => "`polyarch upgrade status` shows the members that need the upgrade",
            Refusal::OwnerUnreachable { .. } => {
                "`polyarch node list` shows the owners. With --idempotency-key, a key without an owner needs the deciding \
                 member; for a new idempotency key, --deciding-member selects a reachable one"
            }
            Refusal::SeveralOwners { .. } => "`polyarch node list` shows the ranges of each member",
            Refusal::WrongKind { kind: KeyspaceKind::Mv, action, .. } if action == "a merge rule" => {
                "merge rules need a keyspace of the kind `doc`. In `mv`, your program merges the siblings with a function: \
                 `update` in Python and JavaScript, `merge_with` in Rust"
            }
            Refusal::WrongKind { action, .. } if ["a merge rule", "a query", "a guard"].contains(&action.as_str()) => {
                "this needs a keyspace of the kind `doc`: `polyarch keyspace create NAME --kind doc`"
            }
            _ => return failure,
        };
        failure.hint(hint)
    }

    pub(crate) fn new(status: Status, message: impl Display) -> Self {
        Self::Reported { status, message: one_line(&message.to_string()), hint: None, object: None, refusal: None }
    }
}

impl From<polyarch_client::Error> for Failure {
    fn from(error: polyarch_client::Error) -> Self {
        use polyarch_client::{Error, Obstacle};
        let mut failure = match &error {
            // The exit status depends on the outcome of a write; see the table in `polyarch --help`.
            _ if error.is_outcome_unknown() => Self::unreachable(&error),
            Error::Refused(refusal) => Self::of_refusal(refusal),
            Error::MembersDiffer { .. } => Self::different(&error),
            Error::SnapshotGivenUp { .. } | Error::NotQuiescent { .. } => Self::refused(&error),
            Error::ValueNotKnown { .. } => Self::not_found(&error)
                .hint("`polyarch conflicts show` prints the known values; an offline member may have more"),
            Error::Unreachable { tried } if let Some(hint) = certificate_hint(tried) => match error.obstacle() {
                Some(Obstacle::NotTrusted) => Self::usage(&error).hint(hint),
                Some(Obstacle::Refused) => Self::refused(&error).hint(hint),
                _ => Self::unreachable(&error).hint(hint),
            },
            Error::Unreachable { .. } => match error.obstacle() {
                Some(Obstacle::NotTrusted) => Self::usage(&error).hint(
                    "`ca` of the profile must be the CA of these nodes; `polyarch certs show FILE` prints a certificate's identity",
                ),
                Some(Obstacle::NotHeld) => Self::refused(&error)
                    .hint("`polyarch placement list` shows all names and holders; the profile or --node must name a holder"),
                Some(Obstacle::Refused) => Self::refused(&error)
                    .hint("the node's log has the reason; check that its `ca` file has the CA of this certificate (`polyarch certs show FILE`), and compare the clocks"),
                _ => Self::unreachable(&error)
                    .hint("check that the nodes are running; `polyarch start` starts a node, and `polyarch dev` a local cluster"),
            },
            Error::Profile(polyarch_client::ProfileError::NotSet) => Self::usage(&error)
                .hint("pass --profile FILE, or run `polyarch dev` in this directory to start a local cluster"),
            _ if error.is_setup() => Self::usage(&error),
            _ => Self::unreachable(&error),
        };
        if let Self::Reported { object, refusal, .. } = &mut failure {
            *refusal = error.refusal().cloned().map(Box::new);
            *object = error.refusal().and_then(ErrorObject::of).map(Box::new);
        }
        failure
    }
}

/// The remedy if a handshake failed for another reason than the CA.
fn certificate_hint(tried: &[Tried]) -> Option<&'static str> {
    tried.iter().find_map(|tried| match tried.certificate_fault.as_ref()? {
        PeerRefusal::Revoked => {
            Some("this client's certificate is revoked; `polyarch certs client` issues one with a new key")
        }
        PeerRefusal::Expired => Some(
            "the node's certificate has expired, unless this machine's clock is ahead; install a new certificate on the \
             node, which reloads it without a restart",
        ),
        PeerRefusal::NotYetValid => Some("the node's certificate is not valid yet; check this machine's clock"),
        _ => None,
    })
}

impl From<polyarch_client::ProfileError> for Failure {
    fn from(error: polyarch_client::ProfileError) -> Self {
        polyarch_client::Error::from(error).into()
    }
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Local(message) => Self::usage(message),
            TransferError::Unreachable(message) => Self::unreachable(message),
            TransferError::Incomplete(message) => Self::incomplete(message),
            TransferError::Client(error) => error.into(),
            TransferError::Caller(failure) => {
                *failure.downcast().expect("the callbacks of commands return a `Failure`")
            }
            TransferError::At(error, place) => Self::from(*error).after(place),
            TransferError::Hinted(error, hint) => Self::from(*error).hint(hint),
            error => Self::refused(error),
        }
    }
}

impl From<Failure> for TransferError {
    fn from(failure: Failure) -> Self {
        Self::Caller(Box::new(failure))
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error)
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        match &error {
            StartError::Credentials(CredentialsError::Missing { .. }) => {
                Self::usage(&error).hint("`polyarch certs` creates a CA and certificates")
            }
            StartError::Identity { problem, .. } if HostFault::in_message(problem) == Some(HostFault::ReadOnly) => {
                Self::usage(&error).host_hint(HostFault::ReadOnly)
            }
            StartError::Credentials(_)
            | StartError::NotANode { .. }
            | StartError::NotFounded { .. }
            | StartError::RestoreUnfinished { .. }
            | StartError::IdentityMissing { .. }
            | StartError::WrongIdentity { .. }
            | StartError::NotVacant { .. }
            | StartError::Identity { .. }
            | StartError::AdminPassword { .. }
            | StartError::Jwt { .. }
            | StartError::Placement { .. }
            | StartError::NoPeers => Self::usage(&error),
            StartError::NoMemberTrusted { tried } if tried.contains(&PeerRefusal::Revoked.to_string()) => {
                Self::usage(&error).hint("this node's certificate is revoked; `polyarch certs node` issues a new one")
            }
            StartError::NoMemberTrusted { tried } if tried.contains(&PeerRefusal::Expired.to_string()) => {
                Self::usage(&error).hint("renew the member's certificate, or correct this machine's clock")
            }
            StartError::NoMemberTrusted { .. } => Self::usage(&error)
                .hint("all nodes need the same `ca`; `polyarch certs show FILE` prints a certificate's identity"),
            StartError::ServerIdInUse { .. } => Self::usage(&error).hint(
                "to replace that member, stop it first. Another member needs its own certificate, from `polyarch \
                 cluster add` or `polyarch certs node`",
            ),
            StartError::Bind(_) => Self::usage(&error)
                .hint("`listen` in the configuration must be an address of this machine with a free UDP port"),
            StartError::Metrics { .. } => {
                Self::usage(&error).hint("`metrics.listen` must be an address of this machine with a free TCP port")
            }
            StartError::NoMemberAnswers { .. } => {
                Self::unreachable(&error).hint("start a member with `polyarch start`, then try again")
            }
            StartError::Descriptors { .. } => Self::usage(&error).host_hint(HostFault::Descriptors),
            StartError::Open(open)
                if !open.is_full()
                    && let Some(fault) = open.host_fault() =>
            {
                Self::refused(&error).host_hint(fault)
            }
            StartError::Open(OpenError::State(StateError::OtherBackend { .. } | StateError::NotBuilt(_))) => {
                Self::refused(&error)
            }
            StartError::Open(OpenError::Locked(_) | OpenError::Directory { .. } | OpenError::RepairUnfinished(_)) => {
                Self::refused(&error)
            }
            StartError::Open(open) if open.is_full() => Self::refused(&error)
                .hint("free space on the disk of `data_dir` and retry; no acknowledged write is lost"),
            StartError::Open(_) => Self::refused(&error).hint(
                "`polyarch verify` checks a data directory without changing it; `polyarch repair` keeps the intact \
                 data, and the node fetches the rest from the other members",
            ),
            _ => Self::refused(&error),
        }
    }
}

impl From<CredentialsError> for Failure {
    fn from(error: CredentialsError) -> Self {
        Self::usage(error)
    }
}

impl From<IssueError> for Failure {
    fn from(error: IssueError) -> Self {
        match &error {
            IssueError::Exists { .. } => Self::usage(&error).hint("--overwrite replaces it"),
            IssueError::Authority(CredentialsError::Missing { .. }) => {
                Self::usage(&error).hint("`polyarch certs ca --cluster NAME` creates a CA; --dir selects its directory")
            }
            _ => Self::usage(&error),
        }
    }
}

impl From<VerifyError> for Failure {
    fn from(error: VerifyError) -> Self {
        match &error {
            VerifyError::Directory { .. } => Self::usage(&error).hint("pass the `data_dir` of a node's configuration"),
            VerifyError::Locked(LockError::InUse(_)) => Self::refused(&error),
            _ if let Some(fault) = error.host_fault() => Self::usage(&error).host_hint(fault),
            _ => Self::usage(&error),
        }
    }
}

impl From<BackupDirectoryError> for Failure {
    fn from(error: BackupDirectoryError) -> Self {
        match &error {
            BackupDirectoryError::Locked(LockError::InUse(_)) => Self::refused(&error),
            _ => Self::usage(&error),
        }
    }
}

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Self {
        match &error {
            SnapshotError::Io { .. } | SnapshotError::Version(_) => Self::usage(&error),
            _ => Self::refused(&error),
        }
    }
}

impl From<SurveyError> for Failure {
    fn from(error: SurveyError) -> Self {
        match error {
            SurveyError::Snapshot(error) => error.into(),
            error => Self::refused(error).hint("remove the directory and repeat the backup"),
        }
    }
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::Start(error) => error.into(),
            RestoreError::Verify(error) => error.into(),
            RestoreError::Snapshot(error) => error.into(),
            RestoreError::Chain(error) => error.into(),
            RestoreError::Open(error) => StartError::Open(error).into(),
            RestoreError::OtherCluster { .. } | RestoreError::Io { .. } => Self::usage(error),
            RestoreError::OtherPlacement { .. } => Self::usage(error).hint("--placement selects the target"),
            RestoreError::OtherAuthority { .. } => {
                Self::usage(error).hint("if the cluster's CA was replaced after the backup, pass --other-ca")
            }
            RestoreError::Backup { .. } => {
                Self::refused(error).hint("run `polyarch verify` on the backup for details, and use another backup")
            }
            error => Self::refused(error)
                .hint("repeat the command; the data directory cannot be used until a restore completes"),
        }
    }
}

impl From<RepairDataError> for Failure {
    fn from(error: RepairDataError) -> Self {
        match error {
            RepairDataError::Start(error) => error.into(),
            RepairDataError::Verify(error) => error.into(),
            RepairDataError::Open(error) => StartError::Open(error).into(),
            RepairDataError::Repair(error) if let Some(fault) = error.host_fault() => {
                Self::usage(error).host_hint(fault)
            }
            RepairDataError::Repair(RepairError::Nothing(_) | RepairError::Io { .. }) => Self::usage(error),
            error => Self::refused(error),
        }
    }
}

impl From<DumpError> for Failure {
    fn from(error: DumpError) -> Self {
        match error {
            DumpError::Directory(error) => error.into(),
            DumpError::Log(LogError::Io { .. }) => Self::usage(error),
            other => Self::refused(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_client::{Error, Obstacle, ProfileError};

    use super::*;

    fn address() -> polyarch_client::NodeAddress {
        "127.0.0.1:7401".parse().unwrap()
    }

    #[test]
    fn the_hint_for_a_read_only_data_directory_names_the_setting_of_the_unit() {
        let problem = io::Error::from_raw_os_error(libc::EROFS).to_string();
        let failure = Failure::from(StartError::Identity { path: "/srv/polyarch".into(), problem });
        assert!(failure.mentions("ReadWritePaths="), "{failure:?}");
    }

    #[test]
    fn each_kind_of_client_error_has_its_exit_status() {
        let unreachable = |obstacle| {
            let tried = vec![Tried { node: address(), reason: "so".to_owned(), obstacle, certificate_fault: None }];
            Error::Unreachable { tried }
        };
        let cases = [
            (Error::Refused(Refusal::KeyEmpty), Status::Refused),
            (Error::Refused(Refusal::UnknownKeyspace("k".to_owned())), Status::Refused),
            (Error::Refused(Refusal::StorageFailed("disk".to_owned())), Status::Unreachable),
            (unreachable(Obstacle::NoAnswer), Status::Unreachable),
            (unreachable(Obstacle::NotTrusted), Status::Usage),
            (unreachable(Obstacle::Refused), Status::Refused),
            (Error::TimedOut { node: address(), after: std::time::Duration::from_secs(5) }, Status::Unreachable),
            (Error::OutcomeUnknown { node: address(), cause: "lost".to_owned() }, Status::Unreachable),
            (Error::Protocol { node: address(), cause: "noise".to_owned() }, Status::Unreachable),
            (Error::Profile(ProfileError::NotSet), Status::Usage),
            (Error::ValueNotKnown { dot: "3-9f2c01ab:42".parse().unwrap() }, Status::NotFound),
        ];
        for (error, expected) in cases {
            let text = error.to_string();
            assert_eq!(Failure::from(error).status(), expected, "{text}");
        }
    }

    #[test]
    fn a_signal_has_the_exit_status_that_shells_give_it() {
        use StopSignal::{HangUp, Interrupt, Terminate};
        let status = |signal| Failure::stopped(signal, "ended").status() as u8;
        assert_eq!([HangUp, Interrupt, Terminate].map(status), [129, 130, 143]);
    }

    #[test]
    fn the_failure_of_a_callback_passes_through_a_transfer() {
        assert!(matches!(TransferError::from(Failure::BrokenPipe).into(), Failure::BrokenPipe));
    }

    #[test]
    fn a_broken_pipe_is_no_error() {
        assert_eq!(Failure::BrokenPipe.status(), Status::Done);
    }
}
