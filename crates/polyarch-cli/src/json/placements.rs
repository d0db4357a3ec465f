//! The objects of `placement`, and the placements in `status`.

use std::fmt;

use polyarch_client::{HolderView, PlacementName, PlacementView, StatusView};
use serde::Serialize;

/// `placement create`
#[derive(Debug, Serialize)]
pub(crate) struct CreatedObject<'a> {
    pub(crate) name: &'a str,
    pub(crate) created: bool,
}

/// The object of a command about a data directory: the keys of the root, and an object for each placement.
#[derive(Debug, Serialize)]
pub(crate) struct WholeObject<T> {
    #[serde(flatten)]
    pub(crate) root: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) placements: Vec<PartObject<T>>,
}

/// An object with the placement that it describes. The root has no name.
#[derive(Debug, Serialize)]
pub(crate) struct PartObject<T> {
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<String>,
    #[serde(flatten)]
    object: T,
}

impl<T> PartObject<T> {
    pub(crate) fn of(placement: Option<&PlacementName>, object: T) -> Self {
        Self { placement: placement.map(ToString::to_string), object }
    }
}

/// A line of `placement list`.
#[derive(Debug, Serialize)]
pub(crate) struct PlacementObject<'a> {
    name: &'a str,
    /// At the responding node: `open`, `closed` or `not held`.
    state: &'static str,
    closed_because: Option<&'a str>,
    holders: Vec<HolderObject<'a>>,
    /// Only in `status --all`: whether all holders are equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    converged: Option<bool>,
    /// Only in `status --all`: the responding node's copy, if it is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<&'a str>,
}

impl<'a> PlacementObject<'a> {
    pub(crate) fn with_comparison(self, converged: bool, copy: Option<&'a StatusView>) -> Self {
        let applied = copy.map(|status| status.applied.iter().map(ToString::to_string).collect());
        Self { converged: Some(converged), applied, digest: copy.map(|status| status.digest.as_str()), ..self }
    }
}

#[derive(Debug, Serialize)]
struct HolderObject<'a> {
    server_id: u32,
    status: &'static str,
    addresses: &'a [String],
}

impl<'a> From<&'a PlacementView> for PlacementObject<'a> {
    fn from(view: &'a PlacementView) -> Self {
        let state = match (view.is_open, &view.closed_because) {
            (true, _) => "open",
            (false, Some(_)) => "closed",
            (false, None) => "not held",
        };
        let holder = |holder: &'a HolderView| HolderObject {
            server_id: holder.server_id,
            status: holder.status.as_str(),
            addresses: &holder.addresses,
        };
        let holders = view.holders.iter().map(holder).collect();
        Self {
            name: &view.name,
            state,
            closed_because: view.closed_because.as_deref(),
            holders,
            converged: None,
            applied: None,
            digest: None,
        }
    }
}

impl fmt::Display for PlacementObject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holders: Vec<String> =
            self.holders.iter().map(|holder| format!("{} {}", holder.server_id, holder.status)).collect();
        write!(f, "{}\t{}\t{}", self.name, self.state, holders.join(", "))?;
        self.closed_because.iter().try_for_each(|reason| write!(f, "\t{reason}"))
    }
}
