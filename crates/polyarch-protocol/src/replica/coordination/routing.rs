//! The decision where a request runs: here, at the leader, at the owner of its keys, or at the home of its idempotency key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_redis::KeySpec;

use super::streams::Queued;
use crate::api::Refusal;
use crate::api::commit::{Commit, Idempotency};
use crate::api::conflict::{ReviewAction, ReviewRequest};
use crate::api::forward::Work;
use crate::api::ranges::RoutingCounts;
use crate::api::redis::{Commands, Mode};
use crate::cluster::catalog::MemberStatus;
use crate::cluster::level::Feature;
use crate::cluster::ownership::{Ownership, Tenure};
use crate::frontier::ContestedField;
use crate::model::keyspace::KeyspaceId;
use crate::model::range::{Owner, RoutingPolicy};
use crate::replica::{Now, Replica};
use crate::storage::Storage;

/// What happens to a request.
pub(super) enum Route {
    Here,
    /// It runs here although another member owns a key of this keyspace.
    Misrouted(KeyspaceId),
    Forward(Target),
    /// This node decides it as the leader.
    Certify,
    /// It is routed again later.
    Wait,
    Reject(Refusal),
}

/// The member that a request is forwarded to.
pub(super) struct Target {
    pub(super) server_id: u32,
    /// The write sets by which it is the owner.
    pub(super) after: AppliedSet,
    /// The keyspace of a key that it owns.
    pub(super) keyspace: Option<KeyspaceId>,
    /// Whether it is the leader instead of an owner.
    pub(super) is_leader: bool,
}

/// The owners of a request's keys.
#[derive(Default)]
struct Owners {
    /// Each with the keyspace of one of its keys.
    servers: BTreeMap<u32, KeyspaceId>,
    tenures: BTreeSet<Tenure>,
    /// The policies of the keyspaces in which another member owns a key.
    policies: Vec<RoutingPolicy>,
}

/// What a request needs from the member that runs it.
#[derive(Clone, Copy, Default)]
struct Needs {
    /// Only the owner may run it, whatever the policy.
    owner: bool,
    /// The member must be confirmed.
    confirmation: bool,
    idempotency: Option<Idempotency>,
}

impl<S: Storage> Replica<S> {
    pub(super) fn route(&mut self, queued: &Queued, now: Now) -> Route {
        self.find_route(queued, now).unwrap_or_else(Route::Reject)
    }

    fn find_route(&mut self, queued: &Queued, now: Now) -> Result<Route, Refusal> {
        if self.needs_leader(&queued.submission.work)? {
            return self.route_to_leader(queued, now);
        }
        let (owners, needs) = match &queued.submission.work {
            Work::Commit(commit) if commit.keys().next().is_none() => return Ok(Route::Here),
            Work::Commit(commit) if self.receipt(commit, &queued.submission.client)?.is_some() => {
                return Ok(Route::Here);
            }
            Work::Commit(commit) => self.commit_needs(commit)?,
            Work::Review(ReviewRequest { keyspace, key, action: ReviewAction::Resolve { .. } }) => {
                self.check_writable()?;
                (self.owners_of([(keyspace.as_str(), key)])?, Needs::default())
            }
            Work::Review(_) | Work::ReadBarrier { .. } | Work::Certified { .. } => return Ok(Route::Here),
            Work::Move { keyspace, range, to, .. } => {
                let (keyspace, range) = self.check_move(keyspace, range.clone(), *to)?;
                let own = self.config.server_id;
                if *to != own && !queued.tag.is_forwarded() && self.peers.route_to(own, *to).is_none() {
                    let problem =
                        format!("the new owner, member {to}, is unreachable, so nobody could write the range");
                    return Err(Refusal::InvalidRange(problem));
                }
                let mut owners = Owners::default();
                let tenures = self.catalog.ownership(keyspace).map(|held| held.tenures_in(&range)).unwrap_or_default();
                tenures.into_iter().for_each(|(tenure, owner)| owners.add(tenure, owner));
                (owners, Needs { owner: true, ..Needs::default() })
            }
            Work::Commands(request) if !request.writes() && !matches!(request.mode, Mode::Watch | Mode::WatchMore) => {
                return Ok(Route::Here);
            }
            Work::Commands(request) => self.commands_needs(request)?,
            Work::Ids(request) => {
                self.check_id_request(request)?;
                (Owners::default(), Needs { confirmation: !request.is_snowflake, ..Needs::default() })
            }
        };
        self.choose(queued, &owners, needs, now)
    }

    fn commit_needs(&self, commit: &Commit) -> Result<(Owners, Needs), Refusal> {
        self.check_writable()?;
        let owners = self.owners_of(commit.keys())?;
        for condition in commit.conditions.iter().filter(|_| !commit.is_local) {
            let ownership = self.catalog.ownership(self.keyspace_id(&condition.keyspace)?);
            if ownership.is_none_or(|held| held.owner(&condition.key) == Owner::Anyone) {
                let (keyspace, key) = (condition.keyspace.clone(), condition.key.clone());
                return Err(Refusal::ConditionNotLocal { keyspace, key });
            }
        }
        let is_conditional = !commit.conditions.is_empty() && !owners.servers.is_empty();
        let is_retry = commit.idempotency.is_some_and(|key| key.is_retry) && !seeded_bug("retry-unconfirmed");
        let confirmation = is_retry || (is_conditional && !seeded_bug("condition-unconfirmed"));
        Ok((owners, Needs { owner: is_conditional, confirmation, idempotency: commit.idempotency }))
    }

    fn commands_needs(&self, request: &Commands) -> Result<(Owners, Needs), Refusal> {
        if request.writes() {
            self.check_writable()?;
        }
        let (own, mut owners) = (self.config.server_id, Owners::default());
        for (database, invocation) in request.invocations() {
            let Some(ownership) = database.resolve(&self.catalog)?.and_then(|id| self.catalog.ownership(id)) else {
                continue;
            };
            invocation.keys().try_for_each(|key| owners.add_key(own, ownership, database.keyspace(), key))?;
            if invocation.spec().keys == KeySpec::Database {
                ownership.tenures().for_each(|(tenure, owner)| owners.add_written(own, ownership, tenure, owner));
            }
        }
        if let Some(owner) = owners.servers.keys().find(|owner| **owner != own).filter(|_| request.uses_watch()) {
            return Err(Refusal::Watch(format!("member {owner} owns one of the keys. Connect to that member")));
        }
        if request.typed().is_none() && owners.servers.keys().any(|owner| *owner != own) {
            self.check_feature(Feature::RedisInvocations)?;
        }
        let is_conditional = !owners.servers.is_empty() && (request.uses_watch() || request.is_conditional());
        Ok((owners, Needs { owner: is_conditional, confirmation: is_conditional, idempotency: None }))
    }

    fn owners_of<'a>(&self, keys: impl IntoIterator<Item = (&'a str, &'a Bytes)>) -> Result<Owners, Refusal> {
        let mut owners = Owners::default();
        for (name, key) in keys {
            self.check_key(key)?;
            let Some(ownership) = self.catalog.ownership(self.keyspace_id(name)?) else { continue };
            owners.add_key(self.config.server_id, ownership, name, key)?;
        }
        Ok(owners)
    }

    fn choose(&mut self, queued: &Queued, owners: &Owners, needs: Needs, now: Now) -> Result<Route, Refusal> {
        let is_forwarded = queued.tag.is_forwarded();
        let prefers =
            !owners.policies.is_empty() && owners.policies.iter().all(|policy| *policy == RoutingPolicy::Prefer);
        let mut others = owners.servers.iter().filter(|(server_id, _)| **server_id != self.config.server_id);
        // What happens if no single owner can run the request.
        let fallback = match (others.next(), needs.idempotency) {
            (Some((_, keyspace)), None) if prefers && !needs.owner => Some(Ok(Route::Misrouted(*keyspace))),
            (Some(_), Some(Idempotency { is_retry: false, .. })) if prefers && !needs.owner => {
                Some(Err(Refusal::IdempotencyUnavailable("no single owner of its keys is reachable".to_owned())))
            }
            _ => None,
        };
        let (server_id, keyspace) = match (owners.servers.first_key_value(), needs.idempotency) {
            _ if owners.servers.len() > 1 && !is_forwarded => {
                let owners = owners.servers.keys().copied().collect();
                return fallback.unwrap_or(Err(Refusal::SeveralOwners { owners }));
            }
            _ if owners.servers.len() > 1 => return Err(self.not_owner(self.config.server_id)),
            (Some((server_id, keyspace)), _) => (*server_id, Some(*keyspace)),
            (None, Some(idempotency)) => (self.home_of(idempotency), None),
            (None, None) => (self.config.server_id, None),
        };
        if server_id == self.config.server_id || seeded_bug("writes-not-forwarded") {
            return self.run_here(queued, owners, needs, now);
        }
        if is_forwarded || owners.policies.contains(&RoutingPolicy::Refuse) {
            return Err(self.not_owner(server_id));
        }
        let has_left = self.catalog.member(server_id).is_some_and(|member| !member.status.takes_writes());
        if self.peers.route_to(self.config.server_id, server_id).is_some() && !(has_left && fallback.is_some()) {
            let after = owners.tenures.iter().flat_map(Tenure::dots).collect();
            return Ok(Route::Forward(Target { server_id, after, keyspace, is_leader: false }));
        }
        match now.mono_ms < queued.reach_until_ms {
            true => fallback.unwrap_or(Ok(Route::Wait)),
            false => fallback.unwrap_or(Err(Refusal::OwnerUnreachable { owner: server_id })),
        }
    }

    fn run_here(&mut self, queued: &Queued, owners: &Owners, needs: Needs, now: Now) -> Result<Route, Refusal> {
        // An earlier owner that has not learned of the boundary would run a retry of this attempt again. So would an
        // owner that has not learned of this member, while this member has not learned of the boundary.
        let is_joining = !self.own_record_is(MemberStatus::Active);
        let is_first_attempt = needs.idempotency.is_some_and(|key| !key.is_retry)
            && (is_joining || !owners.tenures.is_empty())
            && !seeded_bug("first-attempt-unconfirmed");
        if !(needs.confirmation || is_first_attempt) || self.coordination.confirmation.covers(&owners.tenures) {
            return Ok(Route::Here);
        }
        self.start_confirmation(now);
        let has_time = now.mono_ms < queued.deadline_ms;
        if needs.confirmation {
            return if has_time { Ok(Route::Wait) } else { Err(self.reject_unconfirmed()) };
        }
        // The client can send the write without its key, so it waits only briefly, and on an active member never for
        // keys without an owner.
        if has_time && (is_joining || !owners.servers.is_empty()) && self.coordination.confirmation.is_prompt(now) {
            return Ok(Route::Wait);
        }
        let state =
            if is_joining { "still joining" } else { "not confirmed since it started or since the ranges changed" };
        Err(Refusal::IdempotencyUnavailable(format!("member {} is {state}", self.config.server_id)))
    }

    /// The member that decides an idempotency key for keys without an owner.
    fn home_of(&self, idempotency: Idempotency) -> u32 {
        match idempotency.home {
            _ if seeded_bug("retry-runs-anywhere") => self.config.server_id,
            Some(home) => home,
            None => self.writing_members().first().copied().unwrap_or(self.config.server_id),
        }
    }

    pub(super) fn not_owner(&self, owner: u32) -> Refusal {
        let addresses = self.catalog.member(owner).map(|member| member.addresses.clone()).unwrap_or_default();
        Refusal::NotOwner { owner, addresses }
    }

    pub(super) fn routing_counts(&mut self, keyspace: KeyspaceId) -> &mut RoutingCounts {
        self.coordination.routing_counts.entry(keyspace).or_default()
    }

    pub(in crate::replica) fn routing_counts_of(&self, keyspace: KeyspaceId) -> RoutingCounts {
        self.coordination.routing_counts.get(&keyspace).copied().unwrap_or_default()
    }

    /// Counts the conflicts on owned keys. An owner's writes never conflict with each other.
    pub(in crate::replica) fn count_misrouted_conflicts(&mut self, writer: u32, contested: &[ContestedField]) {
        for ContestedField { key, others, .. } in contested.iter().filter(|field| !field.others.is_empty()) {
            let mut writers = others.iter().map(|(_, dot)| dot.origin.server_id).chain([writer]);
            if let Some(Owner::Server(owner)) =
                self.catalog.ownership(key.keyspace()).map(|held| held.owner(&key.logical_key()))
                && writers.any(|server_id| server_id != owner)
            {
                self.routing_counts(key.keyspace()).misrouted_conflicts += 1;
            }
        }
    }
}

impl Owners {
    /// Adds the owner of a key that the member `own` was asked to write.
    fn add_key(&mut self, own: u32, ownership: &Ownership, keyspace: &str, key: &Bytes) -> Result<(), Refusal> {
        match ownership.tenure_of(key) {
            Some((_, Owner::Nobody)) => {
                return Err(Refusal::NoOwner { keyspace: keyspace.to_owned(), key: key.clone() });
            }
            Some((tenure, owner)) => self.add_written(own, ownership, tenure, owner),
            None => {}
        }
        Ok(())
    }

    fn add_written(&mut self, own: u32, ownership: &Ownership, tenure: Tenure, owner: Owner) {
        if matches!(owner, Owner::Server(other) if other != own) {
            self.policies.push(ownership.policy());
        }
        self.add(tenure, owner);
    }

    fn add(&mut self, tenure: Tenure, owner: Owner) {
        if let Owner::Server(server_id) = owner {
            self.servers.entry(server_id).or_insert(tenure.keyspace);
        }
        self.tenures.insert(tenure);
    }
}
