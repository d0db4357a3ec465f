//! The classification of requests. Authorization, the node's pipeline and the client all read this one table.

use std::fmt;

use crate::api::Request;
use crate::api::admin::Command;
use crate::api::commit::Commit;
use crate::api::redis::Commands;
use crate::api::users::UserChange;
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
    /// The first version of the client protocol that has the request.
    pub since: u8,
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
    const PLACEMENTS: Self = Self::new(2, Verb::Read, Execution::Deferred).without_data();
    const SIZE_LIMIT: Self = Self::new(2, Verb::Read, Execution::Deferred).operation();

    const fn new(since: u8, verb: Verb, execution: Execution) -> Self {
        Self {
            since,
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

    fn of_commit(since: u8, commit: &Commit) -> Self {
        Self::new(since, Verb::Write, Execution::Routed)
            .write_if(!commit.edits.is_empty() || !commit.expiries.is_empty())
    }

    fn of_command(command: &Command) -> Self {
        let class = |since, execution| Self::new(since, Verb::Administer, execution);
        match command {
            Command::GetSizeLimit { .. } => Self::SIZE_LIMIT,
            Command::ListPlacements => Self::PLACEMENTS,
            Command::CreatePlacement(_) | Command::ErasePlacement { .. } => class(2, Execution::Deferred),
            // The rule is checked first.
            Command::DefineRule { .. } | Command::AssignRule { .. } => class(3, Execution::Deferred).write(),
            Command::UndefineRule { .. } | Command::UnassignRule { .. } => class(3, Execution::Direct).write(),
            Command::Require { .. }
            | Command::CreateRequiring { .. }
            | Command::AddIndex { .. }
            | Command::RemoveIndex { .. } => class(4, Execution::Direct).write(),
            // It can be repeated like a read.
            Command::Ensure { .. } | Command::TryWrite { .. } => class(6, Execution::Deferred),
            Command::SetHistory { .. } | Command::SetGuard { .. } => class(6, Execution::Direct),
            Command::ClaimInvitation { .. } | Command::Renew(_) => class(6, Execution::Direct),
            Command::SetStrict { .. }
            | Command::RecordSite(_)
            | Command::RecordRevokedMachine(_)
            | Command::Restrict(_)
            | Command::AdvertiseSite { .. }
            | Command::AbandonMachines(_) => class(7, Execution::Direct),
            // It is for a node that was removed.
            Command::Reclaim { .. } => class(7, Execution::Direct).without_data(),
            Command::ResetTimestamps { .. } => class(6, Execution::Direct).write(),
            Command::SetBlocked { .. } => class(5, Execution::Direct).write(),
            Command::FinishUpgrade
            | Command::Confirm { .. }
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
            | Command::Advertise { .. } => {
                class(2, Execution::Direct).write_if(!command.is_idempotent()).without_data()
            }
        }
    }

    /// The class of [`Request::Commands`].
    #[doc(hidden)]
    pub fn of_commands(commands: &Commands) -> Self {
        let class = if commands.writes() {
            Self::new(2, Verb::Write, Execution::Routed).write()
        } else if commands.uses_watch() {
            Self::new(2, Verb::Read, Execution::Routed).values()
        } else {
            Self::new(2, Verb::Read, Execution::Published).values()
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
            Self::Get { .. } | Self::Explain { .. } => class(1, Read, Published).values(),
            Self::StaleGet { .. } => class(2, Read, Published).values().stale(),
            Self::Lifetime { .. } => class(2, Read, Published).values(),
            Self::Scan(_) => class(1, Read, Published).values().bulk(),
            Self::StaleScan(_) => class(2, Read, Published).values().bulk().stale(),
            Self::GetFieldRules { .. } | Self::ListKeyspaces => class(1, Read, Published),
            Self::KeyspaceStats { .. } => class(2, Read, Published),
            Self::ScanBuckets(_) => class(1, Read, Published).bulk().operation(),

            Self::Write(_) | Self::Edit(_) | Self::Review(_) => class(1, Write, Routed).write(),
            Self::Commit(commit) => RequestClass::of_commit(2, commit),
            // Ids whose response is lost are only a gap.
            Self::NextIds(_) => class(2, Write, Routed),
            Self::Commands(commands) => RequestClass::of_commands(commands),

            Self::Status | Self::ConflictRates => class(1, Read, Deferred).without_data(),
            Self::ConflictValue(_) => class(1, Read, Deferred),
            Self::Conflicts(_) => class(1, Read, Deferred).bulk(),
            Self::Ranges { .. } => class(2, Read, Deferred),
            Self::Watch(_) => class(2, Read, Deferred).bulk(),
            Self::Condition | Self::Alarms | Self::Events { .. } => class(1, Read, Deferred).operation(),
            Self::Digest => class(1, Read, Deferred).bulk().operation(),
            Self::Certificates | Self::Coordination | Self::Disk => class(2, Read, Deferred).operation(),

            // It reads much of the log.
            Self::ChainHash { .. } => class(1, Administer, Deferred).operation(),
            // It takes a second of CPU time.
            Self::CheckMergeRule { .. } => class(1, Administer, Deferred),
            // The rules are first checked against the keyspace's values.
            Self::SetFieldRules { .. } => class(1, Administer, Deferred).write(),
            Self::Users => class(2, Administer, Deferred),
            Self::ChangeUser { change, .. } if matches!(**change, UserChange::Join(_) | UserChange::Leave(_)) => {
                class(6, Administer, Deferred).write()
            }
            Self::ChangeUser { .. } => class(2, Administer, Deferred).write(),

            Self::CreateKeyspace { .. } => class(1, Administer, Direct).write(),
            Self::ChangeMember { .. } => class(1, Administer, Direct).write().without_data(),
            Self::SetTopology(_) => class(1, Administer, Direct).write().operation(),
            // These are idempotent, and always go to the same node.
            Self::CutLink { .. } | Self::HealLink { .. } | Self::RetryOrigin { .. } => {
                class(1, Administer, Direct).operation()
            }
            Self::Administer { command, .. } => RequestClass::of_command(command),
        }
    }

    /// The first version of the client protocol that has this request.
    pub fn since(&self) -> u8 {
        self.class().since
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
    /// The request's class. Its `since` is 2 if protocol 2 can carry the request in another form.
    #[inline]
    pub fn class(&self) -> RequestClass {
        match self {
            Self::Frozen(request) => request.class(),
            Self::Placements => RequestClass::PLACEMENTS,
            Self::SizeLimit { .. } => RequestClass::SIZE_LIMIT,
            Self::Rules(_) => RequestClass::new(3, Verb::Administer, Execution::Deferred),
            Self::State(state) => RequestClass::new(state.since(), Verb::Read, Execution::Deferred).bulk(),
            Self::FindWrites(_) => RequestClass::new(3, Verb::Read, Execution::Deferred).bulk(),
            Self::Audit(_) => RequestClass::new(3, Verb::Administer, Execution::Deferred).bulk().operation(),
            Self::ReverseScan { is_stale, .. } => RequestClass {
                is_stale: *is_stale,
                ..RequestClass::new(4, Verb::Read, Execution::Published).values().bulk()
            },
            // Other users must not be able to fill the audit trail.
            Self::AuditedCommit(audited) => {
                RequestClass { verb: Verb::Administer, ..RequestClass::of_commit(4, &audited.commit) }
            }
            Self::Query(query) => RequestClass {
                is_stale: query.is_stale,
                ..RequestClass::new(query.since(), Verb::Read, Execution::Published).values().bulk()
            },
            // It is part of a status, which a node without data reports too.
            Self::Indexes { keyspace: None } => RequestClass::new(4, Verb::Read, Execution::Deferred).operation(),
            Self::Sites(super::sites::SiteRequest::Secret { .. }) => {
                RequestClass::new(6, Verb::Administer, Execution::Deferred)
            }
            Self::Sites(super::sites::SiteRequest::Changes(_) | super::sites::SiteRequest::Renewal(_)) => {
                RequestClass::new(7, Verb::Administer, Execution::Deferred)
            }
            Self::Sites(super::sites::SiteRequest::Gaps) => RequestClass::new(7, Verb::Read, Execution::Deferred),
            Self::Sites(
                super::sites::SiteRequest::Table
                | super::sites::SiteRequest::Hosts
                | super::sites::SiteRequest::KnownTable
                | super::sites::SiteRequest::Linked
                | super::sites::SiteRequest::Copies,
            ) => RequestClass::new(7, Verb::Read, Execution::Deferred).operation(),
            Self::Sites(_) => RequestClass::new(6, Verb::Read, Execution::Deferred).operation(),
            Self::Schema { .. } => RequestClass::new(6, Verb::Read, Execution::Deferred),
            Self::Sequence { .. } => RequestClass::new(5, Verb::Read, Execution::Deferred),
            Self::Required { .. } | Self::Indexes { .. } => RequestClass::new(4, Verb::Read, Execution::Deferred),
            Self::Survey(_) => RequestClass::new(4, Verb::Read, Execution::Deferred).bulk(),
            Self::Logins => RequestClass::new(5, Verb::Administer, Execution::Deferred).operation(),
            Self::ShortHistory => RequestClass::new(5, Verb::Read, Execution::Deferred).operation(),
            Self::LogStart | Self::AuditUndo(_) => RequestClass::new(4, Verb::Administer, Execution::Deferred),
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
