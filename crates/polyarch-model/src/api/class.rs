//! The classification of requests. Authorization, the node's pipeline and the client all read this one table.

use std::fmt;

use crate::api::Request;
use crate::api::admin::Command;
use crate::api::commit::Commit;
use crate::api::redis::Commands;
use crate::api::sites::SiteRequest;
use crate::api::v3::RequestV3;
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

    const fn stale(self) -> Self {
        Self { is_stale: true, ..self }
    }

    const fn bulk(self) -> Self {
        Self { is_bulk: true, ..self }
    }

    fn of_commit(commit: &Commit) -> Self {
        Self::new(Verb::Write, Execution::Routed).write_if(!commit.edits.is_empty() || !commit.expiries.is_empty())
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

    /// The class of [`Request::Commands`].
    #[doc(hidden)]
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
        use Execution::{Deferred, Direct, Published, Routed};
        use Verb::{Administer, Read, Write};
        let class = RequestClass::new;
        match self {
            Self::Get { .. } | Self::Explain { .. } | Self::Lifetime { .. } => class(Read, Published).values(),
            Self::StaleGet { .. } => class(Read, Published).values().stale(),
            Self::Scan(_) => class(Read, Published).values().bulk(),
            Self::StaleScan(_) => class(Read, Published).values().bulk().stale(),
            Self::GetFieldRules { .. } | Self::ListKeyspaces | Self::KeyspaceStats { .. } => class(Read, Published),
            Self::ScanBuckets(_) => class(Read, Published).bulk().operation(),

            Self::Write(_) | Self::Edit(_) | Self::Review(_) => class(Write, Routed).write(),
            Self::Commit(commit) => RequestClass::of_commit(commit),
            // Ids whose response is lost are only a gap.
            Self::NextIds(_) => class(Write, Routed),
            Self::Commands(commands) => RequestClass::of_commands(commands),

            Self::Status | Self::ConflictRates => class(Read, Deferred).without_data(),
            Self::ConflictValue(_) | Self::Ranges { .. } => class(Read, Deferred),
            Self::Conflicts(_) | Self::Watch(_) => class(Read, Deferred).bulk(),
            Self::Condition | Self::Alarms | Self::Events { .. } => class(Read, Deferred).operation(),
            Self::Digest => class(Read, Deferred).bulk().operation(),
            Self::Certificates | Self::Coordination | Self::Disk => class(Read, Deferred).operation(),

            // It reads much of the log.
            Self::ChainHash { .. } => class(Administer, Deferred).operation(),
            // It takes a second of CPU time.
            Self::CheckMergeRule { .. } => class(Administer, Deferred),
            // The rules are first checked against the keyspace's values.
            Self::SetFieldRules { .. } => class(Administer, Deferred).write(),
            Self::Users => class(Administer, Deferred),
            Self::ChangeUser { .. } => class(Administer, Deferred).write(),

            Self::CreateKeyspace { .. } => class(Administer, Direct).write(),
            Self::ChangeMember { .. } => class(Administer, Direct).write().without_data(),
            Self::SetTopology(_) => class(Administer, Direct).write().operation(),
            // These are idempotent, and always go to the same node.
            Self::CutLink { .. } | Self::HealLink { .. } | Self::RetryOrigin { .. } => {
                class(Administer, Direct).operation()
            }
            Self::Administer { command, .. } => RequestClass::of_command(command),
        }
    }

    /// The request in its general form: [`Request::Edit`] for a plain write, and [`Request::Get`] or
    /// [`Request::Scan`] for a stale read. Only the class of the original request records that the read is stale.
    #[must_use]
    pub fn normalized(self) -> Self {
        match self {
            Self::Write(write) => Self::Edit(write.into()),
            Self::StaleGet { keyspace, key } => Self::Get { keyspace, key },
            Self::StaleScan(scan) => Self::Scan(scan),
            request => request,
        }
    }
}

impl RequestV3 {
    /// The request's class.
    #[inline]
    pub fn class(&self) -> RequestClass {
        use Execution::{Deferred, Published};
        use Verb::{Administer, Read};
        let class = RequestClass::new;
        match self {
            Self::Frozen(request) => request.class(),
            Self::ReverseScan { is_stale, .. } => {
                RequestClass { is_stale: *is_stale, ..class(Read, Published).values().bulk() }
            }
            Self::Query(query) => RequestClass { is_stale: query.is_stale, ..class(Read, Published).values().bulk() },
            // Other users must not be able to fill the audit trail.
            Self::AuditedCommit(audited) => {
                RequestClass { verb: Administer, ..RequestClass::of_commit(&audited.commit) }
            }

            Self::Placements => class(Read, Deferred).without_data(),
            Self::State(_) | Self::FindWrites(_) | Self::Survey(_) => class(Read, Deferred).bulk(),
            // The list of all indexes is part of a status, which a node without data reports too.
            Self::Indexes { keyspace: None } | Self::SizeLimit { .. } | Self::ShortHistory => {
                class(Read, Deferred).operation()
            }
            Self::Schema { .. } | Self::Sequence { .. } | Self::Required { .. } | Self::Indexes { .. } => {
                class(Read, Deferred)
            }

            Self::Rules(_) | Self::LogStart | Self::AuditUndo(_) => class(Administer, Deferred),
            Self::Audit(_) => class(Administer, Deferred).bulk().operation(),
            Self::Logins => class(Administer, Deferred).operation(),

            Self::Sites(SiteRequest::Secret { .. } | SiteRequest::Changes(_) | SiteRequest::Renewal(_)) => {
                class(Administer, Deferred)
            }
            Self::Sites(SiteRequest::Gaps) => class(Read, Deferred),
            Self::Sites(_) => class(Read, Deferred).operation(),
        }
    }

    /// As [`Request::normalized`].
    #[must_use]
    pub fn normalized(self) -> Self {
        match self {
            Self::Frozen(request) => Self::Frozen(request.normalized()),
            request => request,
        }
    }
}
