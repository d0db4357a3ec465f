//! The metrics of all sites, at a hub.

use polyarch_model::api::sites::SiteView;

use super::text::Exposition;

/// Sites.
///
/// Only the hubs of a star have these metrics. They ask each member every 30 s, and keep the last report of one that is
/// away. The label `member` is its server id.
pub(super) fn register(sites: &[SiteView], text: &mut Exposition) {
    let reports = || sites.iter().filter_map(|site| Some((site.server_id, site.report.as_ref()?)));
    let version = |site: &SiteView| site.report.as_ref().map(|report| report.version.clone()).unwrap_or_default();
    text.gauge("polyarch_site_info", "Always 1, with the site's name and version.").by_all(
        ["member", "name", "version"],
        sites.iter().map(|site| ([site.server_id.to_string(), site.name.clone(), version(site)], 1)),
    );
    text.gauge("polyarch_site_reachable", "1 if links lead to the site.")
        .by("member", sites.iter().map(|site| (site.server_id, u64::from(site.is_reachable))));
    text.gauge("polyarch_site_last_contact_timestamp_seconds", "When they last did.")
        .by("member", sites.iter().filter_map(|site| Some((site.server_id, site.last_contact_ms? / 1_000))));
    text.gauge("polyarch_site_unsent_write_sets", "Write sets that only the site had at its last report.")
        .by("member", reports().map(|(id, report)| (id, report.unsent.min(u32::MAX.into()))));
    text.gauge("polyarch_site_disk_free_bytes", "Free space of the site's disk.")
        .by("member", reports().filter_map(|(id, report)| Some((id, report.free_bytes? as f64))));
    text.gauge(
        "polyarch_site_clock_offset_seconds",
        "How far the site's clock is ahead, less the delay of its report.",
    )
    .by("member", sites.iter().filter_map(|site| Some((site.server_id, site.clock_offset_ms? as f64 / 1e3))));
    text.gauge("polyarch_site_certificate_expiry_timestamp_seconds", "When the site's first certificate expires.")
        .by("member", reports().map(|(id, report)| (id, report.certificate_expiry_ms / 1_000)));
    let alarms =
        reports().flat_map(|(id, report)| report.alarms.iter().map(move |name| ([id.to_string(), name.clone()], 1)));
    text.gauge("polyarch_site_alarm", "1 for each active alarm of the site, in its root or a placement.")
        .by_all(["member", "name"], alarms);
}
