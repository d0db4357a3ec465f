//! The writes that `--run` selects.

use polyarch_client::{Dot, KeyspaceId};
use polyarch_model::model::write_set::WriteSet;
use polyarch_transfer::bulk::RunId;
use polyarch_undo::History as _;

use super::NO_MATCH;
use super::history::History;
use crate::failure::Failure;
use crate::terminal::warn;

pub(super) async fn writes_of(runs: &[RunId], history: &History) -> Result<Vec<Dot>, Failure> {
    let mut dots = Vec::new();
    for run in runs {
        if history.unselectable_until_ms.is_some_and(|until_ms| run.start_ms() <= until_ms) {
            return Err(Failure::refused(format_args!("run {run} began before the log; nothing was changed"))
                .hint("pass a backup from before the run with --from-backup, or try another --node"));
        }
        let earlier = dots.len();
        let mut has_first = false;
        let mut select = |write_set: WriteSet| {
            if let Some(number) = run.number_of(&write_set) {
                has_first |= number == 1;
                // An import also writes the keys that it does not change.
                let has_data = write_set.changes.iter().any(|change| change.keyspace != KeyspaceId::RECEIPTS);
                dots.extend(has_data.then_some(write_set.dot));
            }
        };
        history.read_log(&mut select).await?;
        // The id has the time of another clock than the log. But the node can also have rejected the first write.
        if dots.len() > earlier && !has_first && history.unselectable_until_ms.is_some() {
            let remedy = "compare the counts, or pass a backup from before the run with --from-backup";
            warn(&format!("the log may begin inside run {run}, so that only a part is reverted; {remedy}"));
        }
        if dots.len() == earlier && runs.len() > 1 {
            warn(&format!("run {run} has no writes here"));
        }
    }
    if dots.is_empty() && !runs.is_empty() {
        return Err(Failure::not_found(format_args!("{NO_MATCH} --run; nothing was changed"))
            .hint("check the id, and pass the run's --placement"));
    }
    Ok(dots)
}
