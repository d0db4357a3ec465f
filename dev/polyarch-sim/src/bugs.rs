//! Seeded bugs, which a run can enable to show that the checkers detect them.
//!
//! They exist only with the cargo feature `seeded-bugs`, which the simulator enables and no shipped binary has.

use std::cell::Cell;

use polyarch_crdt::seeded_bug;
use polyarch_store::StoreConfig;

use crate::coordination::{self, invariants};
use crate::documents::{self, no_write_is_lost_silently};
use crate::ownership;
use crate::redis;
use crate::rules;

/// A seeded bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bug {
    /// Its name.
    pub name: &'static str,
    /// The defect that it introduces.
    pub what: &'static str,
}

impl Bug {
    /// For a bug that only coordination scenarios expose, the invariant of its mechanism. Another may detect it first.
    pub fn coordination_invariant(self) -> Option<&'static str> {
        Some(match self.name {
            "calls-not-relayed" => invariants::calls_are_answered::NAME,
            "reach-answered-early" => invariants::concern_is_durable::NAME,
            "barrier-one-way" => invariants::barrier_reaches_every_member::NAME,
            "confirmed-without-barrier" => invariants::confirmed_has_everything::NAME,
            "keyspace-id-of-creation" | "dropped-id-reused" => invariants::one_name_is_one_keyspace::NAME,
            "late-writes-unswept" => invariants::garbage_is_swept::NAME,
            "quiesced-takes-writes" => invariants::quiesce_stops_writes::NAME,
            "conditions-ignored" => invariants::conditions_decide_writes::NAME,
            "patch-drops-deadline" => invariants::deadlines_follow_requests::NAME,
            "sweep-by-own-clock" | "sweep-without-grace" => invariants::sweeper_deletes_only_garbage::NAME,
            "watch-across-a-snapshot" => invariants::watch_delivers_once::NAME,
            _ => return None,
        })
    }

    /// The same for a bug that only ownership scenarios expose.
    pub fn ownership_invariant(self) -> Option<&'static str> {
        use ownership::invariants;
        Some(match self.name {
            "writes-not-forwarded" => invariants::only_the_owner_writes::NAME,
            "owner-ignores-session" => invariants::writes_follow_their_session::NAME,
            "move-without-owner" => invariants::owned_keys_do_not_conflict::NAME,
            "condition-unconfirmed" => invariants::conditional_writes_are_ordered::NAME,
            "owner-ignores-lost-writes" => invariants::restore_needs_every_member::NAME,
            "id-mark-ignored" => invariants::ids_are_unique::NAME,
            "unanswered-forward-repeated"
            | "retry-unconfirmed"
            | "first-attempt-unconfirmed"
            | "retry-runs-anywhere"
            | "receipt-floor-ignored"
            | "young-receipt-swept" => invariants::writes_take_effect_once::NAME,
            "future-floor-rejects-keys" => invariants::requests_are_answered::NAME,
            _ => return None,
        })
    }

    /// The same for a bug that only Redis scenarios expose.
    pub fn redis_invariant(self) -> Option<&'static str> {
        match self.name {
            "reset-without-marks" => Some(redis::invariants::SUMS_ARE_EXACT),
            "deadline-not-kept" => Some(redis::invariants::NO_DEADLINE_IS_LOST),
            "passed-deadline-copied" | "timestamp-passes-deadline" | "clock-correction-ignored" => {
                Some(redis::lifetimes::MEMBERS_STAY_UNTIL_A_DEADLINE)
            }
            "index-ignores-peers" | "index-survives-snapshot" => Some(redis::queues::INDEXES_EQUAL_SCANS),
            "single-group-cursor" => Some(redis::queues::GROUPS_MISS_NO_ENTRY),
            _ => None,
        }
    }

    /// The same for a bug that only rule or document scenarios expose.
    pub fn rule_invariant(self) -> Option<&'static str> {
        match self.name {
            "lost-definition-unreported" => Some(rules::documents_follow_rules::NAME),
            "removed-shape-unnoted" => Some(no_write_is_lost_silently::NAME),
            _ => None,
        }
    }

    /// The first seed of the scenarios that expose the bug. [`Bug::first_seed`] counts from it.
    pub fn seeds_begin(self) -> u64 {
        match (self.coordination_invariant(), self.ownership_invariant()) {
            (Some(_), _) => coordination::SEEDS.start,
            (_, Some(_)) => ownership::SEEDS.start,
            _ if self.redis_invariant().is_some() => redis::SEEDS.start,
            _ if self.rule_invariant() == Some(no_write_is_lost_silently::NAME) => documents::SEEDS.start,
            _ if self.rule_invariant().is_some() => rules::SEEDS.start,
            _ => 0,
        }
    }

    /// Where the tests and `polyarch-sim bugs --near` begin to search: at or just below a seed that exposes the bug. A
    /// change of the generators can move that seed; the tests `each_seeded_bug_is_detected_by_*` print it
    /// with `--nocapture`, and `bugs` without `--near` finds the others.
    pub fn first_seed(self) -> u64 {
        match self.name {
            "twin-ignored" => 550,
            "lone-value-unnoted" => 190,
            "absorb-removed-at-once" => 392,
            "no-sync-at-recovery" => 53,
            "late-writes-unswept" => 19,
            "sweep-by-own-clock" => 13,
            "sweep-without-grace" => 44,
            "deadline-not-kept" => 3,
            "passed-deadline-copied" | "timestamp-passes-deadline" => 6,
            "clock-correction-ignored" | "receipt-floor-ignored" | "future-floor-rejects-keys" => 7,
            "index-survives-snapshot" => 31,
            "move-without-owner" => 9,
            "owner-ignores-lost-writes" => 60,
            "id-mark-ignored" => 30,
            "unanswered-forward-repeated" => 10,
            "first-attempt-unconfirmed" => 39,
            "young-receipt-swept" => 69,
            _ => 0,
        }
    }
}

/// All seeded bugs.
pub const BUGS: [Bug; 88] = [
    Bug { name: "no-sync", what: "the log says that it is synced and is not" },
    Bug { name: "no-sync-at-recovery", what: "what a start finds in the page cache is taken for durable" },
    Bug {
        name: "log-ends-late-after-torn-group",
        what: "recovery takes valid frames behind an invalid one for part of the log",
    },
    Bug { name: "full-is-failed", what: "a disk without room is taken for one that failed" },
    Bug { name: "send-before-durable", what: "outputs do not wait for the sync they need" },
    Bug { name: "no-absorb", what: "a dot that is superseded before it arrives is not remembered" },
    Bug {
        name: "absorb-removed-at-once",
        what: "an absorb entry is removed when its dot arrives, not at a checkpoint",
    },
    Bug { name: "apply-out-of-order", what: "a write set does not wait for its dependencies" },
    Bug { name: "epoch-reused", what: "a process goes on with the epoch of the one before" },
    Bug { name: "drop-by-origin", what: "a node drops write sets of its own server id" },
    Bug { name: "amnesia-unnoticed", what: "a node does not notice that it lost write sets of its own" },
    Bug { name: "own-stamps-forgotten", what: "a process does not go on from the stamps of the one before" },
    Bug { name: "wrong-tie-in-lww", what: "equal stamps are not told apart by their origin" },
    Bug {
        name: "context-apart-from-values",
        what: "a read's context comes from another look at the record than its values",
    },
    Bug { name: "drained-takes-writes", what: "a drained member takes writes all the same" },
    Bug { name: "removed-is-heard", what: "a removed member keeps its links and is heard" },
    Bug { name: "stays-joining", what: "a member that has caught up does not say so" },
    Bug { name: "dials-everyone", what: "a driver dials all members, not those that the plan names" },
    Bug { name: "unknown-is-taken-for-all", what: "a member of which nothing is known is taken to have all" },
    Bug { name: "join-without-log", what: "a snapshot is joined without the log that came with it" },
    Bug {
        name: "snapshot-ends-where-it-began",
        what: "a snapshot's log ends where its walk began, not where it ended",
    },
    Bug { name: "base-of-unapplied", what: "a base holds what its publisher has not applied" },
    Bug { name: "base-named-to-all", what: "a base is named to whoever may not have it" },
    Bug { name: "durable-instead-of-staged", what: "the coordinator looks at what is synced, not at what is staged" },
    Bug { name: "order-of-a-hash-set", what: "the simulator itself dials in an order that no seed gives" },
    Bug {
        name: "delete-removes-all",
        what: "a delete removes all that is there when it comes, and not only what its writer saw",
    },
    Bug { name: "context-is-a-maximum", what: "a write removes all of an origin up to what its writer saw of it" },
    Bug { name: "absorb-left-out-of-join", what: "a join of records leaves out what both sides are to absorb" },
    Bug { name: "log-not-pinned", what: "segments of the log are removed that a walk is yet to read" },
    Bug { name: "pins-outlive-a-join", what: "a walk goes on on a donor that has joined a snapshot itself" },
    Bug { name: "join-under-the-end", what: "a snapshot's records are joined under what its donor had at the end" },
    Bug { name: "feeds-across-a-join", what: "a feed goes on over the place where a snapshot was joined" },
    Bug { name: "digest-counts-absorbed", what: "the digest counts a value that was absorbed" },
    Bug {
        name: "dependencies-left-out",
        what: "a write set does not say what its origin applied since the one before",
    },
    Bug { name: "hlc-not-merged", what: "stamps of others do not move a node's own clock" },
    Bug { name: "token-not-waited-for", what: "a node answers a session without what that has seen" },
    Bug { name: "checkpoint-of-what-is-staged", what: "a checkpoint holds what the log has not synced" },
    Bug { name: "mark-without-flush", what: "a checkpoint is noted before the state is flushed" },
    Bug { name: "log-cut-to-last-checkpoint", what: "the log goes back to the last checkpoint, not to the one before" },
    Bug { name: "failed-sync-is-good", what: "a log whose sync failed goes on" },
    Bug { name: "no-directory-sync", what: "a new segment's name is not synced" },
    Bug { name: "write-waits-for-a-peer", what: "a write is not answered while no peer is linked" },
    Bug { name: "down-at-once", what: "a drained member is down before anybody has what it had" },
    Bug { name: "refusals-stand", what: "a peer that once could not feed an origin is never asked for it again" },
    Bug { name: "increment-replaces-the-sum", what: "an increment reads the sum and writes it anew" },
    Bug { name: "field-replaces-document", what: "whoever writes a field removes the others" },
    Bug { name: "twin-ignored", what: "a process ignores the report of its twin" },
    Bug {
        name: "early-settlement-unnoted",
        what: "a conflict is not noted that was settled before all its values had come",
    },
    Bug { name: "no-ledger", what: "conflicts are in no ledger" },
    Bug {
        name: "conflict-named-in-part",
        what: "a write leaves out what was superseded of the siblings that it was shown",
    },
    Bug { name: "lone-value-unnoted", what: "a value is forgotten that is replaced alone while it has siblings" },
    Bug { name: "slow-feed-is-stalled", what: "a feed is restarted although bytes of a group are still arriving" },
    Bug { name: "calls-not-relayed", what: "a call reaches only linked members" },
    Bug { name: "reach-answered-early", what: "a member responds to a call before it has the caller's write sets" },
    Bug { name: "barrier-one-way", what: "a barrier ends before the caller has applied what the members reported" },
    Bug { name: "confirmed-without-barrier", what: "a process trusts its disk and confirms itself" },
    Bug { name: "keyspace-id-of-creation", what: "a keyspace's id is the GTID of its creation" },
    Bug { name: "dropped-id-reused", what: "a new keyspace gets the id of a dropped one" },
    Bug { name: "late-writes-unswept", what: "a write that arrives after its keyspace was swept is kept" },
    Bug { name: "quiesced-takes-writes", what: "a quiesced keyspace accepts writes" },
    Bug { name: "conditions-ignored", what: "a write is accepted although its condition does not hold" },
    Bug { name: "patch-drops-deadline", what: "the fields that a patch writes do not expire" },
    Bug { name: "sweep-by-own-clock", what: "the sweeper ignores the clocks of other members" },
    Bug { name: "sweep-without-grace", what: "the sweeper does not wait for an unreachable member" },
    Bug { name: "watch-across-a-snapshot", what: "a watch skips the write sets that a snapshot brought" },
    Bug { name: "writes-not-forwarded", what: "a node runs a write whose key another member owns" },
    Bug { name: "owner-ignores-session", what: "an owner runs a forwarded write before it has what the client saw" },
    Bug { name: "move-without-owner", what: "a range is moved by the node that receives the command" },
    Bug { name: "condition-unconfirmed", what: "an owner runs conditional writes before it is confirmed" },
    Bug { name: "owner-ignores-lost-writes", what: "a majority confirms a node although it shows lost writes of it" },
    Bug { name: "id-mark-ignored", what: "a process issues ids without regard to the blocks of earlier ones" },
    Bug { name: "unanswered-forward-repeated", what: "a forwarded write is sent again when its response is lost" },
    Bug { name: "retry-unconfirmed", what: "a retry without a receipt runs on a node that is not confirmed" },
    Bug { name: "first-attempt-unconfirmed", what: "a new owner accepts an idempotency key before it is confirmed" },
    Bug { name: "retry-runs-anywhere", what: "a retry runs on the node that receives it instead of its home" },
    Bug { name: "receipt-floor-ignored", what: "a retry runs again after its receipt was deleted" },
    Bug { name: "young-receipt-swept", what: "a step of the clocks deletes the receipts of valid keys" },
    Bug { name: "future-floor-rejects-keys", what: "idempotency keys stay unusable after the clocks are corrected" },
    Bug { name: "reset-without-marks", what: "an increment brings back the total that a concurrent SET or DEL reset" },
    Bug { name: "deadline-not-kept", what: "a write that is concurrent with a delete leaves a key without a deadline" },
    Bug { name: "passed-deadline-copied", what: "a deadline removes a key that another site created again in time" },
    Bug {
        name: "timestamp-passes-deadline",
        what: "a write with an HLC timestamp that is ahead makes a deadline pass",
    },
    Bug { name: "clock-correction-ignored", what: "keys expire by the time of a clock before its correction" },
    Bug { name: "index-ignores-peers", what: "the write sets of peers do not update the indexes of collections" },
    Bug { name: "index-survives-snapshot", what: "the indexes of collections are kept when a snapshot is merged" },
    Bug { name: "single-group-cursor", what: "a consumer group skips an entry that arrives late from another site" },
    Bug { name: "removed-shape-unnoted", what: "the ledger omits a conflicting shape that a write removes" },
    Bug { name: "lost-definition-unreported", what: "concurrent definitions of a merge rule raise no alarm" },
];

/// The bug of a name.
pub fn find(name: &str) -> Option<Bug> {
    BUGS.into_iter().find(|bug| bug.name == name)
}

thread_local! {
    static IS_ODD_RUN: Cell<bool> = const { Cell::new(false) };
}

/// Enables a bug in this thread, or disables all bugs.
pub fn switch_on(bug: Option<Bug>) {
    IS_ODD_RUN.set(IS_ODD_RUN.get() ^ bug.is_some());
    polyarch_crdt::switch_on(bug.map(|bug| bug.name));
}

/// Returns `true` in every second run with a bug in this thread. It is a source of nondeterminism that no seed
/// controls.
pub(crate) fn is_odd_run() -> bool {
    IS_ODD_RUN.get()
}

/// Enables the bugs that are part of the store's configuration.
pub(crate) fn switch_in_store(config: &mut StoreConfig) {
    config.log.bugs.no_sync = seeded_bug("no-sync");
    config.log.bugs.no_sync_at_recovery = seeded_bug("no-sync-at-recovery");
    config.log.bugs.ends_late_after_torn_group = seeded_bug("log-ends-late-after-torn-group");
    config.log.bugs.full_is_failed = seeded_bug("full-is-failed");
    config.bugs.absorb_removed_at_once = seeded_bug("absorb-removed-at-once");
    config.bugs.log_not_pinned = seeded_bug("log-not-pinned");
    config.bugs.join_without_log = seeded_bug("join-without-log");
    config.bugs.no_ledger = seeded_bug("no-ledger");
    config.bugs.reads_durable_instead_of_staged = seeded_bug("durable-instead-of-staged");
}
