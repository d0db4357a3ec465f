//! The authorization of every request, by `[roles]` and by the role and grants of a user.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use polyarch_model::api::admin::Command;
use polyarch_model::api::controls::{HistoryEntry, Login};
use polyarch_model::api::redis::Commands;
use polyarch_model::api::sites::SiteRequest;
use polyarch_model::api::users::{Access, Account, Grant, Role};
use polyarch_model::api::watch::WatchRequest;
use polyarch_model::api::{Admin, Batch, Read, Refusal, Report, Request, RequestClass, Write};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_redis::{CHANNELS, Invocation, KeySpec};

use super::admission::Client;
use super::roles::Verb;
use crate::security::jwt::{Bearer, JWT_NAME_PREFIX};

/// What a [`Principal`](crate::Principal) may do at one moment. Cheap to clone.
///
/// A keyspace is given by its name, which need not exist, or by its id as text.
#[derive(Clone)]
pub struct Permissions {
    pub(crate) client: Arc<Client>,
    bearer: Option<Arc<Bearer>>,
    is_valid: bool,
    /// The role from the configuration file.
    pub(crate) listed: Option<Verb>,
    account: Option<Arc<Account>>,
    catalog: Arc<Catalog>,
    /// Only a connection that writes needs it.
    login: OnceLock<Arc<Login>>,
}

impl Permissions {
    pub(crate) fn new(
        client: &Arc<Client>,
        bearer: Option<Arc<Bearer>>,
        is_valid: bool,
        catalog: Arc<Catalog>,
    ) -> Self {
        let account = match &bearer {
            Some(bearer) => Some(bearer.account.clone()),
            None => catalog.users().get(&client.name).filter(|_| is_valid).map(|user| Arc::new(user.account.clone())),
        };
        Self {
            client: client.clone(),
            bearer,
            is_valid,
            listed: client.role().filter(|_| is_valid),
            account,
            catalog,
            login: OnceLock::new(),
        }
    }

    /// The name under which the client's scripts are cached. The holders of JWTs share one, because their number has no
    /// limit, and they run only the HTTP API's own script.
    pub(crate) fn script_owner(&self) -> &str {
        if self.bearer.is_some() { JWT_NAME_PREFIX } else { &self.client.name }
    }

    /// How often a user with the client's name has been removed. It distinguishes a user from earlier ones of that name.
    pub fn generation(&self) -> u32 {
        self.catalog.users().generation(&self.client.name)
    }

    /// The cluster-wide role.
    pub fn role(&self) -> Option<Role> {
        match self.listed {
            Some(Verb::Administer) => Some(Role::Admin),
            _ => self.account.as_ref()?.role,
        }
    }

    /// The groups, which exempt the client from guards.
    pub fn groups(&self) -> &[String] {
        match &self.bearer {
            Some(bearer) => &bearer.groups,
            None if self.is_valid => self.catalog.users().groups(&self.client.name),
            None => &[],
        }
    }

    /// The client as the author of a write.
    pub(crate) fn login(&self) -> &Arc<Login> {
        let new = || Login::new(self.client.name.clone(), self.groups().to_vec(), self.role() == Some(Role::Admin));
        self.login.get_or_init(|| Arc::new(new()))
    }

    /// The note for the audit trail, if an administrator deletes entries of a history, or changes their deadlines. It has
    /// no key, because that may be what an erasure removes.
    pub(crate) fn note_of_deleted_entries(&self, batch: &Batch) -> Option<String> {
        if self.catalog.controls().is_empty() || !self.login().is_admin {
            return None;
        }
        let mut deletes =
            batch.edits().iter().filter(|edit| edit.only_deletes() && self.history_of(&edit.keyspace).is_some());
        let Some(first) = deletes.next() else {
            let mut expiries = batch.commit()?.expiries.iter().filter(|one| self.history_of(&one.keyspace).is_some());
            let first = expiries.next()?;
            return Some(format!("new deadlines of history entries in {}: {}", first.keyspace, 1 + expiries.count()));
        };
        Some(format!("delete of history entries in {}: {}", first.keyspace, 1 + deletes.count()))
    }

    /// The grants. Access that comes from a role appears as a grant on `*`.
    pub fn grants(&self) -> Vec<Grant> {
        let of_role = [Access::Write, Access::Read].into_iter().find(|access| self.has((*access).into()));
        of_role.map(|access| Grant::new(access, "*", "")).into_iter().chain(self.own_grants().cloned()).collect()
    }

    /// Whether the client may read events, alarms, digests and other reports that cover all keyspaces.
    pub fn may_inspect(&self) -> bool {
        self.listed.is_some() || self.role().is_some()
    }

    /// Whether the client has `access` to a key, and therefore to all keys that start with it.
    pub fn allows(&self, keyspace: &str, key: &[u8], access: Access) -> bool {
        self.has(access.into()) || self.any_granted(keyspace, access, |prefix| key.starts_with(prefix))
    }

    /// The key prefixes to which the client has `access`, in order and without overlaps. The empty prefix means all keys.
    pub fn prefixes(&self, keyspace: &str, access: Access) -> Vec<Bytes> {
        if self.has(access.into()) {
            return vec![Bytes::new()];
        }
        let mut prefixes = Vec::new();
        self.any_granted(keyspace, access, |prefix| {
            prefixes.push(prefix.clone());
            false
        });
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }

    /// Authorizes a request. The responses of listings, scans and watches are also filtered.
    pub(crate) fn check(&self, request: &Request, class: RequestClass) -> Result<(), Refusal> {
        match request {
            Request::Redis(commands) => self.check_commands(commands, class),
            _ if self.is_own_invitation(request) => Ok(()),
            _ if self.is_decided_by_role(class) => self.require_role(class.verb),
            Request::Read(read) => self.check_read(read, class),
            Request::Write(write) => self.check_write(write),
            Request::Admin(_) => self.check_class(class),
        }
    }

    pub(crate) fn check_commands(&self, commands: &Commands, class: RequestClass) -> Result<(), Refusal> {
        if self.is_decided_by_role(class) {
            return self.require_role(class.verb);
        }
        let mut invocations = commands.invocations().iter();
        invocations.try_for_each(|(database, invocation)| self.check_command(database.keyspace(), invocation))
    }

    /// The certificate of an invitation allows only its claim, and then the request for its secret.
    fn is_own_invitation(&self, request: &Request) -> bool {
        match request {
            Request::Admin(Admin::Command { command, .. }) => {
                matches!(&**command, Command::ClaimInvitation { invitation, .. } if *invitation == self.client.name)
            }
            Request::Read(Read::Report(Report::Sites(request))) => {
                matches!(&**request, SiteRequest::Secret { invitation, claim: Some(_), .. } if *invitation == self.client.name)
            }
            _ => false,
        }
    }

    /// Whether the client needs no grants, or cannot have any.
    fn is_decided_by_role(&self, class: RequestClass) -> bool {
        self.has(class.verb) || self.account.is_none()
    }

    /// Authorizes a request that needs a role.
    pub(crate) fn check_by_class(&self, class: RequestClass) -> Result<(), Refusal> {
        if self.is_decided_by_role(class) { self.require_role(class.verb) } else { self.check_class(class) }
    }

    /// Authorizes a request that no grant allows.
    fn check_class(&self, class: RequestClass) -> Result<(), Refusal> {
        if class.is_operation { self.require_operator() } else { self.require_role(class.verb) }
    }

    fn check_read(&self, read: &Read, class: RequestClass) -> Result<(), Refusal> {
        match read {
            Read::Get { keyspace, key, .. } | Read::Explain { keyspace, key } | Read::Lifetime { keyspace, key } => {
                self.require(keyspace, key, Access::Read)
            }
            Read::Scan(scan) => self.require_some(&scan.keyspace, Access::Read),
            Read::Buckets(_) => self.check_class(class),
            Read::KeyspaceStats { keyspace, .. } => self.require(keyspace, b"", Access::Read),
            Read::FieldRules { keyspace } => self.require_some(keyspace, Access::Read),
            Read::Keyspaces => Ok(()),
            // The query reads only the granted keys.
            Read::Query(query) => self.require_some(&query.keyspace, Access::Read),
            Read::Watch(watch) => self.check_watch(watch),
            // The service checks the grants for each page, because the keyspace may have been renamed.
            Read::State(_) => Ok(()),
            Read::Report(report) => self.check_report(report, class),
        }
    }

    fn check_report(&self, report: &Report, class: RequestClass) -> Result<(), Refusal> {
        match report {
            Report::Status | Report::Placements | Report::ConflictRates => Ok(()),
            Report::Sites(request) if **request == SiteRequest::Gaps => Ok(()),
            // The result is filtered by the grants.
            Report::FindWrites(query) => {
                query.keyspace.as_ref().map_or(Ok(()), |keyspace| self.require_some(keyspace, Access::Read))
            }
            Report::Conflicts(query) => match (&query.keyspace, &query.key) {
                (Some(keyspace), Some(key)) => self.require(keyspace, key, Access::Read),
                (Some(keyspace), None) => self.require_some(keyspace, Access::Read),
                (None, _) => Ok(()),
            },
            Report::ConflictValue(query) => self.require(&query.keyspace, &query.key, Access::Read),
            // A program ensures the history of its keyspace without reading the entries.
            Report::Schema { keyspace }
                if self.history_of(keyspace).is_some_and(|of| self.allows_some(of, Access::Read)) =>
            {
                Ok(())
            }
            Report::Ranges { keyspace }
            | Report::Sequence { keyspace }
            | Report::Required { keyspace }
            | Report::Schema { keyspace } => self.require_some(keyspace, Access::Read),
            Report::Indexes { keyspace: Some(keyspace) } if self.allows_some(keyspace, Access::Read) => Ok(()),
            Report::Indexes { .. } => self.require_operator(),
            Report::Survey(survey) => self.require(&survey.keyspace, &survey.prefix, Access::Read),
            _ => self.check_class(class),
        }
    }

    fn check_write(&self, write: &Write) -> Result<(), Refusal> {
        match write {
            Write::Batch(batch) if batch.audit_note.is_some() => self.require_role(Verb::Administer),
            Write::Batch(batch) => self.check_batch(batch),
            Write::Review(review) => self.require(&review.keyspace, &review.key, Access::Write),
            Write::NextIds(ids) if ids.is_snowflake => self.require_some(&ids.keyspace, Access::Write),
            // All writers of a keyspace share its sequence, which can be exhausted.
            Write::NextIds(ids) => self.demand(self.allows(&ids.keyspace, b"", Access::Write), || {
                let keyspace = quoted(ids.keyspace.as_bytes());
                format!("take sequence ids, which needs write access to all keys of keyspace {keyspace}")
            }),
        }
    }

    pub(crate) fn check_batch(&self, batch: &Batch) -> Result<(), Refusal> {
        // Even without edits, a commit can write a receipt.
        if batch.commit().is_some() {
            self.demand(self.own_grants().any(|grant| grant.access == Access::Write), || Verb::Write.to_string())?;
        }
        batch.edits().iter().try_for_each(|edit| self.require(&edit.keyspace, &edit.key, Access::Write))?;
        let Some(commit) = batch.commit() else { return Ok(()) };
        commit.expiries.iter().try_for_each(|expiry| self.require(&expiry.keyspace, &expiry.key, Access::Write))?;
        commit.conditions.iter().try_for_each(|read| self.require(&read.keyspace, &read.key, Access::Read))
    }

    pub(crate) fn require_operator(&self) -> Result<(), Refusal> {
        self.demand(self.role().is_some(), || {
            "inspect or operate the cluster, which needs the role `operate`".to_owned()
        })
    }

    fn check_command(&self, keyspace: &str, invocation: &Invocation) -> Result<(), Refusal> {
        if let Some(channel) = invocation.channel() {
            self.check_published_event(invocation)?;
            return self.require(CHANNELS, channel, Access::Write);
        }
        // It ends only the user's own scripts, in whichever database.
        if invocation.is_script_kill() {
            return Ok(());
        }
        let access_of = |writes| if writes { Access::Write } else { Access::Read };
        let access = access_of(invocation.writes());
        let require_key = |(key, is_written): (&Bytes, bool)| self.require(keyspace, key, access_of(is_written));
        match invocation.spec().keys {
            KeySpec::Database => self.require(keyspace, b"", access),
            KeySpec::Readable => self.require_some(keyspace, access),
            KeySpec::Arguments { .. } => invocation.key_accesses().try_for_each(require_key),
            // They can name no key.
            KeySpec::Counted { .. } | KeySpec::Streams => {
                self.require_some(keyspace, access)?;
                invocation.key_accesses().try_for_each(require_key)
            }
        }
    }

    /// A watch follows the keyspace of its cursor, whatever name the request gives.
    pub(crate) fn check_watch(&self, watch: &WatchRequest) -> Result<(), Refusal> {
        match watch.after.as_ref().map(|cursor| self.catalog.called(cursor.keyspace())) {
            Some(Some((_, followed))) => self.require_some(&followed.name, Access::Read),
            // The watcher reports that the keyspace was dropped, or that this node is behind.
            Some(None) if self.account.is_some() => Ok(()),
            _ => self.require_some(&watch.keyspace, Access::Read),
        }
    }

    /// Whether a role allows `verb` in all keyspaces.
    pub(crate) fn has(&self, verb: Verb) -> bool {
        self.listed >= Some(verb) || self.role() == Some(Role::Admin)
    }

    pub(crate) fn allows_some(&self, keyspace: &str, access: Access) -> bool {
        self.has(access.into()) || self.any_granted(keyspace, access, |_| true)
    }

    pub(crate) fn require_role(&self, verb: Verb) -> Result<(), Refusal> {
        self.demand(self.has(verb), || match verb {
            Verb::Administer => format!("{verb}, which needs the role `admin`"),
            Verb::Read | Verb::Write => verb.to_string(),
        })
    }

    pub(crate) fn require(&self, keyspace: &str, key: &[u8], access: Access) -> Result<(), Refusal> {
        self.demand(self.allows(keyspace, key, access), || {
            let keys = if key.is_empty() { "all keys".to_owned() } else { format!("key {}", quoted(key)) };
            format!("{} {keys} of keyspace {}", access.as_str(), self.described(keyspace))
        })
    }

    pub(crate) fn require_some(&self, keyspace: &str, access: Access) -> Result<(), Refusal> {
        let action = || format!("{} keyspace {}", access.as_str(), self.described(keyspace));
        self.demand(self.allows_some(keyspace, access), action)
    }

    fn demand(&self, is_allowed: bool, action: impl FnOnce() -> String) -> Result<(), Refusal> {
        if is_allowed {
            return Ok(());
        }
        if !self.is_valid {
            return Err(Refusal::Unauthenticated);
        }
        let verb = match self.bearer.as_ref().and_then(|bearer| bearer.ignored.as_ref()) {
            Some(ignored) => format!("{} ({ignored})", action()),
            None => action(),
        };
        Err(Refusal::Forbidden { name: self.client.name.clone(), verb, placement: None })
    }

    fn own_grants(&self) -> impl Iterator<Item = &Grant> {
        self.account.iter().flat_map(|account| &account.grants)
    }

    /// Visits the granted prefixes until `is_found`. The entries of a history also need a grant for their documents.
    ///
    /// An unknown id matches only `*`, because ids start with a digit and other patterns with a letter.
    fn any_granted(&self, keyspace: &str, access: Access, is_found: impl FnMut(&Bytes) -> bool) -> bool {
        let found = self.catalog.keyspace(keyspace);
        let mut prefixes = self.granted(found.map_or(keyspace, |(_, definition)| &definition.name), access);
        let source = match found {
            Some((id, _)) => self.catalog.history_of(id),
            None => self.catalog.dropped_history_of(keyspace),
        };
        let Some(source) = source else { return prefixes.any(is_found) };
        let documents = self.granted(source, Access::Read).filter(|one| HistoryEntry::is_prefix_of_documents(one));
        intersection(prefixes, documents).into_iter().any(is_found)
    }

    fn granted<'a>(&'a self, name: &'a str, access: Access) -> impl Iterator<Item = &'a Bytes> {
        self.own_grants().filter(move |grant| grant.applies(name, access)).map(|grant| &grant.prefix)
    }

    fn history_of(&self, keyspace: &str) -> Option<&str> {
        self.catalog.history_of(self.catalog.keyspace(keyspace)?.0)
    }

    fn described(&self, keyspace: &str) -> String {
        let name = quoted(keyspace.as_bytes());
        match self.history_of(keyspace).filter(|_| self.granted(keyspace, Access::Read).next().is_some()) {
            Some(source) => format!("{name}, whose entries are read-only and also need a grant in `{source}`"),
            None => name,
        }
    }
}

/// The prefixes of the keys that have a prefix of each list.
fn intersection<'a>(one: impl Iterator<Item = &'a Bytes>, other: impl Iterator<Item = &'a Bytes>) -> Vec<&'a Bytes> {
    let mut all: Vec<_> = one.map(|prefix| (prefix, 0)).chain(other.map(|prefix| (prefix, 1))).collect();
    all.sort();
    let mut covering: [Option<&Bytes>; 2] = [None; 2];
    let mut common = Vec::new();
    for (prefix, list) in all {
        covering = covering.map(|outer| outer.filter(|outer| prefix.starts_with(outer)));
        covering[list].get_or_insert(prefix);
        common.extend(covering[1 - list].map(|_| prefix));
    }
    common
}

/// The start of a client's bytes, for a message.
fn quoted(bytes: &[u8]) -> String {
    let start = &bytes[..bytes.len().min(128)];
    format!("`{}{}`", String::from_utf8_lossy(start).escape_debug(), if start == bytes { "" } else { "…" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intersection_has_the_longer_of_two_nested_prefixes() {
        let [one, other] =
            [["a", "ab", "c/1", "d", "e"], ["ac", "b", "c/", "d", "f"]].map(|list| list.map(Bytes::from));
        assert_eq!(intersection(one.iter(), other.iter()), [&other[0], &one[2], &one[3]]);
    }
}
