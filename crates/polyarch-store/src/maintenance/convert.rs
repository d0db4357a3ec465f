//! Offline conversion of a state store to another backend.
//!
//! The copy is built next to the original and installed in one durable step, like the result of a snapshot merge. After a
//! crash the directory therefore has one of the two, and the next open removes the other. Nothing outside `state/` changes.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use crate::files::{Directory, Files};
use crate::lock::DirectoryLock;
use crate::maintenance::usage::DiskUsage;
use crate::open::{OpenError, check_no_repair};
use crate::snapshot::merge::NextState;
use crate::state::{
    BATCH_DISK_BYTES, CopyProgress, DiskState, ScanRange, StateBackend, StateConfig, StateDirectory, StateError,
    StateOpener, StateStore, Succession, copy,
};

/// The step that a conversion is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConvertPhase {
    /// The records are counted.
    Counting,
    /// The records are written to the new state store.
    Copying,
    /// The new state store is read back.
    Verifying,
}

/// The progress of a conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConvertProgress {
    /// The current step.
    pub phase: ConvertPhase,
    /// The records that this step has processed.
    pub records: u64,
    /// All records; `None` while they are counted.
    pub total: Option<u64>,
}

/// The result of a conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Converted {
    /// The previous backend; `None` if there was no state store. If it is the requested one, nothing was copied.
    pub from: Option<StateBackend>,
    /// The records that were copied, including those of the conflict ledger.
    pub records: u64,
    /// The disk space of the state store before the conversion.
    pub bytes_before: u64,
    /// The disk space of the state store afterwards.
    pub bytes_after: u64,
}

/// Why a state store was not converted. The directory is usable, and the conversion can be repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConvertError {
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A state store cannot be read or written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The disk has no space for the copy.
    #[error("not enough disk space for a second copy of the state store; nothing was changed")]
    NoSpace,
    /// The caller stopped the conversion.
    #[error("the conversion was stopped; nothing was changed")]
    Stopped,
}

/// Converts the state store of a data directory to the backend `to`. `config.backend` is ignored. `may_continue` is
/// called regularly, and stops the conversion by returning false.
///
/// # Errors
/// See [`ConvertError`].
pub fn convert(
    directory: &Path,
    config: &StateConfig,
    to: StateBackend,
    mut may_continue: impl FnMut(ConvertProgress) -> bool,
) -> Result<Converted, ConvertError> {
    convert_directory(directory, config, to, &mut may_continue)
}

/// Not generic, so that the backends are not compiled again in the caller's crate.
fn convert_directory(
    directory: &Path,
    config: &StateConfig,
    to: StateBackend,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<Converted, ConvertError> {
    if !to.is_built() {
        return Err(StateError::NotBuilt(to).into());
    }
    let _lock = DirectoryLock::acquire(directory).map_err(OpenError::from)?;
    check_no_repair(directory)?;
    let opener = |backend| StateDirectory::on_disk(directory, StateConfig { backend: Some(backend), ..config.clone() });
    let from = StateBackend::of_current_state(directory).map_err(StateError::io("found"))?;
    // This also removes what an interrupted conversion left.
    let source = opener(from.unwrap_or(to)).open()?;
    let (bytes_before, succession) = (DiskUsage::of(directory).state_bytes, opener(to).succession());
    let records = match from.is_some_and(|from| from != to) {
        true => replace(&source, ScanRange::with_ledger(), Arc::clone(&succession), directory, may_continue)?,
        false => 0,
    };
    drop(source);
    succession.remove_previous()?;
    Ok(Converted { from, records, bytes_before, bytes_after: DiskUsage::of(directory).state_bytes })
}

/// Copies a range of `source` to its successor and installs that. Returns the number of records.
pub(super) fn replace(
    source: &DiskState,
    range: ScanRange,
    succession: Arc<dyn Succession<DiskState>>,
    directory: &Path,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<u64, ConvertError> {
    let data = Directory::unopened(directory);
    let total = count(source, &range, may_continue)?;
    let mut check = |progress| {
        let (phase, records) = match progress {
            CopyProgress::Writing { records, .. } => (ConvertPhase::Copying, records),
            CopyProgress::Verified(records) => (ConvertPhase::Verifying, records),
        };
        if phase == ConvertPhase::Copying && data.free_bytes().is_some_and(|free| free < BATCH_DISK_BYTES) {
            return Err(ConvertError::NoSpace);
        }
        may_continue(ConvertProgress { phase, records, total: Some(total) }).then_some(()).ok_or(ConvertError::Stopped)
    };
    check(CopyProgress::Writing { records: 0, batch_bytes: 0 })?;
    let next = NextState::begin(succession)?;
    copy(source, &*next.state(), range, check)?;
    next.adopt()?;
    Ok(total)
}

fn count(
    state: &DiskState,
    range: &ScanRange,
    may_continue: &mut dyn FnMut(ConvertProgress) -> bool,
) -> Result<u64, ConvertError> {
    let (mut records, mut is_stopped) = (0, false);
    state.weigh(range, &mut |_, _| {
        records += 1;
        is_stopped = !may_continue(ConvertProgress { phase: ConvertPhase::Counting, records, total: None });
        if is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if is_stopped { Err(ConvertError::Stopped) } else { Ok(records) }
}
