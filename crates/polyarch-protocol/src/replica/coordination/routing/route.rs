//! The decision where a request runs: here, at the owner of its keys, or at the home of its idempotency key.
//!
//! A Redis write at an owner needs a confirmed tenure, unless all replies of its request are constant.
//! `Invocation::has_constant_reply` lists those commands, so a new command is safe by default.
//!
//! The first attempt of a write with an idempotency key needs confirmation in two cases:
//!
//! - Under a boundary it needs a confirmed tenure, or an earlier owner could run its retry again. The attempt waits
//!   only during the first two seconds of the barrier, and not at all if anyone owns the key. It then gets
//!   `IdempotencyUnavailable`.
//! - On a joining member it needs a confirmed process, because an owner's barrier may have missed that member. The
//!   attempt waits as briefly.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::{IdempotencyError, OwnerError, RedisWatchError};
use polyarch_model::api::commit::{Commit, Idempotency};
use polyarch_model::api::redis::Commands;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_model::cluster::ownership::{Ownership, Tenure};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::{KeyOrder, KeyRange, Owner, RoutingPolicy};
use polyarch_redis::KeySpec;

use super::{Queued, Router};
use crate::replica::Now;
use crate::replica::coordination::writing_members;
use crate::replica::write::sizes::check_key_in;

/// What happens to a request.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::replica::coordination) enum Route {
    Here,
    /// It runs here although another member owns a key of this keyspace.
    Misrouted(KeyspaceId),
    Forward(Target),
    /// This node decides it as the leader.
    Certify,
    /// It goes to the leader in a batch.
    Batch,
    /// It is routed again later.
    Wait,
    Reject(Refusal),
}

/// The member that a request is forwarded to.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::replica::coordination) struct Target {
    pub(in crate::replica::coordination) server_id: u32,
    /// The write sets by which it is the owner.
    pub(in crate::replica::coordination) after: AppliedSet,
    /// The keyspace of a key that it owns.
    pub(in crate::replica::coordination) keyspace: Option<KeyspaceId>,
    /// Whether it is the leader instead of an owner.
    pub(in crate::replica::coordination) is_leader: bool,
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
#[derive(Default)]
pub(super) struct Needs {
    owners: Owners,
    /// Only the owner may run it, whatever the policy.
    only_owner: bool,
    /// The member must be confirmed.
    confirmation: bool,
    idempotency: Option<Idempotency>,
}

impl Needs {
    /// The tenures under which the request's keys are owned.
    pub(super) fn tenures(&self) -> &BTreeSet<Tenure> {
        &self.owners.tenures
    }

    /// Whether a second process with this server id would break a promise of the request.
    pub(super) fn needs_sole_process(&self) -> bool {
        self.confirmation || self.only_owner || !self.owners.servers.is_empty()
    }

    /// Whether no form of the request can run without confirmation.
    pub(super) fn always_needs_confirmation(&self) -> bool {
        self.confirmation
    }
}

impl Router<'_> {
    pub(super) fn commit_needs(&self, commit: &Commit) -> Result<Needs, Refusal> {
        let owners = self.owners_of(commit.keys())?;
        for condition in commit.conditions.iter().filter(|_| !commit.is_local) {
            if self.ownership(&condition.keyspace)?.is_none_or(|held| held.owner(&condition.key) == Owner::Anyone) {
                return Err(Refusal::ConditionNotLocal {
                    keyspace: condition.keyspace.clone(),
                    key: condition.key.clone(),
                });
            }
        }
        let is_conditional = !commit.conditions.is_empty() && !owners.servers.is_empty();
        let is_retry = commit.idempotency.is_some_and(|key| key.is_retry) && !seeded_bug("retry-unconfirmed");
        let confirmation = is_retry || (is_conditional && !seeded_bug("condition-unconfirmed"));
        Ok(Needs { owners, only_owner: is_conditional, confirmation, idempotency: commit.idempotency })
    }

    /// The needs of a request for ids. A member without an integer range gets them from one that has a range.
    pub(super) fn ids_needs(&self, keyspace: KeyspaceId, is_snowflake: bool) -> Needs {
        let own = self.config.server_id;
        let mut owners = Owners::default();
        let issuers = self.catalog.id_owners(keyspace);
        let reachable = issuers.iter().find(|server_id| self.is_reachable(**server_id));
        let issuer = issuers.get(&own).or(reachable).or(issuers.first());
        if let Some(ownership) = self.catalog.ownership(keyspace)
            && ownership.order() == Some(KeyOrder::Integer)
            && !is_snowflake
        {
            // After an unpin, the earlier owners must have stopped issuing ids from their ranges.
            let issuer = issuer.map_or(Owner::Anyone, |server_id| Owner::Server(*server_id));
            let tenures = ownership.tenures().filter(|(_, owner)| *owner == issuer);
            tenures.for_each(|(tenure, owner)| owners.add_written(own, ownership, tenure, owner));
        }
        Needs { owners, only_owner: true, confirmation: !is_snowflake, idempotency: None }
    }

    /// The needs of a plain write of one key.
    pub(super) fn key_needs(&self, keyspace: &str, key: &Bytes) -> Result<Needs, Refusal> {
        Ok(Needs { owners: self.owners_of([(keyspace, key)])?, ..Needs::default() })
    }

    /// The needs of a change of a range's owner to the member `to`.
    pub(super) fn move_needs(
        &self,
        queued: &Queued,
        keyspace: KeyspaceId,
        range: &KeyRange,
        to: u32,
    ) -> Result<Needs, Refusal> {
        if to != self.config.server_id && !queued.tag.is_forwarded() && !self.is_reachable(to) {
            return Err(OwnerError::NewOwnerUnreachable { server_id: to }.into());
        }
        let mut owners = Owners::default();
        for (tenure, owner) in self.catalog.ownership(keyspace).map(|held| held.tenures_in(range)).unwrap_or_default() {
            owners.add(tenure, owner);
        }
        Ok(Needs { owners, only_owner: true, ..Needs::default() })
    }

    pub(super) fn commands_needs(&self, request: &Commands) -> Result<Needs, Refusal> {
        let own = self.config.server_id;
        let mut owners = Owners::default();
        for (database, invocation) in request.invocations() {
            let Some(ownership) = database.resolve(self.catalog)?.and_then(|id| self.catalog.ownership(id)) else {
                continue;
            };
            invocation.keys().try_for_each(|key| owners.add_key(own, ownership, database.keyspace(), key))?;
            if invocation.spec().keys == KeySpec::Database {
                ownership.tenures().for_each(|(tenure, owner)| owners.add_written(own, ownership, tenure, owner));
            }
        }
        if let Some(owner) = owners.servers.keys().find(|owner| **owner != own).filter(|_| request.uses_watch()) {
            return Err(RedisWatchError::NotOwner { owner: *owner }.into());
        }
        let is_owned = !owners.servers.is_empty();
        let only_owner = is_owned && (request.uses_watch() || request.is_conditional());
        // An owner on an old disk image would repeat replies, such as the numbers of `INCR`.
        let confirmation = only_owner || (is_owned && request.replies_depend_on_data());
        Ok(Needs { owners, only_owner, confirmation, idempotency: None })
    }

    fn owners_of<'a>(&self, keys: impl IntoIterator<Item = (&'a str, &'a Bytes)>) -> Result<Owners, Refusal> {
        let mut owners = Owners::default();
        for (name, key) in keys {
            check_key_in(&self.config.limits, self.catalog, name, key)?;
            let Some(ownership) = self.ownership(name)? else { continue };
            owners.add_key(self.config.server_id, ownership, name, key)?;
        }
        Ok(owners)
    }

    fn ownership(&self, name: &str) -> Result<Option<&Ownership>, Refusal> {
        let (id, _) = self.catalog.keyspace(name).ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned()))?;
        Ok(self.catalog.ownership(id))
    }

    /// Chooses the member that runs a request. After [`Route::Here`], the request may still need confirmation.
    pub(super) fn choose(&self, queued: &Queued, needs: &Needs, now: Now) -> Result<Route, Refusal> {
        let own = self.config.server_id;
        let owners = &needs.owners;
        let is_forwarded = queued.tag.is_forwarded();
        let fallback = self.fallback(needs);
        if owners.servers.len() > 1 {
            if is_forwarded {
                return Err(not_owner(self.catalog, own));
            }
            let owners = owners.servers.keys().copied().collect();
            return fallback.unwrap_or(Err(Refusal::SeveralOwners { owners }));
        }
        let (server_id, keyspace) = match (owners.servers.first_key_value(), needs.idempotency) {
            (Some((server_id, keyspace)), _) => (*server_id, Some(*keyspace)),
            (None, Some(idempotency)) => (self.home_of(idempotency), None),
            (None, None) => (own, None),
        };
        if server_id == own || seeded_bug("writes-not-forwarded") {
            return Ok(Route::Here);
        }
        if is_forwarded || owners.policies.contains(&RoutingPolicy::Refuse) {
            return Err(not_owner(self.catalog, server_id));
        }
        let has_left = self.catalog.member(server_id).is_some_and(|member| !member.status.takes_writes());
        if self.is_reachable(server_id) && !(has_left && fallback.is_some()) {
            let after = owners.tenures.iter().flat_map(Tenure::dots).collect();
            return Ok(Route::Forward(Target { server_id, after, keyspace, is_leader: false }));
        }
        if now.mono_ms < queued.reach_until_ms {
            return fallback.unwrap_or(Ok(Route::Wait));
        }
        fallback.unwrap_or(Err(Refusal::OwnerUnreachable { owner: server_id }))
    }

    /// What [`RoutingPolicy::Prefer`] does with a request that no single owner can run. `None` if it does not apply.
    fn fallback(&self, needs: &Needs) -> Option<Result<Route, Refusal>> {
        let Owners { servers, policies, .. } = &needs.owners;
        if needs.only_owner || policies.is_empty() || policies.iter().any(|policy| *policy != RoutingPolicy::Prefer) {
            return None;
        }
        let (_, keyspace) = servers.iter().find(|(server_id, _)| **server_id != self.config.server_id)?;
        match needs.idempotency {
            None => Some(Ok(Route::Misrouted(*keyspace))),
            Some(Idempotency { is_retry: false, .. }) => Some(Err(IdempotencyError::NoOwner.into())),
            Some(_) => None,
        }
    }

    /// Whether this node must be confirmed before it runs a request.
    pub(super) fn needs_confirmation(&self, needs: &Needs) -> bool {
        // An earlier owner that has not learned of the boundary would run a retry of this attempt again. So would an
        // owner that has not learned of this member, while this member has not learned of the boundary.
        let is_first_attempt = needs.idempotency.is_some_and(|key| !key.is_retry)
            && (self.is_joining() || !needs.owners.tenures.is_empty())
            && !seeded_bug("first-attempt-unconfirmed");
        needs.confirmation || is_first_attempt
    }

    /// Routes the first attempt of a write with an idempotency key while this node is not confirmed. `is_prompt`: whether
    /// the confirmation can be expected soon.
    pub(super) fn await_first_attempt(
        &self,
        queued: &Queued,
        needs: &Needs,
        is_prompt: bool,
        now: Now,
    ) -> Result<Route, Refusal> {
        // The client can send the write without its key, so it waits only briefly, and on an active member never for
        // keys without an owner.
        let is_joining = self.is_joining();
        if now.mono_ms < queued.deadline_ms && (is_joining || !needs.owners.servers.is_empty()) && is_prompt {
            return Ok(Route::Wait);
        }
        let server_id = self.config.server_id;
        let cause = if is_joining {
            IdempotencyError::Joining { server_id }
        } else {
            IdempotencyError::Unconfirmed { server_id }
        };
        Err(cause.into())
    }

    /// Counts a write that runs here although another member owns one of its keys.
    pub(super) fn count_misrouted(&mut self, keyspace: KeyspaceId) {
        self.state.counts_mut(keyspace).misrouted += 1;
        self.counters.misrouted_writes += 1;
    }

    /// The member that decides an idempotency key for keys without an owner.
    fn home_of(&self, idempotency: Idempotency) -> u32 {
        let own = self.config.server_id;
        match idempotency.home {
            _ if seeded_bug("retry-runs-anywhere") => own,
            Some(home) => home,
            None => writing_members(self.catalog, own).first().copied().unwrap_or(own),
        }
    }

    fn is_joining(&self) -> bool {
        self.catalog.member(self.config.server_id).is_none_or(|member| member.status != MemberStatus::Active)
    }

    fn is_reachable(&self, server_id: u32) -> bool {
        self.peers.has_route(self.config.server_id, server_id)
    }
}

pub(super) fn not_owner(catalog: &Catalog, owner: u32) -> Refusal {
    let addresses = catalog.member(owner).map(|member| member.addresses.clone()).unwrap_or_default();
    Refusal::NotOwner { owner, addresses }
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
