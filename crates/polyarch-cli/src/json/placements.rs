//! The objects of `placement`, and the placements in `status`.

use std::fmt;

use polyarch_client::{HolderView, PlacementView};
use serde::Serialize;

/// `placement create`
#[derive(Debug, Serialize)]
pub(crate) struct CreatedObject<'a> {
    pub(crate) name: &'a str,
    pub(crate) created: bool,
}

/// A line of `placement list`.
#[derive(Debug, Serialize)]
pub(crate) struct PlacementObject<'a> {
    name: &'a str,
    /// At the responding node: `open`, `closed` or `not held`.
    state: &'static str,
    closed_because: Option<&'a str>,
    holders: Vec<HolderObject<'a>>,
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
        Self { name: &view.name, state, closed_because: view.closed_because.as_deref(), holders }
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
