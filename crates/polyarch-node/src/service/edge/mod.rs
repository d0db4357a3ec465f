//! The conversion between the messages of the client protocol and the node's [`Request`] and [`Reply`].
//!
//! **Architecture Invariant:** only this module and the two transports name `RequestV3` and `ResponseV3`.

mod relay;
#[cfg(test)]
mod tests;

use polyarch_protocol::client::{
    ClientRequest, ClientResponse, Refusal, Request as Frozen, RequestClass, RequestV3, ResponseV3,
};
use polyarch_protocol::edit::EditRequest;
use polyarch_protocol::redis::Commands;

use super::Service;
use super::pipeline::Received;
use crate::access::admission::RequestPermit;
use crate::access::permissions::Permissions;
use crate::request::{Admin, Batch, Envelope, Read, Reply, Report, Request, Write, unsupported};
use crate::tasks::long_work::work_on;

/// A response in the form that a transport sends.
pub(super) type Outgoing = ClientResponse<ResponseV3>;

impl Service {
    /// Converts and authorizes a request that bypasses the pipeline.
    pub(super) fn authorized(&self, permissions: &Permissions, request: Frozen) -> Result<Request, Refusal> {
        let class = request.class();
        let request = of_frozen(request);
        self.authorize(permissions, &request, class)?;
        Ok(request)
    }
}

/// Converts a decoded request.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn incoming(decoded: ClientRequest<RequestV3>, permit: RequestPermit) -> Received {
    let class = decoded.request.class();
    let request = match decoded.request {
        RequestV3::Frozen(request) => of_frozen(request),
        RequestV3::ReverseScan { scan, .. } => Request::Read(Read::ReverseScan(scan)),
        RequestV3::Query(query) => Request::Read(Read::Query(query)),
        RequestV3::State(state) => Request::Read(Read::State(state)),
        RequestV3::Placements => Report::Placements.into(),
        RequestV3::Logins => Report::Logins.into(),
        RequestV3::Audit(query) => Report::Audit(query).into(),
        RequestV3::LogStart => Report::LogStart.into(),
        RequestV3::ShortHistory => Report::ShortHistory.into(),
        RequestV3::FindWrites(query) => Report::FindWrites(query).into(),
        RequestV3::SizeLimit { keyspace } => Report::SizeLimit { keyspace }.into(),
        RequestV3::Sequence { keyspace } => Report::Sequence { keyspace }.into(),
        RequestV3::Schema { keyspace } => Report::Schema { keyspace }.into(),
        RequestV3::Sites(request) => Report::Sites(Box::new(request)).into(),
        RequestV3::Required { keyspace } => Report::Required { keyspace }.into(),
        RequestV3::Indexes { keyspace } => Report::Indexes { keyspace }.into(),
        RequestV3::Survey(survey) => Report::Survey(survey).into(),
        RequestV3::Rules(query) => Report::Rules(Box::new(query)).into(),
        RequestV3::AuditedCommit(audited) => Batch::of_commit(Box::new(audited.commit), Some(audited.note)).into(),
        RequestV3::AuditUndo(description) => Request::Admin(Admin::AuditUndo(description)),
        _ => return Received::Rejected(decoded.id, unsupported()),
    };
    let envelope = Envelope { id: decoded.id, wait_ms: decoded.wait_ms, token: decoded.token, class, request };
    Received::Request(envelope, permit)
}

/// Converts Redis commands from this process that belong to no session.
#[inline]
pub(super) fn incoming_commands(commands: Commands, permit: RequestPermit) -> Received {
    let class = work_on(size_of_val(commands.invocations()), || RequestClass::of_commands(&commands));
    Received::Request(Envelope { id: 0, wait_ms: 0, token: None, class, request: Request::Redis(commands) }, permit)
}

/// Converts the result of a request that the service has evaluated.
pub(super) fn outgoing(id: u64, result: Result<Reply, Refusal>) -> Outgoing {
    ClientResponse { id, result: result.map(response) }
}

/// Converts a result of the driver, without moving it through a [`Reply`].
#[inline]
pub(super) fn outgoing_plain(response: ClientResponse) -> Outgoing {
    response.map(ResponseV3::Frozen)
}

/// Converts a reply.
pub(super) fn response(reply: Reply) -> ResponseV3 {
    match reply {
        Reply::Record(read, token) => ResponseV3::of_record(read, token),
        Reply::Page(page, token) => ResponseV3::of_page(page, token),
        Reply::Plain(response) => ResponseV3::Frozen(response),
        Reply::Query(page) => ResponseV3::Query(page),
        Reply::State(page) => ResponseV3::State(page),
        Reply::Placements(views) => ResponseV3::Placements(views),
        Reply::Logins(report) => ResponseV3::Logins(report),
        Reply::Audit(page) => ResponseV3::Audit(page),
        Reply::LogStart(heads) => ResponseV3::LogStart(heads),
        Reply::ShortHistory(history) => ResponseV3::ShortHistory(history),
        Reply::FoundWrites(page) => ResponseV3::FoundWrites(page),
        Reply::SizeLimit(bytes) => ResponseV3::SizeLimit(bytes),
        Reply::Sequence(sequence) => ResponseV3::Sequence(sequence),
        Reply::Schema(schema) => ResponseV3::Schema(schema),
        Reply::Sites(response) => ResponseV3::Sites(response),
        Reply::Relayed(frame) => relay::decode(&frame).expect("`relay` has decoded it"),
        Reply::Required(members) => ResponseV3::Required(members),
        Reply::Indexes(report) => ResponseV3::Indexes(report),
        Reply::Survey(page) => ResponseV3::Survey(page),
        Reply::Rules(report) => ResponseV3::Rules(report),
    }
}

/// A call would move the request twice more.
#[inline(always)]
fn of_frozen(request: Frozen) -> Request {
    match request {
        Frozen::Get { keyspace, key } | Frozen::StaleGet { keyspace, key } => {
            Request::Read(Read::Get { keyspace, key })
        }
        Frozen::Explain { keyspace, key } => Request::Read(Read::Explain { keyspace, key }),
        Frozen::Lifetime { keyspace, key } => Request::Read(Read::Lifetime { keyspace, key }),
        Frozen::Scan(scan) | Frozen::StaleScan(scan) => Request::Read(Read::Scan(scan)),
        Frozen::ScanBuckets(scan) => Request::Read(Read::Buckets(scan)),
        Frozen::KeyspaceStats { keyspace, after } => Request::Read(Read::KeyspaceStats { keyspace, after }),
        Frozen::GetFieldRules { keyspace } => Request::Read(Read::FieldRules { keyspace }),
        Frozen::ListKeyspaces => Request::Read(Read::Keyspaces),
        Frozen::Watch(watch) => Request::Read(Read::Watch(watch)),

        Frozen::Status => Report::Status.into(),
        Frozen::Condition => Report::Condition.into(),
        Frozen::Alarms => Report::Alarms.into(),
        Frozen::Events { limit } => Report::Events { limit }.into(),
        Frozen::Coordination => Report::Coordination.into(),
        Frozen::Certificates => Report::Certificates.into(),
        Frozen::Disk => Report::Disk.into(),
        Frozen::Digest => Report::Digest.into(),
        Frozen::Users => Report::Users.into(),
        Frozen::ChainHash { dot } => Report::ChainHash(dot).into(),
        Frozen::Conflicts(query) => Report::Conflicts(Box::new(query)).into(),
        Frozen::ConflictValue(query) => Report::ConflictValue(Box::new(query)).into(),
        Frozen::ConflictRates => Report::ConflictRates.into(),
        Frozen::Ranges { keyspace } => Report::Ranges { keyspace }.into(),
        Frozen::CheckMergeRule { rule, keyspace } => Report::CheckMergeRule { rule, keyspace }.into(),

        Frozen::Write(write) => Batch::of_edits(EditRequest::from(write).edits).into(),
        Frozen::Edit(edit) => Batch::of_edits(edit.edits).into(),
        Frozen::Commit(commit) => Batch::of_commit(commit, None).into(),
        Frozen::Review(review) => Request::Write(Write::Review(Box::new(review))),
        Frozen::NextIds(ids) => Request::Write(Write::NextIds(ids)),
        Frozen::Commands(commands) => Request::Redis(commands),

        Frozen::Administer { command, timeout_ms } => {
            Request::Admin(Admin::Command { command: Box::new(command), timeout_ms })
        }
        Frozen::CreateKeyspace { name, kind } => Request::Admin(Admin::CreateKeyspace { name, kind }),
        Frozen::SetFieldRules { keyspace, rules } => Request::Admin(Admin::SetFieldRules { keyspace, rules }),
        Frozen::ChangeUser { name, change } => Request::Admin(Admin::ChangeUser { name, change }),
        Frozen::ChangeMember { server_id, change } => Request::Admin(Admin::ChangeMember { server_id, change }),
        Frozen::SetTopology(topology) => Request::Admin(Admin::SetTopology(topology)),
        Frozen::CutLink { server_id } => Request::Admin(Admin::CutLink { server_id }),
        Frozen::HealLink { server_id } => Request::Admin(Admin::HealLink { server_id }),
        Frozen::RetryOrigin { origin } => Request::Admin(Admin::RetryOrigin(origin)),
    }
}

/// Converts a request as if a client had sent it.
#[cfg(test)]
pub(super) fn envelope_of(request: impl Into<RequestV3>) -> Envelope {
    match incoming(ClientRequest { id: 0, wait_ms: 0, token: None, request: request.into() }, None) {
        Received::Request(envelope, _) => envelope,
        Received::Rejected(_, refusal) => panic!("{refusal}"),
    }
}
