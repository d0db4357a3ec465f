//! The classification of requests. Authorization, the node's pipeline and the client all read this one table.

use std::fmt;

use crate::api::admin::Command;
use crate::api::redis::Commands;
use crate::api::sites::SiteRequest;
use crate::api::{Admin, Batch, Read, Report, Request, Write};
use crate::model::grant::Access;

/// The permission that a request needs. Each includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    /// Reads records or the node's status.
    Read,
    /// Changes records.
    Write,
    /// Changes the cluster.
    Administer,
}

impl Verb {
    /// The permission that `request` needs.
    pub fn of(request: &Request) -> Self {
        request.class().verb
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
        })
    }
}

impl From<Access> for Verb {
    fn from(access: Access) -> Self {
        match access {
            Access::Read => Self::Read,
            Access::Write => Self::Write,
        }
    }
}

/// When and where a node runs a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Execution {
    /// On the published records, when all earlier requests of the connection have their responses.
    Published,
    /// Also after all earlier requests, but with the help of the driver, the log or a blocking thread.
    Deferred,
    /// In the replica, which keeps it in order with the earlier requests of the connection even if those are forwarded.
    Routed,
    /// In the replica of the node that receives it.
    Direct,
}

/// The properties of a request that do not depend on its keys. From [`Request::class`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestClass {
    /// The permission that it needs.
    pub verb: Verb,
    /// When and where a node runs it.
    pub execution: Execution,
    /// Whether the role `operate` allows it.
    pub is_operation: bool,
    /// Whether a node that serves no data accepts it: it shows the node's own state, or can bring the node back into the
    /// cluster.
    pub needs_no_data: bool,
    /// Whether a repetition could repeat an effect, so that a client must not resend it after a lost response.
    pub is_write: bool,
    /// Whether it reads the values of keys, and must therefore see the client's earlier writes.
    pub reads_values: bool,
    /// Whether it reads a certified keyspace without contacting the leader.
    pub is_stale: bool,
    /// Whether the node chooses the size of the response.
    pub is_bulk: bool,
}

impl RequestClass {
    const fn new(verb: Verb, execution: Execution) -> Self {
        Self {
            verb,
            execution,
            is_operation: false,
            needs_no_data: false,
            is_write: false,
            reads_values: false,
            is_stale: false,
            is_bulk: false,
        }
    }

    const fn operation(self) -> Self {
        Self { is_operation: true, ..self.without_data() }
    }

    const fn without_data(self) -> Self {
        Self { needs_no_data: true, ..self }
    }

    const fn write(self) -> Self {
        self.write_if(true)
    }

    const fn write_if(self, is_write: bool) -> Self {
        Self { is_write, ..self }
    }

    const fn values(self) -> Self {
        Self { reads_values: true, ..self }
    }

    const fn stale_if(self, is_stale: bool) -> Self {
        Self { is_stale, ..self }
    }

    const fn bulk(self) -> Self {
        Self { is_bulk: true, ..self }
    }

    fn of_batch(batch: &Batch) -> Self {
        // Other users must not be able to fill the audit trail.
        let verb = if batch.audit_note.is_some() { Verb::Administer } else { Verb::Write };
        let only_waits = batch.commit().is_some_and(|commit| commit.edits.is_empty() && commit.expiries.is_empty());
        Self::new(verb, Execution::Routed).write_if(!only_waits)
    }

    fn of_command(command: &Command) -> Self {
        let class = |execution| Self::new(Verb::Administer, execution);
        match command {
            Command::CreatePlacement(_) | Command::ErasePlacement { .. } => class(Execution::Deferred),
            // The reports of the members are checked first.
            Command::FinishUpgrade { .. } => class(Execution::Deferred),
            // The rule is checked first.
            Command::DefineRule { .. } | Command::AssignRule { .. } => class(Execution::Deferred).write(),
            // It can be repeated like a read.
            Command::Ensure { .. } | Command::TryWrite { .. } => class(Execution::Deferred),
            Command::UndefineRule { .. }
            | Command::UnassignRule { .. }
            | Command::Require { .. }
            | Command::CreateRequiring { .. }
            | Command::AddIndex { .. }
            | Command::RemoveIndex { .. }
            | Command::ResetTimestamps { .. }
            | Command::SetBlocked { .. } => class(Execution::Direct).write(),
            Command::GetSizeLimit { .. }
            | Command::ListPlacements
            | Command::SetHistory { .. }
            | Command::SetGuard { .. }
            | Command::ClaimInvitation { .. }
            | Command::Renew(_)
            | Command::SetStrict { .. }
            | Command::RecordSite(_)
            | Command::RecordRevokedMachine(_)
            | Command::Restrict(_)
            | Command::AdvertiseSite { .. }
            | Command::AbandonMachines(_) => class(Execution::Direct),
            // It is for a node that was removed.
            Command::Reclaim { .. } => class(Execution::Direct).without_data(),
            Command::Confirm { .. }
            | Command::Drop { .. }
            | Command::Truncate { .. }
            | Command::Rename { .. }
            | Command::Alter { .. }
            | Command::Quiesce { .. }
            | Command::Release(_)
            | Command::Barrier { .. }
            | Command::Create { .. }
            | Command::SetRanges { .. }
            | Command::MoveRange { .. }
            | Command::SetPolicy { .. }
            | Command::Pin { .. }
            | Command::SkipIds { .. }
            | Command::CreateCertified { .. }
            | Command::SetVoters { .. }
            | Command::Revoke(_)
            | Command::CreateDatabase(_)
            | Command::SetSizeLimit { .. }
            | Command::CertifyDatabase(_)
            | Command::CancelConversion(_)
            | Command::ContinueConversion(_)
            | Command::Advertise { .. } => class(Execution::Direct).write_if(!command.is_idempotent()).without_data(),
        }
    }

    /// The class of [`Request::Redis`].
    pub fn of_commands(commands: &Commands) -> Self {
        let class = if commands.writes() {
            Self::new(Verb::Write, Execution::Routed).write()
        } else if commands.uses_watch() {
            Self::new(Verb::Read, Execution::Routed).values()
        } else {
            Self::new(Verb::Read, Execution::Published).values()
        };
        Self { is_bulk: commands.reads_range(), ..class }
    }
}

impl Request {
    /// The request's class.
    #[inline]
    pub fn class(&self) -> RequestClass {
        let routed = RequestClass::new(Verb::Write, Execution::Routed);
        match self {
            Self::Read(read) => read.class(),
            Self::Write(Write::Batch(batch)) => RequestClass::of_batch(batch),
            Self::Write(Write::Review(_)) => routed.write(),
            // Ids whose response is lost are only a gap.
            Self::Write(Write::NextIds(_)) => routed,
            Self::Redis(commands) => RequestClass::of_commands(commands),
            Self::Admin(admin) => admin.class(),
        }
    }
}

impl Read {
    #[inline]
    fn class(&self) -> RequestClass {
        let published = RequestClass::new(Verb::Read, Execution::Published);
        match self {
            Self::Get { is_stale, .. } => published.values().stale_if(*is_stale),
            Self::Explain { .. } | Self::Lifetime { .. } => published.values(),
            Self::Scan(scan) => published.values().bulk().stale_if(scan.is_stale),
            Self::Query(query) => published.values().bulk().stale_if(query.is_stale),
            Self::FieldRules { .. } | Self::Keyspaces | Self::KeyspaceStats { .. } => published,
            Self::Buckets(_) => published.bulk().operation(),
            Self::Watch(_) | Self::State(_) => RequestClass::new(Verb::Read, Execution::Deferred).bulk(),
            Self::Report(report) => report.class(),
        }
    }
}

impl Report {
    fn class(&self) -> RequestClass {
        let read = RequestClass::new(Verb::Read, Execution::Deferred);
        let administer = RequestClass::new(Verb::Administer, Execution::Deferred);
        match self {
            Self::Status | Self::ConflictRates | Self::Placements => read.without_data(),
            Self::Condition | Self::Alarms | Self::Events { .. } => read.operation(),
            Self::Certificates | Self::Coordination | Self::Disk => read.operation(),
            // The list of all indexes is part of a status, which a node without data reports too.
            Self::Indexes { keyspace: None } | Self::SizeLimit { .. } | Self::ShortHistory => read.operation(),
            Self::Digest => read.bulk().operation(),
            Self::ConflictValue(_) | Self::Ranges { .. } | Self::Indexes { .. } => read,
            Self::Schema { .. } | Self::Sequence { .. } | Self::Required { .. } => read,
            Self::Conflicts(_) | Self::FindWrites(_) | Self::Survey(_) => read.bulk(),

            // It reads much of the log.
            Self::ChainHash(_) => administer.operation(),
            // They take a second of CPU time.
            Self::CheckMergeRule { .. } | Self::Rules(_) => administer,
            Self::Users | Self::LogStart => administer,
            Self::Logins => administer.operation(),
            Self::Audit(_) => administer.bulk().operation(),

            Self::Sites(request) => match **request {
                SiteRequest::Secret { .. } | SiteRequest::Changes(_) | SiteRequest::Renewal(_) => administer,
                SiteRequest::Gaps => read,
                _ => read.operation(),
            },
        }
    }
}

impl Admin {
    fn class(&self) -> RequestClass {
        let direct = RequestClass::new(Verb::Administer, Execution::Direct);
        let deferred = RequestClass::new(Verb::Administer, Execution::Deferred);
        match self {
            Self::Command { command, .. } => RequestClass::of_command(command),
            // The rules are first checked against the keyspace's values, and a password is hashed.
            Self::SetFieldRules { .. } | Self::ChangeUser { .. } => deferred.write(),
            Self::AuditUndo(_) => deferred,
            Self::CreateKeyspace { .. } => direct.write(),
            Self::ChangeMember { .. } => direct.write().without_data(),
            Self::SetTopology(_) => direct.write().operation(),
            // These are idempotent, and always go to the same node.
            Self::CutLink { .. } | Self::HealLink { .. } | Self::RetryOrigin(_) => direct.operation(),
        }
    }
}
