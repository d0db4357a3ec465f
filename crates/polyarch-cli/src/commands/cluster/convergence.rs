//! The comparison of nodes for `status --all`, in the root and in each placement.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_client::WriteStop;
use polyarch_client::{Client, Dot, PlacementName, PlacementView, StatusView};

use crate::coverage::Coverage;
use crate::fan_out::{cause, join_bounded};
use crate::summary::{LISTED_MEMBERS_MAX, id_ranges};
use crate::terminal::counted;

/// The members that responded, by server id, each with its client of the root and its list of placements.
pub(super) type Members<'a> = BTreeMap<u32, (&'a Client, &'a [PlacementView])>;

/// The copies of one placement.
pub(super) struct Comparison {
    pub(super) placement: PlacementName,
    /// The status of each open copy.
    pub(super) copies: Vec<StatusView>,
    /// The holders that are missing or incomplete.
    problems: Vec<String>,
    /// Why the placement counts as left out.
    uncovered: Option<String>,
}

impl Comparison {
    /// Compares the holders of every placement that any member knows.
    pub(super) async fn of_all(members: &Members<'_>, coverage: &mut Coverage) -> Vec<Self> {
        let views = members.values().flat_map(|(_, views)| views.iter());
        let names: BTreeSet<PlacementName> = views.filter_map(|view| view.name.parse().ok()).collect();
        let mut comparisons = join_bounded(names.into_iter().map(|placement| Self::of(placement, members))).await;
        // Only holders that have left remain of a deleted placement.
        comparisons.retain(|comparison| !comparison.copies.is_empty() || !comparison.problems.is_empty());
        for comparison in &comparisons {
            if let Some(reason) = &comparison.uncovered {
                coverage.leave_out(&comparison.placement, reason);
            }
        }
        comparisons
    }

    async fn of(placement: PlacementName, members: &Members<'_>) -> Self {
        let holders = holders(&placement, members);
        let mut comparison = Self { placement, copies: Vec::new(), problems: Vec::new(), uncovered: None };
        let silent: Vec<u32> = holders.iter().copied().filter(|server_id| !members.contains_key(server_id)).collect();
        let are_many_silent = silent.len() > LISTED_MEMBERS_MAX;
        if are_many_silent {
            comparison.problems.push(format!("NO RESPONSE from members {}", id_ranges(silent)));
        }
        for server_id in &holders {
            match members.get(server_id) {
                Some((client, views)) => comparison.add(*server_id, client, views).await,
                None if are_many_silent => {}
                None => comparison.problems.push(format!("NO RESPONSE from member {server_id}")),
            }
        }
        if !holders.is_empty() && !holders.iter().any(|server_id| members.contains_key(server_id)) {
            comparison.uncovered = Some("no holder responded".to_owned());
        }
        comparison
    }

    async fn add(&mut self, server_id: u32, client: &Client, views: &[PlacementView]) {
        let view = views.iter().find(|view| view.name == self.placement.as_str());
        if let Some(reason) = view.and_then(|view| view.closed_because.as_ref()) {
            return self.leave_out(format!("it is closed on member {server_id}: {reason}"));
        }
        let loading = format!("member {server_id} is still loading it");
        if !view.is_some_and(|view| view.is_open) {
            return self.problems.push(loading);
        }
        match client.placement(&self.placement).status().await {
            Ok(status) => {
                if status.status.is_none() || status.write_stop == Some(WriteStop::NotJoined) {
                    self.problems.push(loading);
                }
                if status.feeds.iter().any(|feed| feed.paused) {
                    self.problems.push(format!("member {server_id} has QUARANTINED a feed"));
                }
                self.copies.push(status);
            }
            Err(error) => self.leave_out(format!("member {server_id}: {}", cause(&error))),
        }
    }

    fn leave_out(&mut self, reason: String) {
        self.uncovered.get_or_insert_with(|| reason.clone());
        self.problems.push(reason);
    }

    pub(super) fn has_converged(&self) -> bool {
        let is_equal = |pair: &[StatusView]| {
            pair[0].applied == pair[1].applied && pair[0].digest == pair[1].digest && !pair[0].digest.is_empty()
        };
        self.problems.is_empty() && self.copies.windows(2).all(is_equal)
    }

    pub(super) fn described(&self) -> String {
        let state = if self.problems.is_empty() {
            convergence(&self.copies, &format!("all {} holders", self.copies.len()), "are equal")
        } else {
            self.problems.join("; ")
        };
        format!("placement {}: {state}", self.placement)
    }
}

/// The members that should have all data of a placement. A holder that responded knows best whether it has left.
fn holders(placement: &PlacementName, members: &Members<'_>) -> BTreeSet<u32> {
    let mut listed = BTreeSet::new();
    let mut left = BTreeSet::new();
    for (server_id, (_, views)) in members {
        let Some(view) = views.iter().find(|view| view.name == placement.as_str()) else { continue };
        if view.is_open || view.closed_because.is_some() {
            listed.insert(*server_id);
        }
        for holder in &view.holders {
            if !holder.status.has_left() {
                listed.insert(holder.server_id);
            } else if holder.server_id == *server_id {
                left.insert(*server_id);
            }
        }
    }
    &listed - &left
}

/// Which nodes are equal. `success` follows the subject if all are.
pub(super) fn convergence(statuses: &[StatusView], subject: &str, success: &str) -> String {
    let mut alike: BTreeMap<&[Dot], Vec<&StatusView>> = BTreeMap::new();
    for status in statuses {
        alike.entry(&status.applied).or_default().push(status);
    }
    // A node reports no digest while writes are waiting for a sync.
    let differ = |group: &&Vec<&StatusView>| {
        let known: BTreeSet<&str> =
            group.iter().map(|s| s.digest.as_str()).filter(|digest| !digest.is_empty()).collect();
        known.len() > 1
    };
    if let Some(group) = alike.values().find(differ) {
        return format!("ALARM: members {} have equal applied-sets but different digests", named(group));
    }
    let is_unknown = statuses.iter().any(|status| status.digest.is_empty());
    match alike.len() {
        _ if statuses.len() < 2 => format!("{} responded", counted(statuses.len() as u64, "member")),
        1 if is_unknown => format!("{subject} have equal applied-sets; a digest is not available yet, so try again"),
        1 => format!("{subject} {success}"),
        _ => {
            // A large cluster under load has dozens of small groups.
            let omitted_len_max = (statuses.len() / LISTED_MEMBERS_MAX).max(1);
            let groups = alike.values().filter(|group| group.len() > omitted_len_max);
            let groups: String = groups.map(|group| format!("; {} are equal", named(group))).collect();
            format!("the {} members that responded have not converged yet{groups}", statuses.len())
        }
    }
}

/// The nodes by their server ids, as in `1, 2 and 5`.
fn named(group: &[&StatusView]) -> String {
    let mut ids: Vec<u32> = group.iter().map(|status| status.server_id).collect();
    if ids.len() > LISTED_MEMBERS_MAX {
        return id_ranges(ids);
    }
    ids.sort_unstable();
    let (last, others) = ids.split_last().expect("a group has a node");
    let others: Vec<String> = others.iter().map(u32::to_string).collect();
    if others.is_empty() { last.to_string() } else { format!("{} and {last}", others.join(", ")) }
}
