//! Bugs that a test build can switch on at run time, to prove that the tests detect them.
//!
//! Without the cargo feature `seeded-bugs`, which no shipped binary has, [`seeded_bug`] is a constant `false` and the
//! code behind it is compiled out.

/// Whether the bug of this name is switched on in this thread.
#[cfg(not(feature = "seeded-bugs"))]
#[inline(always)]
pub const fn seeded_bug(_name: &str) -> bool {
    false
}

#[cfg(feature = "seeded-bugs")]
pub use on::{seeded_bug, switch_on, switch_on_in_process};

#[cfg(feature = "seeded-bugs")]
mod on {
    use std::cell::Cell;
    use std::sync::OnceLock;

    static PROCESS_BUG: OnceLock<String> = OnceLock::new();

    thread_local! {
        static BUG: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Whether the bug of this name is switched on in this thread.
    pub fn seeded_bug(name: &str) -> bool {
        BUG.get() == Some(name) || PROCESS_BUG.get().is_some_and(|bug| bug == name)
    }

    /// Switches one bug on in this thread, or all off.
    pub fn switch_on(name: Option<&'static str>) {
        BUG.set(name);
    }

    /// Switches one bug on in all threads, until the process ends. Only the first call has an effect.
    pub fn switch_on_in_process(name: &str) {
        PROCESS_BUG.get_or_init(|| name.to_owned());
    }
}
