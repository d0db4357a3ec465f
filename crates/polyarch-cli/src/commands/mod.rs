//! The commands, in one folder per subject.

pub(crate) mod certs;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod conflicts;
pub(crate) mod data;
pub(crate) mod dev;
mod gateways;
pub(crate) mod maintenance;
mod man_page;
pub(crate) mod probe;
pub(crate) mod serve;
pub(crate) mod shell;
pub(crate) mod site;
pub(crate) mod user;

use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Profile, Session, SiteView, Written};

use crate::failure::Failure;
use crate::fan_out::should_run;
use crate::json::WrittenObject;
use crate::terminal::{Output, answer, note};

/// How long a command waits for all members before it prints what it is waiting for.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// With `--json`, prints the result of a write. The write stands even if printing fails.
fn print_written(written: &Written, json: bool) -> Result<(), Failure> {
    if !json {
        return Ok(());
    }
    let mut output = Output::stdout();
    let printed = output.json(&WrittenObject::from(written)).and_then(|()| output.flush());
    printed.map_err(|failure| failure.after("the write succeeded"))
}

/// Waits until every member but an absent restricted site has a change that the session wrote, and then prints it.
async fn announce(session: &Session, written: &Written, json: bool) -> Result<(), Failure> {
    if let Some(absent) = absent_holders(session).await {
        let ids: Vec<u32> = absent.iter().map(|site| site.server_id).collect();
        if !certs::revoke::await_all_but(session, &ids, Duration::from_millis(Profile::TIMEOUT_MS_DEFAULT)).await? {
            absent
                .iter()
                .for_each(|site| note(&format!("{}, and gets the change with its next link", site::absence(site))));
        }
        return print_written(written, json);
    }
    let mut wait = pin!(session.synchronize());
    let result = match tokio::time::timeout(QUIET_WAIT, &mut wait).await {
        Ok(result) => result,
        Err(_) => {
            note("waiting until every member has the change; Ctrl-C stops waiting, and the change stands");
            wait.await
        }
    };
    result.map_err(|error| Failure::unannounced(&error))?;
    print_written(written, json)
}

/// The restricted sites that hold the client's placement and are away, if there are any.
async fn absent_holders(client: &Client) -> Option<Vec<SiteView>> {
    client.placement_name()?;
    let mut holders = client.status().await.ok()?.peers;
    holders.retain(|peer| should_run(peer) && !peer.reachable);
    holders.first()?;
    let sites =
        client.root().known_site_table().await.ok()?.into_iter().filter(|row| row.is_restricted).map(|row| row.site);
    let absent: Vec<_> = sites.filter(|site| holders.iter().any(|peer| peer.server_id == site.server_id)).collect();
    (!absent.is_empty()).then_some(absent)
}

/// Asks on a terminal before all data of a keyspace is deleted, and fails without one. `effect` precedes the keyspace.
async fn confirm_deletion(effect: &str, keyspace: &str) -> Result<(), Failure> {
    confirm_by_name(&format!("{effect} keyspace `{keyspace}` on all members"), keyspace).await
}

/// Prints a warning on a terminal, and asks for a name. Fails without a terminal.
async fn confirm_by_name(warning: &str, name: &str) -> Result<(), Failure> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Err(Failure::usage(format_args!("{warning}; nothing was changed")).hint("pass --yes to proceed"));
    }
    note(&format!("{warning}. Type `{name}` to proceed:"));
    if answer().await?.is_some_and(|line| line.trim() == name) {
        Ok(())
    } else {
        Err(Failure::usage("not confirmed; nothing was changed"))
    }
}

/// A running count on standard error. It is drawn only on a terminal, and cleared when it is dropped.
fn spinner(label: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {msg}: {human_pos}  {elapsed}").expect("the template is valid");
    let progress =
        ProgressBar::new_spinner().with_style(style).with_message(label).with_finish(ProgressFinish::AndClear);
    if !progress.is_hidden() {
        progress.enable_steady_tick(Duration::from_millis(100));
    }
    progress
}
