//! Members that rejoin: after a long absence, from an old image, with corrupt files, or while another member stays
//! offline.
//!
//! `POLYARCH_REJOIN_KEYS` sets how many keys are written while a member is offline (default 10,000),
//! `POLYARCH_REJOIN_KILLS` how often a donor or the receiver of a snapshot is killed (default 4), and
//! `POLYARCH_REJOIN_CUTS` how often a member is cut off in a history of conflicts (default 2).

mod catch_up;
mod conflicts;
mod damage;
mod forged;
mod forks;
mod images;
mod load;
mod offline;
mod poison;
mod repair;
mod retention;

use std::time::Duration;

use crate::{turn, turn_alone};

/// How long nodes may take to converge after the last write.
const EQUAL_WITHIN: Duration = Duration::from_secs(60);
