//! The page of alarms, from the guides that `polyarch alarms --explain` prints. `tests/tidy/alarms.rs` checks that each
//! alarm has one.

use polyarch_cli::ALARM_GUIDES;

use crate::markdown::{Page, linked};

const ORIGIN: &str = "`crates/polyarch-cli/src/alarm_guide.rs`";

const INTRODUCTION: &str = "\
[`polyarch alarms`](commands.md#polyarch-alarms) lists the active alarms of all members. For alarms that have ended, run \
`polyarch events --all-nodes --alarms`. `polyarch alarms --explain NAME` describes an alarm offline.

The command itself derives `behind`, `no-answer`, `not-joined`, `not-reached` and `separate-clusters` from the members' \
responses. These are in no event log and not in `polyarch_active_alarms`, so also use the \
[alert rules](../operations/metrics.md).

Below, `--node ADDRESS` and `--config FILE` name the node that raised the alarm, unless the text names another. See also \
[troubleshooting](../operations/troubleshooting.md).";

pub(crate) fn page() -> Result<String, String> {
    let mut page = Page::new("Alarms", ORIGIN);
    page.add(INTRODUCTION);
    for guide in ALARM_GUIDES {
        if [guide.meaning, guide.risk, guide.action].contains(&"") {
            return Err(format!("the alarm `{}` needs a meaning, a risk and an action in {ORIGIN}", guide.name));
        }
        page.add(format!("## {}", guide.name));
        page.add(linked(guide.meaning));
        page.add(format!("**At risk:** {}", linked(guide.risk)));
        page.add(format!("**Action:** {}", linked(guide.action)));
        page.add(linked(guide.notes));
    }
    Ok(page.into_text())
}
