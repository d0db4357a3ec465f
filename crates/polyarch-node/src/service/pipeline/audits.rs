//! The audit of a connection's requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use polyarch_crdt::Dot;
use polyarch_model::api::history::AuditEntry;
use polyarch_model::api::redis::{DatabaseId, Mode};
use polyarch_model::api::{Refusal, RefusalOutcome, Request, Response};
use polyarch_redis::Value;

use crate::access::admission::Client;
use crate::security::audit::actions::Action;
use crate::security::audit::{AuditTrail, Category, Source};
use crate::service::principal::Principal;

/// The audited requests of one connection.
pub(super) struct Audits {
    trail: Arc<AuditTrail>,
    client: Arc<Client>,
    source: Source,
    /// The requests that are with the driver, by their tags.
    sent: BTreeMap<u64, Audited>,
}

/// A request that has started. Its drop records it, so a client that disconnects early leaves the outcome `unknown`.
pub(super) struct Audited {
    trail: Arc<AuditTrail>,
    category: Category,
    entry: AuditEntry,
    /// The indexes of the flushes among Redis commands.
    flushes: Vec<usize>,
    /// Whether it is a `FLUSHALL` outside a transaction.
    is_flush_all: bool,
    /// Whether further requests replace this one, and are recorded instead.
    is_replaced: bool,
}

impl Audits {
    pub(super) fn new(trail: Arc<AuditTrail>, principal: &Principal) -> Self {
        Self { trail, client: principal.client.clone(), source: principal.source, sent: BTreeMap::new() }
    }

    /// `None` for a request that is not audited.
    #[inline]
    pub(super) fn begin(&self, request: &Request) -> Option<Audited> {
        let mut audited = self.audited(Action::of(request)?);
        if let Request::Redis(commands) = request {
            let invocations = commands.invocations().iter().enumerate();
            audited.flushes = invocations.filter(|(_, (_, one))| one.is_flush()).map(|(index, _)| index).collect();
            audited.is_flush_all =
                matches!(commands.mode, Mode::Single) && audited.flushes.len() == DatabaseId::all().count();
        }
        Some(audited)
    }

    /// Records a request that does not start.
    pub(super) fn reject(&self, request: &Request, refusal: &Refusal) {
        if let Some(mut audited) = self.begin(request) {
            audited.fail(refusal);
        }
    }

    /// Notes a request that goes to the driver.
    #[inline]
    pub(super) fn send(&mut self, tag: u64, request: &Request) {
        if let Some(audited) = self.begin(request) {
            self.sent.insert(tag, audited);
        }
    }

    /// Records the driver's result of a request, and removes the reports of scripts from it.
    pub(super) fn complete(&mut self, tag: u64, result: &mut Result<Response, Refusal>) {
        if let Some(audited) = self.sent.remove(&tag) {
            audited.finish(result.as_ref());
        }
        let Ok(Response::Replies(replies)) = result else { return };
        for database in replies.values.iter_mut().filter_map(Value::take_flush) {
            self.audited(Action::script_flush(database)).succeed(replies.written.dot);
        }
    }

    fn audited(&self, action: Action) -> Audited {
        let entry = self.source.entry(Some(&self.client.name), action.name, action.detail);
        Audited {
            trail: self.trail.clone(),
            category: action.category,
            entry,
            flushes: Vec::new(),
            is_flush_all: false,
            is_replaced: false,
        }
    }
}

impl Audited {
    pub(super) fn finish(mut self, result: Result<&Response, &Refusal>) {
        match result {
            Ok(Response::Replies(replies)) => {
                let has_failed = |index: &usize| matches!(replies.values.get(*index), Some(Value::Error(_)));
                if replies.is_aborted || self.flushes.iter().all(has_failed) {
                    self.reject("aborted");
                } else {
                    self.succeed(replies.written.dot);
                }
            }
            Ok(Response::Written(written)) => self.succeed(written.dot),
            Ok(Response::Token(token)) => {
                self.entry.detail = format!("{} token {:?}", self.entry.detail, token.id);
                self.succeed(token.written.dot);
            }
            Ok(_) => self.succeed(None),
            Err(refusal) => self.fail(refusal),
        }
    }

    fn succeed(&mut self, gtid: Option<Dot>) {
        "ok".clone_into(&mut self.entry.outcome);
        self.entry.gtid = gtid.map(|gtid| gtid.to_string());
    }

    /// The text of an error is left out, because it can repeat a secret.
    fn fail(&mut self, refusal: &Refusal) {
        match refusal {
            Refusal::Unreplicated { gtid, .. } => self.succeed(*gtid),
            // The gateway then flushes one database after another.
            Refusal::MixedTransaction { .. } | Refusal::CertifiedDeleteTooLarge if self.is_flush_all => {
                self.is_replaced = true;
            }
            _ if refusal.outcome() == RefusalOutcome::NoEffect => self.reject(refusal.code()),
            _ => refusal.code().clone_into(&mut self.entry.outcome),
        }
    }

    fn reject(&mut self, code: &str) {
        code.clone_into(&mut self.entry.outcome);
        self.category = Category::Rejections;
        // The mistake may be a password in place of the name, or a token in place of its id.
        if self.entry.action.starts_with("user-") {
            self.entry.detail.clear();
        }
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        if !self.is_replaced {
            self.trail.record(self.category, std::mem::take(&mut self.entry));
        }
    }
}
