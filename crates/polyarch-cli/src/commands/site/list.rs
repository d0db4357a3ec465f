//! `polyarch site list`: one line for each site.

use clap::Args;
use indicatif::HumanBytes;
use polyarch_client::{Client, SiteView};
use polyarch_http::json::SiteObject;

use crate::failure::Failure;
use crate::terminal::{Output, moment, printable_line};

const HEADINGS: [&str; 9] =
    ["ID", "SITE", "LAST CONTACT", "UNSENT", "FREE DISK", "CLOCK", "CERTIFICATE", "VERSION", "ALARMS"];
/// A smaller offset can be the delay of the report.
const CLOCK_MS_MIN: u64 = 5_000;

/// Show each site's last contact, unsent writes, disk, clock, certificate, version and alarms
#[derive(Debug, Args)]
#[command(after_help = "\
The node asks the members over its links, so they can be behind NAT. Sites with problems come first. A site that is away \
has its last report, and its unsent writes are unknown.

With --json, one line per site: {\"server_id\", \"name\", \"reachable\", \"last_contact_ms\", \"unsent\", \"free_bytes\", \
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
        let mut sites = client.sites().await?;
        let mut output = Output::stdout();
        if self.json {
            sites.into_iter().try_for_each(|site| output.json(&SiteObject::from(site)))?;
            return output.flush();
        }
        sites
            .sort_by_key(|site| (site.is_current, site.report.as_ref().is_some_and(|report| report.alarms.is_empty())));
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

fn row(site: &SiteView) -> [String; 9] {
    let report = site.report.as_ref();
    let clock = |offset: i64| {
        if offset.unsigned_abs() < CLOCK_MS_MIN { "ok".to_owned() } else { format!("{:+} s", offset / 1_000) }
    };
    let contact = match site.last_contact_ms {
        _ if site.is_current => "now".to_owned(),
        _ if site.is_reachable => "now, NO REPORT".to_owned(),
        Some(time_ms) => format!("AWAY since {}", moment(time_ms)),
        None => "AWAY".to_owned(),
    };
    let cells = [
        Some(site.server_id.to_string()),
        Some(site.name.clone()),
        Some(contact),
        report.filter(|_| site.is_current).map(|report| report.unsent.to_string()),
        report.and_then(|report| report.free_bytes).map(|bytes| HumanBytes(bytes).to_string()),
        site.clock_offset_ms.map(clock),
        report.map(|report| moment(report.certificate_expiry_ms).chars().take(10).collect()),
        report.map(|report| report.version.clone()),
        report.map(|report| report.alarms.join(" ")),
    ];
    cells.map(|cell| printable_line(cell.as_deref().unwrap_or("?")))
}

/// The sentence for a member whose writes can be missing.
pub(crate) fn absence(site: &SiteView) -> String {
    let state = match site.last_contact_ms {
        _ if site.is_reachable => "has not caught up".to_owned(),
        Some(time_ms) => format!("has been away since {}", moment(time_ms)),
        None => "is away".to_owned(),
    };
    format!("{} (member {}) {state}", printable_line(&site.name), site.server_id)
}
