//! Changes of all clocks at once. Receipts last ten minutes, which is longer than any run.

use crate::fault::Fault;
use crate::node::LONG_WAIT_MS;
use crate::world::World;

/// The offsets that all clocks are set to, with weights. The first is a correction.
const OFFSETS_MS: [(i64, u64); 4] = [(0, 4), (900_000, 1), (7_200_000, 2), (365 * 86_400_000, 1)];

impl World {
    /// Lets the lifetime of receipts pass, or sets all wall clocks. Returns what has happened.
    pub(super) fn change_all_clocks(&mut self) -> String {
        self.clocks_were_far_off = true;
        *self.report.faults.entry(Fault::ClockAhead).or_default() += 1;
        if self.rng.chance(700) {
            self.nodes.iter_mut().for_each(|node| node.clock.wait_long());
            return format!("{LONG_WAIT_MS} ms pass");
        }
        let offset_ms = self.rng.weighted(&OFFSETS_MS);
        self.nodes.iter_mut().for_each(|node| node.clock.offset_ms = offset_ms);
        format!("all clocks are off by {offset_ms} ms")
    }
}
