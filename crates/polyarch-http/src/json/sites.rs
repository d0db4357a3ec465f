//! The table of sites.

use polyarch_model::api::sites::{SiteRow, SiteView};
use serde::Serialize;
use utoipa::ToSchema;

/// A member with its last report. The values of the report are null if it has sent none.
#[derive(Debug, Serialize, ToSchema)]
pub struct SiteObject {
    server_id: u32,
    name: String,
    /// `invited`, `expired`, `joining`, `active`, `draining`, `drained`, `revoked` or `removed`.
    state: Option<String>,
    /// Whether the site only follows the root.
    restricted: bool,
    reachable: bool,
    last_contact_ms: Option<u64>,
    /// The write sets that only this site has. Null unless it has just reported.
    unsent: Option<u64>,
    free_bytes: Option<u64>,
    clock_offset_ms: Option<i64>,
    /// When the first of its own and its gateways' certificates expires.
    certificate_expiry_ms: Option<u64>,
    version: Option<String>,
    /// The names of its active alarms, in the root and in its placements.
    alarms: Vec<String>,
}

impl From<SiteView> for SiteObject {
    fn from(site: SiteView) -> Self {
        SiteRow::new(site, None).into()
    }
}

impl From<SiteRow> for SiteObject {
    fn from(SiteRow { site, state, alarms, is_restricted, .. }: SiteRow) -> Self {
        let report = site.report.as_ref();
        Self {
            server_id: site.server_id,
            name: site.name,
            state: state.map(|state| state.as_str().to_owned()),
            restricted: is_restricted,
            reachable: site.is_reachable,
            last_contact_ms: site.last_contact_ms,
            unsent: report.filter(|_| site.is_current).map(|report| report.unsent),
            free_bytes: report.and_then(|report| report.free_bytes),
            clock_offset_ms: site.clock_offset_ms,
            certificate_expiry_ms: report.map(|report| report.certificate_expiry_ms),
            version: report.map(|report| report.version.clone()),
            alarms,
        }
    }
}
