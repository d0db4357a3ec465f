//! The classification of refusals. The client, the command line, the gateways and forwarding all read this one table.

use super::Refusal;

/// The category of a [`Refusal`], from which a gateway derives its status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalKind {
    /// The request, or a token, context or cursor in it, cannot be read.
    Malformed,
    /// The request is well-formed, but its contents are not acceptable.
    Invalid,
    /// The request exceeds a limit.
    TooLarge,
    /// The client's credentials are not valid.
    Unauthenticated,
    /// The client does not have the permission.
    Forbidden,
    /// The request names something that does not exist.
    NotFound,
    /// What the request follows no longer exists.
    Gone,
    /// The request conflicts with the state of the data or the cluster.
    Conflict,
    /// A condition of the request does not hold.
    ConditionFailed,
    /// Another member must receive the request.
    Misdirected,
    /// The node has not caught up with its cluster.
    Loading,
    /// The node or the keyspace accepts no writes now.
    ReadOnly,
    /// The node, or a member that it needs, cannot run the request now.
    Unavailable,
    /// Other members did not confirm the request in time.
    Timeout,
    /// The node's disk is full.
    DiskFull,
    /// The node's storage failed.
    Storage,
}

/// The effect of a request that ended with a [`Refusal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalOutcome {
    /// Nothing was written.
    NoEffect,
    /// The write may or may not take effect.
    Unknown,
    /// A part of the change may have taken effect. The request can be repeated to finish it.
    Partial,
    /// The write took effect.
    Applied,
}

/// When and where the same request can succeed after a [`Refusal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RetryAdvice {
    /// A repetition would fail again, or could repeat an effect.
    Never,
    /// After a condition has ended that can outlast a call.
    Later,
    /// On another node, which may be further, be the owner, or reach it. This node remains usable for other requests.
    Elsewhere,
    /// On another node, which may reach a majority of the voters.
    WithQuorum,
    /// On the same node, when it has learned of the new leader.
    WithNewLeader,
    /// On another node. The condition of this node persists.
    AvoidingNode,
    /// On another node, or later on this one.
    AnyNode,
}

/// One row of the table.
struct Class {
    code: &'static str,
    kind: RefusalKind,
    outcome: RefusalOutcome,
    retry: RetryAdvice,
    is_of_node: bool,
}

impl Class {
    /// A request without effect, which would fail again.
    const fn new(code: &'static str, kind: RefusalKind) -> Self {
        Self { code, kind, outcome: RefusalOutcome::NoEffect, retry: RetryAdvice::Never, is_of_node: false }
    }

    const fn retry(self, retry: RetryAdvice) -> Self {
        Self { retry, ..self }
    }

    const fn outcome(self, outcome: RefusalOutcome) -> Self {
        Self { outcome, ..self }
    }

    const fn of_node(self) -> Self {
        Self { is_of_node: true, ..self }
    }
}

impl Refusal {
    /// The stable name of the error, such as `unknown-keyspace`.
    pub fn code(&self) -> &'static str {
        self.class().code
    }

    /// The category of the error.
    pub fn kind(&self) -> RefusalKind {
        self.class().kind
    }

    /// Whether the request took effect.
    pub fn outcome(&self) -> RefusalOutcome {
        self.class().outcome
    }

    /// Whether the request had no effect, and can succeed unchanged later or on another node.
    pub fn is_retryable(&self) -> bool {
        self.retry_advice() != RetryAdvice::Never
    }

    /// When and where the request can succeed unchanged.
    pub fn retry_advice(&self) -> RetryAdvice {
        self.class().retry
    }

    /// Whether the error reports that the node which returned it accepts no writes.
    pub fn is_of_node(&self) -> bool {
        self.class().is_of_node
    }

    fn class(&self) -> Class {
        use {RefusalKind as Kind, RefusalOutcome as Outcome, RetryAdvice as Retry};
        let class = Class::new;
        match self {
            Self::UnknownKeyspace(_) => class("unknown-keyspace", Kind::NotFound),
            Self::KeyspaceExists(_) => class("keyspace-exists", Kind::Conflict),
            Self::KeyspaceName(_) => class("keyspace-name", Kind::Invalid),
            Self::KeyTooLong { .. } => class("key-too-long", Kind::TooLarge),
            Self::KeyEmpty => class("key-empty", Kind::Invalid),
            Self::ValueTooLong { .. } => class("value-too-long", Kind::TooLarge),
            Self::TooManyChanges { .. } => class("too-many-changes", Kind::TooLarge),
            Self::WriteTooLong { .. } => class("write-too-long", Kind::TooLarge),
            Self::DuplicateKey => class("duplicate-key", Kind::Invalid),
            Self::Context(_) => class("context", Kind::Malformed),
            Self::TooManySiblings { .. } => class("too-many-siblings", Kind::Conflict),
            Self::NotJoined => class("not-joined", Kind::Loading).retry(Retry::AnyNode).of_node(),
            Self::StorageFailed(_) => class("storage-failed", Kind::Storage).outcome(Outcome::Unknown).of_node(),
            Self::Behind { .. } => class("behind", Kind::Unavailable).retry(Retry::Elsewhere),
            Self::Token => class("token", Kind::Malformed),
            Self::Forbidden { .. } | Self::Guarded(_) | Self::HistoryEntry(_) | Self::Restricted => {
                class("forbidden", Kind::Forbidden)
            }
            Self::UnknownMember(_) => class("unknown-member", Kind::NotFound),
            Self::Stopping => class("stopping", Kind::Unavailable).retry(Retry::AnyNode).of_node(),
            Self::Malformed(_) | Self::Report(_) | Self::Query { .. } => class("malformed", Kind::Malformed),
            Self::Unreadable(_) => class("unreadable", Kind::Storage),
            Self::WritesStopped(_) => class("writes-stopped", Kind::ReadOnly).retry(Retry::AnyNode).of_node(),
            Self::Stuck => class("writes-stopped", Kind::ReadOnly).retry(Retry::AnyNode).of_node(),
            Self::RecordTooLong { .. } => class("record-too-long", Kind::Conflict),
            Self::MemberIs(_) => class("member-is", Kind::ReadOnly).retry(Retry::AvoidingNode).of_node(),
            Self::Twin { .. } => class("twin", Kind::ReadOnly).retry(Retry::AvoidingNode).of_node(),
            Self::MemberChange { .. } => class("member-change", Kind::Conflict),
            Self::Topology(_) => class("topology", Kind::Invalid),
            Self::DiskFull { .. } => class("disk-full", Kind::DiskFull).retry(Retry::AvoidingNode).of_node(),
            Self::NotPaused(_) => class("not-paused", Kind::Invalid),
            Self::ClockAhead { .. } => class("clock-ahead", Kind::ReadOnly).retry(Retry::Later).of_node(),
            Self::ClockBehind { .. } => class("clock-behind", Kind::Unavailable).retry(Retry::Elsewhere),
            Self::WrongKind { .. } => class("wrong-kind", Kind::Invalid),
            Self::Document(_) => class("document", Kind::Invalid),
            Self::ElementTooLong { .. } => class("element-too-long", Kind::TooLarge),
            Self::NotANumber(_) => class("not-a-number", Kind::Invalid),
            Self::Unlawful(_) => class("unlawful", Kind::Invalid),
            Self::FieldRules(_) => class("field-rules", Kind::Invalid),
            Self::RecordOfScanTooLong { .. } => class("record-of-scan-too-long", Kind::Conflict),
            Self::Claimed(_) => class("claimed", Kind::Conflict),
            Self::UpgradeNotFinished { .. } => class("upgrade-not-finished", Kind::Conflict),
            Self::MembersMissing { .. } => class("members-missing", Kind::Unavailable).retry(Retry::Later),
            Self::Unconfirmed { .. } => class("unconfirmed", Kind::Unavailable).retry(Retry::Later),
            Self::Quiesced { .. } => class("quiesced", Kind::ReadOnly).retry(Retry::Later),
            Self::NotQuiesced { .. } => class("not-quiesced", Kind::Invalid),
            Self::KindChange { .. } => class("kind-change", Kind::Invalid),
            Self::Joining => class("joining", Kind::Loading).retry(Retry::AnyNode),
            Self::Unreplicated { .. } => class("unreplicated", Kind::Timeout).outcome(Outcome::Applied),
            Self::ConcernTooHigh { .. } => class("concern-too-high", Kind::Invalid),
            Self::Changed { .. } | Self::Outdated { .. } => class("changed", Kind::ConditionFailed),
            Self::ConditionNotLocal { .. } => class("condition-not-local", Kind::Invalid),
            Self::Busy => class("busy", Kind::Unavailable).retry(Retry::Later),
            Self::WatchGap => class("watch-gap", Kind::Gone).retry(Retry::AvoidingNode),
            Self::ForeignCursor => class("foreign-cursor", Kind::Malformed),
            Self::KeyspaceDropped(_) => class("keyspace-dropped", Kind::Gone),
            Self::InvalidRange(_) => class("invalid-range", Kind::Invalid),
            Self::NoOwner { .. } => class("no-owner", Kind::Conflict),
            Self::NotOwner { .. } => class("not-owner", Kind::Misdirected).retry(Retry::Elsewhere),
            Self::OwnerUnreachable { .. } => class("owner-unreachable", Kind::Unavailable).retry(Retry::Elsewhere),
            Self::OwnerUnavailable { .. } => class("owner-unavailable", Kind::Unavailable).retry(Retry::Later),
            Self::SeveralOwners { .. } => class("several-owners", Kind::Invalid),
            Self::OutcomeUnknown { .. } => class("outcome-unknown", Kind::Timeout).outcome(Outcome::Unknown),
            Self::IdsExhausted { .. } => class("ids-exhausted", Kind::Conflict),
            Self::IdempotencyUnavailable(_) => class("idempotency-unavailable", Kind::Invalid),
            Self::IdempotencyMismatch => class("idempotency-mismatch", Kind::Invalid),
            Self::RetryTooLate => class("retry-too-late", Kind::Invalid),
            Self::NoQuorum { .. } => class("no-quorum", Kind::Unavailable).retry(Retry::WithQuorum),
            Self::LeaderChanged => class("leader-changed", Kind::Unavailable).retry(Retry::WithNewLeader),
            Self::Undecided => class("undecided", Kind::Timeout).outcome(Outcome::Unknown),
            Self::NoVoters => class("no-voters", Kind::Conflict),
            Self::MixedTransaction { .. } => class("mixed-transaction", Kind::Invalid),
            Self::NotForCertified { .. } => class("not-for-certified", Kind::Invalid),
            Self::InvalidVoters(_) => class("invalid-voters", Kind::Invalid),
            Self::VoterChange(_) => class("voter-change", Kind::Timeout).outcome(Outcome::Partial),
            Self::Unauthenticated => class("unauthenticated", Kind::Unauthenticated),
            Self::NoSuchUser(_) => class("no-such-user", Kind::NotFound),
            Self::UserExists(_) => class("user-exists", Kind::Conflict),
            Self::NoSuchToken(_) => class("no-such-token", Kind::NotFound),
            Self::InvalidUserChange(_) => class("invalid-user-change", Kind::Invalid),
            Self::NotForRedis { .. } => class("not-for-redis", Kind::Invalid),
            Self::Command(_) => class("command", Kind::Invalid),
            Self::ReplyTooLong { .. } => class("reply-too-long", Kind::TooLarge),
            Self::TransactionTooLarge { .. } => class("transaction-too-large", Kind::TooLarge),
            Self::DeleteTooLarge => class("delete-too-large", Kind::TooLarge),
            Self::Watch(_) => class("watch", Kind::Invalid),
            Self::ScriptStopped(_) => class("script-stopped", Kind::TooLarge),
            Self::Converting(_) => class("converting", Kind::Loading).retry(Retry::Later),
            Self::ConversionRunning { .. } => class("conversion-running", Kind::Timeout).outcome(Outcome::Partial),
            Self::ConversionCancelled(_) => class("conversion-cancelled", Kind::Conflict),
            Self::CertifiedDeleteTooLarge => class("certified-delete-too-large", Kind::TooLarge),
            Self::Placement(_) => class("placement", Kind::Conflict),
            Self::PlacementNotPermitted(_) => {
                class("placement-not-permitted", Kind::Misdirected).retry(Retry::Elsewhere)
            }
            Self::NotHeld { .. } => class("not-held", Kind::Misdirected).retry(Retry::Elsewhere),
            Self::PlacementClosed(_) => class("placement-closed", Kind::Unavailable).retry(Retry::AnyNode),
            Self::InBatch { cause, .. } => cause.class(),
            Self::AlreadySaved => class("already-saved", Kind::Conflict),
            Self::DocumentsAffected { .. } => class("documents-affected", Kind::Conflict),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The codes in the order of the variants. A released code never changes.
    const CODES: &str = "
        unknown-keyspace keyspace-exists keyspace-name key-too-long key-empty value-too-long too-many-changes
        write-too-long duplicate-key context too-many-siblings not-joined storage-failed behind token
        forbidden unknown-member stopping malformed unreadable writes-stopped record-too-long member-is twin
        member-change topology disk-full not-paused clock-ahead wrong-kind document element-too-long
        not-a-number unlawful field-rules record-of-scan-too-long claimed upgrade-not-finished members-missing
        unconfirmed quiesced not-quiesced kind-change joining unreplicated concern-too-high changed
        condition-not-local busy watch-gap foreign-cursor keyspace-dropped invalid-range no-owner not-owner
        owner-unreachable owner-unavailable several-owners outcome-unknown ids-exhausted
        idempotency-unavailable idempotency-mismatch retry-too-late no-quorum leader-changed undecided
        no-voters mixed-transaction not-for-certified invalid-voters voter-change unauthenticated no-such-user
        user-exists no-such-token invalid-user-change not-for-redis command reply-too-long
        transaction-too-large delete-too-large watch script-stopped converting conversion-running
        conversion-cancelled certified-delete-too-large placement placement-not-permitted not-held placement-closed
        changed documents-affected already-saved malformed forbidden forbidden malformed clock-behind writes-stopped
        forbidden";

    /// One value of every variant, decoded from its index and filler bytes.
    fn every_refusal() -> Vec<Refusal> {
        let decode = |index: u8, filler: u8| {
            let bytes = [&[index][..], &[filler; 256]].concat();
            postcard::take_from_bytes(&bytes).ok().map(|(refusal, _)| refusal)
        };
        let refusals = (0..128).filter_map(|index| decode(index, 0).or_else(|| decode(index, 1)));
        refusals.filter(|refusal| !matches!(refusal, Refusal::InBatch { .. })).collect()
    }

    fn codes_where(predicate: impl Fn(&Refusal) -> bool) -> Vec<&'static str> {
        every_refusal().into_iter().filter(predicate).map(|refusal| refusal.code()).collect()
    }

    #[test]
    fn every_variant_keeps_its_code() {
        assert_eq!(codes_where(|_| true), CODES.split_whitespace().collect::<Vec<_>>());
    }

    #[test]
    fn an_error_in_a_batch_has_the_class_of_its_cause_and_cannot_be_nested() {
        let in_batch = |cause| Refusal::InBatch { edits: vec![1], cause: Box::new(cause) };
        let decoded = |refusal: &Refusal| postcard::from_bytes::<Refusal>(&postcard::to_vec(refusal).unwrap()).ok();
        let plain = in_batch(Refusal::DuplicateKey);
        assert_eq!(plain.code(), "duplicate-key");
        assert_eq!(decoded(&plain).as_ref(), Some(&plain));
        assert_eq!(decoded(&in_batch(plain)), None);
    }

    #[test]
    fn only_six_errors_can_follow_an_effect() {
        let with = |outcome| codes_where(|refusal| refusal.outcome() == outcome);
        assert_eq!(with(RefusalOutcome::Unknown), ["storage-failed", "outcome-unknown", "undecided"]);
        assert_eq!(with(RefusalOutcome::Partial), ["voter-change", "conversion-running"]);
        assert_eq!(with(RefusalOutcome::Applied), ["unreplicated"]);
    }

    /// Proxies and Redis clients repeat requests after the errors of these kinds.
    #[test]
    fn a_temporary_error_is_retryable_and_a_retryable_one_had_no_effect() {
        for refusal in every_refusal() {
            let is_temporary =
                matches!(refusal.kind(), RefusalKind::Loading | RefusalKind::ReadOnly | RefusalKind::Unavailable);
            assert!(!is_temporary || refusal.is_retryable(), "{refusal:?}");
            assert!(!refusal.is_retryable() || refusal.outcome() == RefusalOutcome::NoEffect, "{refusal:?}");
        }
    }
}
