//! The number of pages that the sweeper takes in one step.
//!
//! Each page with much garbage adds a page to every later step of its keyspace. Pages without garbage do not slow the
//! sweeper down again, or it would never reach the end of a keyspace to which clients append quickly.

/// A page with this many expired records, a tenth of a full one, shows that the sweeper is behind.
const BEHIND_RECORDS_MIN: usize = 200;
const EXTRA_PAGES_MAX: u32 = 31;
/// If the linked members take longer to apply a step's deletes, those delay client writes on a link.
const STEP_MS_MAX: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The pages of a step after its first.
    extra_pages: u32,
    /// Those that the current step has not begun.
    remaining: u32,
    /// When the last page was swept.
    swept_ms: u64,
}

impl Pace {
    pub(super) fn begin_step(&mut self, now_ms: u64) {
        if now_ms > self.swept_ms + STEP_MS_MAX {
            self.extra_pages /= 4;
        }
        self.remaining = self.extra_pages;
    }

    /// Notes a swept page that had `expired` records, and returns whether the step continues.
    pub(super) fn finish_page(&mut self, expired: usize, now_ms: u64) -> bool {
        self.swept_ms = now_ms;
        if expired >= BEHIND_RECORDS_MIN {
            self.extra_pages = EXTRA_PAGES_MAX.min(self.extra_pages + 1);
        }
        let continues = self.remaining > 0;
        self.remaining = self.remaining.saturating_sub(1);
        continues
    }
}
