//! `polyarch site list`: one line for each site.

use clap::Args;
use indicatif::HumanBytes;
use polyarch_client::{Client, MemberStatus, SiteRow, SiteState, SiteView};
use polyarch_http::json::SiteObject;

use crate::failure::Failure;
use crate::terminal::{Output, moment, printable_line};

const HEADINGS: [&str; 11] = [
    "ID",
    "SITE",
    "TRUST",
    "STATE",
    "LAST CONTACT",
    "UNSENT",
    "FREE DISK",
    "CLOCK",
    "CERTIFICATE",
    "VERSION",
    "ALARMS",
];
/// A smaller offset can be the delay of the report.
const CLOCK_MS_MIN: u64 = 5_000;

/// Show each site's state, last contact, unsent writes, disk, clock, certificate, version and alarms
#[derive(Debug, Args)]
#[command(after_help = "\
The node asks the members over its links, so they can be behind NAT. Sites with problems come first. A site that is away \
has its last report, and its unsent writes are unknown. A member with full trust can change anything in the cluster.

States:
  invited    no machine has used the site's last invitation
  expired    that invitation has expired; run `site invite --replace`
  joining    the machine is loading its data
  active     it accepts writes
  draining   it rejects writes, and sends its last ones
  drained    it rejects writes, and a hub has all; `node rejoin` undoes that
  revoked    its last key is revoked
  removed    it is no longer a member

With --json, one line per site: {\"server_id\", \"name\", \"state\", \"restricted\", \"reachable\", \"last_contact_ms\", \"unsent\", \"free_bytes\", \
\"clock_offset_ms\", \"certificate_expiry_ms\", \"version\", \"alarms\"}

Example:
  polyarch site list")]
pub(crate) struct List {
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl List {
    pub(super) async fn run(&self, client: &Client) -> Result<(), Failure> {
        let mut sites = client.site_table().await?;
        let mut output = Output::stdout();
        if self.json {
            sites.into_iter().try_for_each(|site| output.json(&SiteObject::from(site)))?;
            return output.flush();
        }
        sites.sort_by_key(urgency);
        let rows: Vec<_> = [HEADINGS.map(str::to_owned)].into_iter().chain(sites.iter().map(row)).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..HEADINGS.len()).map(width).collect();
        for row in &rows {
            let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}")).collect();
            output.line(cells.join("  ").trim_end())?;
        }
        output.flush()
    }
}

/// Problems come first, and closed sites last.
fn urgency(SiteRow { site, state, alarms, .. }: &SiteRow) -> u8 {
    match state {
        Some(SiteState::Member(MemberStatus::Removed)) if alarms.is_empty() => 3,
        _ if !site.is_current => 0,
        None | Some(SiteState::Member(MemberStatus::Active)) if alarms.is_empty() => 2,
        _ => 1,
    }
}

fn row(SiteRow { site, state, alarms, is_restricted, .. }: &SiteRow) -> [String; 11] {
    let report = site.report.as_ref();
    let clock = |offset: i64| {
        if offset.unsigned_abs() < CLOCK_MS_MIN { "ok".to_owned() } else { format!("{:+} s", offset / 1_000) }
    };
    let contact = match site.last_contact_ms {
        _ if site.is_current => "now".to_owned(),
        _ if site.is_reachable => "now, NO REPORT".to_owned(),
        Some(time_ms) => format!("AWAY since {}", moment(time_ms)),
        None if state.is_some_and(|state| !is_expected(state)) => "-".to_owned(),
        None => "AWAY".to_owned(),
    };
    let cells = [
        Some(site.server_id.to_string()),
        Some(site.name.clone()),
        Some(if *is_restricted { "restricted" } else { "full" }.to_owned()),
        state.map(|state| state.as_str().to_owned()),
        Some(contact),
        report.filter(|_| site.is_current).map(|report| report.unsent.to_string()),
        report.and_then(|report| report.free_bytes).map(|bytes| HumanBytes(bytes).to_string()),
        site.clock_offset_ms.map(clock),
        report.map(|report| moment(report.certificate_expiry_ms).chars().take(10).collect()),
        report.map(|report| report.version.clone()),
        Some(alarms.join(" ")),
    ];
    cells.map(|cell| printable_line(cell.as_deref().unwrap_or("?")))
}

/// Whether a site in this state should be linked.
fn is_expected(state: SiteState) -> bool {
    matches!(state, SiteState::Member(status) if !status.has_left())
}

/// The restricted sites that should be linked and are not. None for a login that may not list sites.
pub(crate) async fn absent_sites(client: &Client) -> Vec<SiteView> {
    let rows = client.root().known_site_table().await.unwrap_or_default();
    let is_absent = |row: &SiteRow| row.is_restricted && !row.site.is_reachable && row.state.is_some_and(is_expected);
    rows.into_iter().filter(is_absent).map(|row| row.site).collect()
}

/// The sentence for a member whose writes can be missing.
pub(crate) fn absence(site: &SiteView) -> String {
    let state = match site.last_contact_ms {
        _ if site.is_reachable => "has not responded in time".to_owned(),
        Some(time_ms) => format!("has been away since {}", moment(time_ms)),
        None => "is away".to_owned(),
    };
    format!("{} (member {}) {state}", printable_line(&site.name), site.server_id)
}
