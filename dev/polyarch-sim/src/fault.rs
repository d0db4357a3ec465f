//! The kinds of faults, their weights, and the scenarios in which they can happen.

use crate::scenario::LogRemoval;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// A link breaks, and may be dialled again immediately.
    LoseLink,
    /// Messages from one node to another do not arrive, those the other way do.
    OneWay,
    /// A node receives no messages.
    Isolate,
    /// The nodes are partitioned into two groups.
    Halves,
    /// The path between two nodes fails and recovers several times.
    Flapping,
    /// Two linked nodes get a second link.
    DoubleLink,
    /// A link breaks with write sets in flight, which are requested again.
    LoseLinkInFeed,
    /// Messages are delayed.
    SlowNetwork,
    /// The power fails on one node.
    PowerCut,
    /// The power fails on all nodes.
    PowerCutAll,
    /// The power fails while a node writes and syncs.
    PowerCutInSync,
    /// The power fails while a node starts.
    PowerCutInRecovery,
    /// The power fails while a checkpoint is written.
    PowerCutInCheckpoint,
    /// A process is killed, and its machine keeps running.
    Kill,
    /// A sync fails; the node is restarted, and some time later the power may fail.
    SyncFails,
    /// A write fails.
    WriteFails,
    /// A disk is full for a while.
    DiskFull,
    /// A state store reopens at an earlier checkpoint.
    StateRollsBack,
    /// A state store does not open.
    StateDamaged,
    /// Bits or a page of a log segment are corrupted.
    DamageLog,
    /// A marker file is corrupted.
    DamageMarks,
    /// An incoming snapshot is corrupted.
    DamageSnapshot,
    /// The salvage from a repair is corrupted.
    DamageSalvage,
    /// A wall clock jumps ahead.
    ClockAhead,
    /// A wall clock jumps back.
    ClockBack,
    /// A wall clock stops.
    ClockFreeze,
    /// A wall clock oscillates, sometimes by hours.
    ClockStrobe,
    /// A machine is suspended.
    Pause,
    /// An operator takes a link down.
    OperatorCut,
    /// A node restarts from an older image of its disk. Some images are reused.
    SetBack,
    /// All nodes restart from older disk images of different ages.
    SetBackAll,
    /// A node restarts with an empty disk.
    LoseDisk,
    /// A copy of a node's disk is started on another machine, while the original keeps running.
    Clone,
    /// A node deletes all log that its store does not need, even if other members are missing it.
    CutLog,
    /// All nodes delete their log in that way.
    CutAllLogs,
    /// The power fails while a node merges a snapshot.
    PowerCutInJoin,
    /// The power fails while a node installs a snapshot.
    PowerCutInAdoption,
    /// A node's process ends while it sends a snapshot.
    KillDonor,
    /// A node's process ends while it receives a snapshot.
    KillReceiver,
}

impl Fault {
    /// Whether the fault can happen in a scenario with this log removal policy.
    pub(crate) fn happens_with(self, removal: LogRemoval) -> bool {
        match self {
            // After these faults, a node needs log again that every member already had.
            Self::SetBack | Self::SetBackAll | Self::LoseDisk | Self::Clone | Self::StateDamaged => {
                removal != LogRemoval::WhatAllHave
            }
            Self::DamageLog | Self::DamageMarks | Self::DamageSnapshot | Self::DamageSalvage => {
                removal != LogRemoval::WhatAllHave
            }
            Self::CutLog
            | Self::CutAllLogs
            | Self::PowerCutInJoin
            | Self::PowerCutInAdoption
            | Self::KillDonor
            | Self::KillReceiver => removal == LogRemoval::Cuts,
            _ => true,
        }
    }

    /// Whether the fault can lose an acknowledged write.
    pub(crate) fn may_destroy(self) -> bool {
        let is_of_disk = matches!(self, Self::SetBack | Self::SetBackAll | Self::LoseDisk | Self::Clone);
        is_of_disk || self == Self::StateDamaged || self.may_need_snapshots()
    }

    /// Whether recovery may need a snapshot, because a repair starts a new log.
    pub(crate) fn may_need_snapshots(self) -> bool {
        matches!(self, Self::DamageLog | Self::DamageMarks | Self::DamageSnapshot | Self::DamageSalvage)
    }
}

/// All kinds of faults, with their weights.
pub const FAULTS: [(Fault, u64); 39] = [
    (Fault::LoseLink, 8),
    (Fault::OneWay, 5),
    (Fault::Isolate, 8),
    (Fault::Halves, 6),
    (Fault::Flapping, 4),
    (Fault::DoubleLink, 4),
    (Fault::LoseLinkInFeed, 6),
    (Fault::SlowNetwork, 4),
    (Fault::PowerCut, 8),
    (Fault::PowerCutAll, 2),
    (Fault::PowerCutInSync, 8),
    (Fault::PowerCutInRecovery, 3),
    (Fault::PowerCutInCheckpoint, 10),
    (Fault::Kill, 6),
    (Fault::SyncFails, 5),
    (Fault::WriteFails, 2),
    (Fault::DiskFull, 6),
    (Fault::StateRollsBack, 4),
    (Fault::StateDamaged, 2),
    (Fault::DamageLog, 8),
    (Fault::DamageMarks, 2),
    (Fault::DamageSnapshot, 4),
    (Fault::DamageSalvage, 3),
    (Fault::ClockAhead, 3),
    (Fault::ClockBack, 3),
    (Fault::ClockFreeze, 3),
    (Fault::ClockStrobe, 3),
    (Fault::Pause, 5),
    (Fault::OperatorCut, 2),
    (Fault::SetBack, 6),
    (Fault::SetBackAll, 1),
    (Fault::LoseDisk, 1),
    (Fault::Clone, 4),
    (Fault::CutLog, 12),
    (Fault::CutAllLogs, 16),
    (Fault::PowerCutInJoin, 5),
    (Fault::PowerCutInAdoption, 5),
    (Fault::KillDonor, 6),
    (Fault::KillReceiver, 5),
];
