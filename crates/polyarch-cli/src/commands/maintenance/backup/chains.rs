//! The chains of the root and of each placement in a sequence of backups, and the options that stop them early.

use clap::Args;
use jiff::Timestamp;
use polyarch_client::PlacementName;
use polyarch_crdt::Dot;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::{BackupChain, BackupLink, BackupManifest, ChainError, StopPoint};

use super::set::{BackupSet, Part};
use crate::failure::Failure;
use crate::terminal::{counted, moment, note};
use crate::times::{now_ms, parse_stop_time};

/// The words after the name of a placement that [`is_outdated`].
pub(crate) const OUTDATED: &str = "is outdated, because the last backup omits it";
/// A timestamp that is further after the end of its backup shows that a clock was wrong.
const AHEAD_MS_MAX: u64 = 10_000;

/// The point at which a recovery stops.
#[derive(Debug, Clone, Args)]
pub(crate) struct StopArguments {
    /// Omit the writes after this time, and all that depend on them: 14:03, 'yesterday 14:03', '2026-03-02
    /// 14:03:20', or an age such as 1h30m. UTC, unless it has a zone such as +01:00 or Europe/Berlin
    #[arg(long, value_name = "TIME", value_parser = parse_stop_time, conflicts_with = "before")]
    until: Option<u64>,
    /// Omit this write, the later ones, and all that depend on them; can be repeated
    #[arg(long, value_name = "GTID")]
    before: Vec<Dot>,
    /// Whether `--before` names a mistake that is to be undone in a running cluster.
    #[arg(skip)]
    pub(crate) undoes: bool,
    /// Whether `--until` may be after the end of the backups, or omit writes by a wrong timestamp.
    #[arg(skip)]
    pub(crate) allows_partial: bool,
}

/// The backups of the root or of one placement. If no log could continue the chain of a placement, the increment has a full
/// backup of it, which begins another chain.
pub(crate) struct Chains {
    /// The last chain, or the one that has the stop point.
    pub(crate) chosen: BackupChain,
    /// Oldest first.
    earlier: Vec<BackupChain>,
}

impl Chains {
    /// Whether a stop point is set, and the backups do not end before it.
    pub(crate) fn reaches_stop(&self) -> bool {
        reaches_stop(&self.chosen)
    }

    /// Stops the last chain that has the stop point. Returns the time of the first omitted write set.
    fn stop_at(&mut self, point: &StopPoint) -> Result<Option<u64>, ChainError> {
        let stopped = stop_chain(&mut self.chosen, point);
        if !matches!(stopped, Err(ChainError::StopInFull { .. })) {
            return stopped;
        }
        while let Some(mut chain) = self.earlier.pop() {
            match stop_chain(&mut chain, point) {
                Err(ChainError::StopInFull { .. }) => {}
                Ok(_) if !reaches_stop(&chain) => break,
                result => {
                    self.chosen = chain;
                    return result;
                }
            }
        }
        stopped
    }
}

impl StopArguments {
    pub(crate) fn is_given(&self) -> bool {
        self.until.is_some() || !self.before.is_empty()
    }

    /// Stops the chains. No causal order spans two of them, so those without any of the GTIDs stop at its time.
    pub(crate) fn apply(&self, chains: Vec<&mut Chains>) -> Result<(), Failure> {
        let holds = |chain: &Chains, dot: Dot| chain.chosen.heads().applied().includes(dot);
        if let Some(dot) = self.before.iter().find(|dot| !chains.iter().any(|chain| holds(chain, **dot))) {
            return Err(Failure::usage(format_args!("the backups do not contain {dot}"))
                .hint("check the GTID and its placement, or take an increment with `polyarch backup --since`"));
        }
        let end_ms = chains.iter().filter_map(|chain| completed_ms(chain.chosen.links().last()?)).max();
        let dots = self.before.clone();
        let point = if self.undoes { StopPoint::Undo(dots) } else { StopPoint::Before(dots) };
        let mut until = self.until;
        let mut others = Vec::new();
        for chain in chains {
            if !self.before.iter().any(|dot| holds(chain, *dot)) {
                others.push(chain);
            } else if let Some(unix_ms) = stop(chain, &point)? {
                until = Some(unix_ms.saturating_sub(1).min(until.unwrap_or(u64::MAX)));
            }
        }
        let Some(until) = until else { return Ok(()) };
        let ends = end_ms.filter(|_| self.until.is_some());
        if let Some(end_ms) = ends {
            note(&format!("the stop point is {}, and the backups end at {}", moment(until), moment(end_ms)));
        }
        let mut omits = false;
        for chain in others {
            omits |= stop(chain, &StopPoint::Until(until))?.is_some();
            if self.until.is_some() && !self.allows_partial {
                check_timestamps(&chain.chosen)?;
            }
        }
        if ends.is_some_and(|end_ms| end_ms < until) && !omits && !self.allows_partial {
            return Err(Failure::refused("the backups end before the stop point; nothing was changed").hint(
                "add the later increments, or check the time, which is UTC unless it has a zone. --allow-partial \
                 accepts the end of the backups",
            ));
        }
        Ok(())
    }
}

/// The backups of a placement, or with `None` those on top.
pub(crate) fn parts_of<'a>(sets: &'a [BackupSet], placement: Option<&PlacementName>) -> Vec<&'a Part> {
    let part_of = |set: &'a BackupSet| match placement {
        Some(name) => set.placements.get(name),
        None => Some(&set.top),
    };
    sets.iter().filter_map(part_of).collect()
}

/// The backups that `--placement` selects. They can also be backups of only that placement, which do not name it.
pub(crate) fn selected<'a>(sets: &'a [BackupSet], placement: Option<&PlacementName>) -> Result<Vec<&'a Part>, Failure> {
    let Some(name) = placement else { return Ok(parts_of(sets, None)) };
    let part_of = |set: &'a BackupSet| set.placements.get(name).or_else(|| Some(&set.top).filter(|top| !is_root(top)));
    let parts: Vec<&Part> = sets.iter().filter_map(part_of).collect();
    if parts.is_empty() {
        return Err(Failure::usage(format_args!("the backups do not contain placement `{name}`")));
    }
    Ok(parts)
}

/// Whether the last backup omits a placement that the cluster still had.
pub(crate) fn is_outdated(sets: &[BackupSet], name: &PlacementName) -> bool {
    sets.last()
        .is_some_and(|last| is_root(&last.top) && !last.placements.contains_key(name) && !last.shows_deletion(name))
}

/// Verifies the backups of the root or of one placement, of which there must be at least one.
pub(crate) fn verified(parts: &[&Part]) -> Result<Chains, ChainError> {
    let links: Result<Vec<_>, _> = parts.iter().map(|part| BackupLink::verify(&part.directory, &part.name)).collect();
    linked(links?)
}

/// The chains of at least one backup.
pub(crate) fn linked(links: Vec<BackupLink>) -> Result<Chains, ChainError> {
    let mut earlier = Vec::new();
    let mut links = links.into_iter();
    let mut chain = BackupChain::new(links.next().expect("the caller passes a backup"))?;
    for link in links {
        let is_same = link.manifest().cluster_id == chain.full().manifest().cluster_id;
        if is_same && chain.cluster_id().is_of_placement() && !link.manifest().incremental {
            earlier.push(std::mem::replace(&mut chain, BackupChain::new(link)?));
        } else {
            chain.push(link)?;
        }
    }
    Ok(Chains { chosen: chain, earlier })
}

fn stop_chain(chain: &mut BackupChain, point: &StopPoint) -> Result<Option<u64>, ChainError> {
    if let Some(unix_ms) = completed_ms(chain.full()) {
        chain.set_full_time(unix_ms);
    }
    Ok(chain.stop_at(point)?.map(|hlc| hlc.millis()))
}

fn reaches_stop(chain: &BackupChain) -> bool {
    let end_ms = chain.links().last().and_then(completed_ms);
    chain.omitted() > 0 || chain.stop_ms().zip(end_ms).is_some_and(|(stop_ms, end_ms)| stop_ms <= end_ms)
}

/// Rejects a stop time that omits a write only because a fast clock has dated it after its own backup.
fn check_timestamps(chain: &BackupChain) -> Result<(), Failure> {
    for (dot, hlc) in chain.first_omitted() {
        // The backup's own time can be from the same clock.
        let ends = chain.links().filter(|link| link.includes(*dot)).filter_map(completed_ms);
        let end_ms = ends.fold(now_ms(), u64::min);
        if hlc.millis() > end_ms + AHEAD_MS_MAX {
            let [written, ended] = [hlc.millis(), end_ms].map(moment);
            return Err(Failure::refused(format_args!(
                "a clock was wrong: {dot} has the time {written}, but was in a backup by {ended}. The stop point \
                 could therefore omit earlier writes; nothing was changed"
            ))
            .hint("stop at a GTID with --before. --allow-partial omits that write, and all that depend on it"));
        }
    }
    Ok(())
}

/// The latest time at which a backup can have been completed, in Unix milliseconds.
fn completed_ms(link: &BackupLink) -> Option<u64> {
    let completed: Timestamp = link.manifest().time.parse().ok()?;
    // The manifest's time is rounded down to a second.
    Some(u64::try_from(completed.as_second() + 1).unwrap_or(0) * 1_000)
}

/// Returns the time of the first omitted write set.
fn stop(chains: &mut Chains, point: &StopPoint) -> Result<Option<u64>, Failure> {
    let first_ms = chains.stop_at(point)?;
    let chain = &chains.chosen;
    let name = chain.full().name().display();
    note(&match first_ms {
        Some(unix_ms) => {
            let omitted = counted(chain.omitted(), "write set");
            format!("omitting {omitted} of the chain of {name}; the first is of {}", moment(unix_ms))
        }
        None => format!("the chain of {name} has no write after the stop point"),
    });
    Ok(first_ms)
}

fn is_root(part: &Part) -> bool {
    let manifest = BackupManifest::read(&part.directory).ok().flatten();
    let id = manifest.and_then(|manifest| u128::from_str_radix(&manifest.cluster_id, 16).ok());
    id.is_some_and(|id| !ClusterId(id).is_of_placement())
}

impl From<ChainError> for Failure {
    fn from(error: ChainError) -> Self {
        match error {
            ChainError::Verify(error) => error.into(),
            ChainError::Snapshot(error) => error.into(),
            ChainError::SecondFull(_) => Self::usage(error),
            _ => Self::refused(error),
        }
    }
}
