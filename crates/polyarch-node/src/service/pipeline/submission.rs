//! Conversion of the requests that go to the driver immediately into inputs of the replica.

use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Dot, SessionToken};
use polyarch_model::api::controls::Login;
use polyarch_model::api::{Admin, Refusal, Request, Response, Write};
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;
use polyarch_protocol::{Input, RequestTag, Submission, Work};

use super::transport::Envelope;

/// The longest that a write may wait for an unreachable owner, in milliseconds.
const WAIT_MS_MAX: u32 = 60_000;

/// A connection's login with the home of its last write. A client sends the same home with every request.
#[derive(Default)]
pub(super) struct HomedLogin(Option<(Arc<Login>, Arc<Login>)>);

impl HomedLogin {
    pub(super) fn of<'a>(&'a mut self, login: &'a Arc<Login>, home: Option<u32>) -> &'a Arc<Login> {
        let Some(home) = home else { return login };
        self.0.take_if(|(plain, homed)| !Arc::ptr_eq(plain, login) || homed.home != Some(home));
        &self.0.get_or_insert_with(|| (login.clone(), Arc::new(Login::clone(login).with_home(home)))).1
    }
}

/// The input for a request that is not deferred. A write that is never forwarded needs no session.
pub(super) fn input(tag: RequestTag, envelope: Envelope, login: &Arc<Login>, routes_writes: bool) -> Input {
    let Envelope { request, token, wait_ms, .. } = envelope;
    let submit = |work| {
        let seen =
            token.as_ref().map_or(Some(AppliedSet::new()), |token| Some(SessionToken::from_bytes(token).ok()?.seen));
        let submission = Submission { work, login: Some(login.clone()), seen, wait_ms: wait_ms.min(WAIT_MS_MAX) };
        Input::Submit(tag, Box::new(submission))
    };
    match request {
        Request::Write(Write::Batch(batch)) if !routes_writes && batch.commit().is_none() => {
            Input::Edit(tag, batch.into_edits(), Some(login.clone()))
        }
        Request::Write(Write::Batch(batch)) => submit(Work::Commit(batch.into_commit())),
        Request::Write(Write::Review(review)) => submit(Work::Review(*review)),
        Request::Write(Write::NextIds(ids)) => submit(Work::Ids(*ids)),
        // Without a token, an owner first applies all that the client can have read at this node.
        Request::Redis(commands) if token.is_none() => Input::Submit(tag, Box::new(Work::Commands(commands).into())),
        Request::Redis(commands) => submit(Work::Commands(commands)),
        Request::Admin(admin) => admin_input(tag, admin),
        Request::Read(_) => unreachable!("reads are deferred"),
    }
}

fn admin_input(tag: RequestTag, admin: Admin) -> Input {
    match admin {
        Admin::Command { command, timeout_ms } => Input::Administer(tag, *command, timeout_ms),
        Admin::CreateKeyspace { name, kind } => Input::CreateKeyspace(tag, name, kind),
        Admin::RetryOrigin(origin) => Input::RetryOrigin(tag, origin),
        Admin::CutLink { server_id } => Input::CutLink(tag, server_id),
        Admin::HealLink { server_id } => Input::HealLink(tag, server_id),
        Admin::SetTopology(topology) => Input::SetTopology(tag, topology),
        Admin::ChangeMember { server_id, change } => Input::ChangeMember(tag, server_id, change),
        Admin::SetFieldRules { .. } | Admin::ChangeUser { .. } | Admin::AuditUndo(_) => {
            unreachable!("the request is deferred")
        }
    }
}

/// The write sets that the result of a write names. If it was forwarded, this node may not have them yet.
pub(super) fn named_write_sets(result: &Result<Response, Refusal>) -> &[Dot] {
    let is_certified = |dot: Dot| dot.origin.server_id == CERTIFIED_SERVER_ID;
    match result {
        Ok(Response::Written(written)) => written.dot.as_slice(),
        // The leader runs the later reads of a certified database, so they need not wait.
        Ok(Response::Replies(replies)) if replies.written.dot.is_some_and(is_certified) => &[],
        Ok(Response::Replies(replies)) => replies.written.dot.as_slice(),
        Err(Refusal::Unreplicated { gtid, .. }) => gtid.as_slice(),
        Err(Refusal::Changed { dots, .. } | Refusal::Outdated { dots, .. }) => dots,
        _ => &[],
    }
}
