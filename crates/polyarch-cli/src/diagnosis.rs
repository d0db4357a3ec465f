//! The likely cause of a keyspace's conflicts, and remedies that can be pasted into a shell.

use std::path::Path;

use polyarch_client::redis::DatabaseId;
use polyarch_client::{
    Client, ConflictCause, ConflictQuery, ConflictRateView, ConflictState, KeyspaceKind, Owner, RangesView,
    RoutingPolicy,
};
use polyarch_crdt::document::elements;
use polyarch_crdt::merge::PathPattern;

use crate::commands::data::text::is_redis;
use crate::terminal::{counted, escaped, shell_word};

/// The open conflicts among which a field without a rule is sought.
const CONFLICTS_EXAMINED: u32 = 50;
const FRESH_CONTEXT: &str = "Read the key right before it is written, and write with the context of that read.";

/// What one node reports about the conflicts of one keyspace.
#[derive(Debug, Clone)]
pub(crate) struct Diagnosis {
    pub(crate) server_id: u32,
    /// `None` for the root.
    pub(crate) placement: Option<String>,
    pub(crate) rate: ConflictRateView,
    pub(crate) is_redis: bool,
    pub(crate) routing: Routing,
    /// A field of a document that has conflicts and no merge rule, if one is known.
    pub(crate) field_without_rule: Option<String>,
}

/// The part of a keyspace's ranges that a diagnosis uses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Routing {
    pub(crate) has_owners: bool,
    pub(crate) policy: RoutingPolicy,
    pub(crate) misrouted_conflicts: u64,
}

impl From<RangesView> for Routing {
    fn from(view: RangesView) -> Self {
        let has_owners = view.ranges.iter().any(|(_, owner)| matches!(owner, Owner::Server(_)));
        Self { has_owners, policy: view.policy, misrouted_conflicts: view.counts.misrouted_conflicts }
    }
}

impl Diagnosis {
    /// Adds the keyspace's settings. The keyspace may have been dropped.
    pub(crate) async fn fetch(client: &Client, server_id: u32, rate: ConflictRateView) -> Self {
        let routing = client.ranges(&rate.keyspace).await.map(Routing::from).unwrap_or_default();
        let field_without_rule = field_without_rule(client, &rate).await;
        let is_redis = is_redis(client, &rate.keyspace).await.unwrap_or_default();
        let placement = client.placement_name().map(ToString::to_string);
        Self { server_id, placement, rate, is_redis, routing, field_without_rule }
    }

    /// Whether misrouted writes can explain half of the recent conflicts, or of all if none is recent.
    fn is_misrouted(&self) -> bool {
        let (Routing { has_owners, misrouted_conflicts, .. }, rate) = (self.routing, &self.rate);
        let conflicts = if rate.minute.conflicts > 0 { rate.minute.conflicts } else { rate.total.conflicts };
        has_owners && misrouted_conflicts >= conflicts.div_ceil(2).max(1)
    }

    /// Whether the keyspace is `mv`, and no conflict has stayed open long enough to count.
    fn has_only_normal_siblings(&self) -> bool {
        let rate = &self.rate;
        rate.kind == KeyspaceKind::Mv && rate.minute.conflicts == 0 && rate.hot_keys.is_empty()
    }

    /// The cause's name in JSON.
    pub(crate) fn cause(&self) -> &'static str {
        if self.is_misrouted() { "misrouted" } else { self.rate.cause.name() }
    }

    pub(crate) fn evidence(&self) -> String {
        match self.is_misrouted() {
            true => format!(
                "misrouted writes: in {} on owned keys, a value was not written by the owner",
                counted(self.routing.misrouted_conflicts, "conflict")
            ),
            false if self.has_only_normal_siblings() => {
                "concurrent writes, which are normal in an mv keyspace; no conflict has stayed open for ten minutes"
                    .to_owned()
            }
            false => self.rate.cause.to_string(),
        }
    }

    /// The remedies, starting with the one for the likely cause.
    pub(crate) fn remedies(&self) -> Vec<String> {
        let keyspace = &self.rate.keyspace;
        if self.is_misrouted() {
            let review = format!("Review the values that conflicted: `polyarch conflicts list --keyspace {keyspace}`.");
            return vec![self.stop_misrouting(), review];
        }
        if self.rate.kind == KeyspaceKind::Mv {
            return self.resolve_siblings();
        }
        let any_rule =
            (self.rate.kind == KeyspaceKind::Doc).then(|| self.add_rule().unwrap_or_else(|| self.choose_rule()));
        match &self.rate.cause {
            ConflictCause::HotKey(_) | ConflictCause::Unclear if self.is_redis => {
                self.declare_cache().into_iter().chain([self.use_owners()]).collect()
            }
            ConflictCause::HotKey(_) | ConflictCause::Unclear => {
                [self.use_owners()].into_iter().chain(any_rule).chain(self.certify()).collect()
            }
            ConflictCause::SkewedClock { ahead, behind, .. } => {
                let clock = format!(
                    "Set the clocks of members {ahead} and {behind}, and check their time synchronization. `polyarch \
                     status` shows the offsets."
                );
                [clock, self.use_owners()].into_iter().chain(any_rule).collect()
            }
            ConflictCause::WithoutContext { .. }
            | ConflictCause::StaleContext { .. }
            | ConflictCause::WithoutOrStaleContext { .. } => {
                [FRESH_CONTEXT.to_owned()].into_iter().chain(any_rule).collect()
            }
            ConflictCause::MissingRule { .. } => any_rule.into_iter().chain([self.use_owners()]).collect(),
        }
    }

    /// An `mv` keyspace is for keys that every site writes. An owner or certification would reject writes during an outage.
    fn resolve_siblings(&self) -> Vec<String> {
        if self.has_only_normal_siblings() {
            return Vec::new();
        }
        let keyspace = &self.rate.keyspace;
        vec![
            format!(
                "Let your program read the key, merge its values, and write with the context of that read. `polyarch \
                 conflicts list --keyspace {keyspace} --state open` shows the keys."
            ),
            "If only the latest value of a key matters, use the kind lww: see `polyarch keyspace alter --help`."
                .to_owned(),
        ]
    }

    fn stop_misrouting(&self) -> String {
        let keyspace = &self.rate.keyspace;
        match self.routing.policy {
            RoutingPolicy::Prefer => format!(
                "Reject writes while their owner is unreachable, instead of accepting them elsewhere: `polyarch ranges \
                 policy {keyspace} route`."
            ),
            _ => format!(
                "These writes were accepted under the policy prefer, or before a new owner was known to all members. \
                 To change an owner, move its range without --force. `polyarch ranges list {keyspace}` shows the \
                 current owners."
            ),
        }
    }

    fn use_owners(&self) -> String {
        let (keyspace, server_id) = (&self.rate.keyspace, self.server_id);
        match self.routing.has_owners {
            true => format!(
                "The keyspace has owners now, and their writes do not conflict. If conflicts continue, look for ranges \
                 of anyone in `polyarch ranges list {keyspace}`."
            ),
            false => format!(
                "Let one member run all writes: `polyarch keyspace pin {keyspace} {server_id}`. Writes then fail while \
                 that member is unreachable. To divide the keys among members, see `polyarch ranges set --help`."
            ),
        }
    }

    fn declare_cache(&self) -> Option<String> {
        let index = DatabaseId::named(&self.rate.keyspace)?.index();
        Some(format!(
            "If this database is a cache, its conflicts are harmless. To turn the alarm off, set `cache_databases = \
             [{index}]` under [redis] on each node."
        ))
    }

    /// For keys that several sites write, and that have no natural owner.
    fn certify(&self) -> Option<String> {
        let kind = match self.rate.kind {
            KeyspaceKind::Doc => "doc",
            KeyspaceKind::Lww => "lww",
            _ => return None,
        };
        (!self.routing.has_owners).then(|| {
            format!(
                "If all sites must write these keys and no update may be lost, copy them to a certified keyspace: \
                 `polyarch keyspace create {}-certified --kind {kind} --certified`. Its writes need a majority of the \
                 voters.",
                self.rate.keyspace
            )
        })
    }

    fn choose_rule(&self) -> String {
        let keyspace = &self.rate.keyspace;
        format!(
            "Choose merge rules for the fields that conflict: `polyarch merge list {keyspace}` shows the current and the \
             available rules, and `polyarch merge add --help` how to assign one."
        )
    }

    /// Clients choose field names, so there is no command for a name that needs escaping or would be read as a pattern.
    fn add_rule(&self) -> Option<String> {
        let is_plain = |field: &&String| escaped(field.as_bytes()) == **field && !field.contains(['\'', '`', '*']);
        let field = pattern_of(self.field_without_rule.as_ref().filter(is_plain)?);
        let assignment = shell_word(Path::new(&format!("{field}=lww")));
        let keyspace = &self.rate.keyspace;
        Some(format!(
            "Give the field a merge rule, for example to keep its latest value: `polyarch merge add {keyspace} \
             {assignment}`. `polyarch merge list {keyspace}` shows the other rules, and `polyarch merge define --help` how \
             to write one."
        ))
    }
}

/// The field of an open conflict that has no rule. A rule helps whatever the likely cause of the conflicts is.
async fn field_without_rule(client: &Client, rate: &ConflictRateView) -> Option<String> {
    if rate.kind != KeyspaceKind::Doc {
        return None;
    }
    let query = ConflictQuery {
        keyspace: Some(rate.keyspace.clone()),
        ..ConflictQuery::in_states(&[ConflictState::Open], CONFLICTS_EXAMINED)
    };
    let conflicts = client.conflicts(query).await.map(|page| page.conflicts).unwrap_or_default();
    // A single value conflicts with another shape, which no rule merges.
    let open = conflicts.into_iter().find(|conflict| conflict.rule.is_none() && conflict.values.len() > 1);
    match (open, &rate.cause) {
        (Some(conflict), _) => Some(conflict.field.as_str().to_owned()),
        (None, ConflictCause::MissingRule { field }) => {
            // The cause can be older than the field's rule.
            let rules = client.field_rules(&rate.keyspace).await.ok()?.rules.rules;
            let matches = |pattern: PathPattern| pattern.matches(field);
            let has_rule = rules.iter().any(|rule| !rule.is_declaration() && rule.pattern.parse().is_ok_and(matches));
            (!has_rule).then(|| field.as_str().to_owned())
        }
        (None, _) => None,
    }
}

/// A pattern cannot name one element of a list.
fn pattern_of(field: &str) -> String {
    let parts = field.split('/').map(|part| if elements::parse(part).is_some() { "*" } else { part });
    parts.collect::<Vec<_>>().join("/")
}
