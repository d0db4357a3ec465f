//! Keeps the host's locale and its power function out of a rule's result.
//!
//! The last bit of the C library's power differs between libraries, and between x86-64 processors. A rule therefore gets
//! the correctly rounded power. A script runs on one node, and computes as Redis does.

#![expect(unsafe_code, reason = "the standard library has no locales, and C calls the power function by its name")]

use std::cell::Cell;

thread_local! {
    static ROUNDS_CORRECTLY: Cell<bool> = const { Cell::new(false) };
}

/// While this exists, its thread can compile and run rules. The compiler also parses numbers and computes powers.
pub(super) struct Isolation {
    own: libc::locale_t,
    /// That of an embedding program can have a decimal comma.
    previous: libc::locale_t,
}

impl Isolation {
    pub(super) fn enter() -> Self {
        ROUNDS_CORRECTLY.set(true);
        // SAFETY: the name is a C string, and the locale is freed only after the thread has left it.
        unsafe {
            let own = libc::newlocale(libc::LC_ALL_MASK, c"C".as_ptr(), std::ptr::null_mut());
            assert!(!own.is_null(), "the locale C exists");
            Self { own, previous: libc::uselocale(own) }
        }
    }
}

impl Drop for Isolation {
    fn drop(&mut self) {
        ROUNDS_CORRECTLY.set(false);
        // SAFETY: both locales are valid, and the pointers keep this value on its thread.
        unsafe {
            libc::uselocale(self.previous);
            libc::freelocale(self.own);
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn polyarch_power(base: f64, exponent: f64) -> f64 {
    if ROUNDS_CORRECTLY.get() { pxfm::f_pow(base, exponent) } else { base.powf(exponent) }
}
