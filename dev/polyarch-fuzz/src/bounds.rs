//! Measures the memory and the time of an input, and compares them with bounds.
//!
//! A parser that does not panic on hostile bytes may still allocate a gigabyte, or spend a minute on a kilobyte. Each
//! target therefore runs under a counting allocator and a clock. Only the target's thread is measured: the peak of its
//! requested memory above the initial level, and its CPU time, which other work on the machine does not increase.
#![allow(unsafe_code, reason = "a global allocator cannot be written without it, nor the clock be asked")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The maximum CPU time of one input. A slower input could be used to keep a node busy.
pub const TIME_MAX: Duration = Duration::from_secs(1);

/// How often an input that retains memory is repeated. State that is initialized on first use is not a leak.
const RUNS_THAT_LEAK: usize = 3;

/// The peak memory that an input may use: a fixed part, and a part for each input byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBound {
    /// The bytes allowed for an empty input.
    pub ahead: usize,
    /// The additional bytes allowed for each input byte.
    pub per_byte: usize,
}

impl MemoryBound {
    /// The bound for an input of `len` bytes.
    pub fn of(self, len: usize) -> usize {
        self.ahead + self.per_byte * len
    }
}

/// The cost of an input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The peak memory above the initial level.
    pub peak_bytes: usize,
    /// The memory that is still allocated afterwards.
    pub left_bytes: isize,
    /// The CPU time.
    pub time: Duration,
}

/// Runs `target` on an input and returns the cost.
///
/// # Panics
/// If the input exceeds a bound or leaks memory on every run, or if the target panics.
pub fn check(name: &str, bound: MemoryBound, target: fn(&[u8]), data: &[u8]) -> Cost {
    let cost = measured(|| target(data));
    let max = bound.of(data.len());
    assert!(
        cost.peak_bytes <= max,
        "{name}: {} bytes held for an input of {}, at most {max}",
        cost.peak_bytes,
        data.len()
    );
    assert!(
        cost.time <= TIME_MAX,
        "{name}: {:?} for an input of {} bytes, at most {TIME_MAX:?}",
        cost.time,
        data.len()
    );
    let leaks = cost.left_bytes > 0 && (0..RUNS_THAT_LEAK).all(|_| measured(|| target(data)).left_bytes > 0);
    assert!(!leaks, "{name}: {} bytes are left behind by an input of {}", cost.left_bytes, data.len());
    cost
}

fn measured(work: impl FnOnce()) -> Cost {
    let account = ACCOUNT.get().unwrap_or_else(|| Box::leak(Box::default()));
    ACCOUNT.set(Some(account));
    let (before, began) = (account.live.load(Relaxed), cpu_time());
    account.peak.store(before, Relaxed);
    work();
    let peak_bytes = usize::try_from(account.peak.load(Relaxed) - before).unwrap_or(0);
    Cost { peak_bytes, left_bytes: account.live.load(Relaxed) - before, time: cpu_time().saturating_sub(began) }
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    let mut time = MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the structure is as long as the call writes.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, time.as_mut_ptr()) };
    assert_eq!(status, 0, "this system does not tell a thread's processor time");
    // SAFETY: a call that succeeded has written all of it.
    let time = unsafe { time.assume_init() };
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The system allocator with counters. Each allocation is followed by its [`Owner`], because another thread may free it.
struct Counting;

/// The memory that one thread has allocated.
#[derive(Default)]
struct Account {
    live: AtomicIsize,
    peak: AtomicIsize,
}

/// Only a thread that measures has an account.
type Owner = Option<&'static Account>;

thread_local! {
    static ACCOUNT: Cell<Owner> = const { Cell::new(None) };
}

fn note(owner: Owner, bytes: isize) {
    let Some(account) = owner else { return };
    let live = account.live.fetch_add(bytes, Relaxed) + bytes;
    account.peak.fetch_max(live, Relaxed);
}

/// The layout of `size` bytes and their owner.
fn with_owner(size: usize, align: usize) -> Option<Layout> {
    Layout::from_size_align(size + size_of::<Owner>(), align).ok()
}

/// Allocates `size` bytes for this thread. `allocate` must return null, or memory of the layout that it gets.
unsafe fn allocate_owned(size: usize, align: usize, allocate: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let allocated = with_owner(size, align).map_or(ptr::null_mut(), allocate);
    if !allocated.is_null() {
        let owner = ACCOUNT.get();
        note(owner, size as isize);
        // SAFETY: the layout has room for it.
        unsafe { allocated.add(size).cast::<Owner>().write_unaligned(owner) };
    }
    allocated
}

/// The owner and the whole layout of memory that [`allocate_owned`] has returned for `layout`.
unsafe fn owned(allocated: *mut u8, layout: Layout) -> (Owner, Layout) {
    // SAFETY: the allocation has checked that layout, and written the owner.
    unsafe {
        let owner = allocated.add(layout.size()).cast::<Owner>().read_unaligned();
        (owner, with_owner(layout.size(), layout.align()).unwrap_unchecked())
    }
}

// SAFETY: every call is forwarded to the system allocator, with the same additional bytes at the end.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { allocate_owned(layout.size(), layout.align(), |whole| System.alloc(whole)) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe { allocate_owned(layout.size(), layout.align(), |whole| System.alloc_zeroed(whole)) }
    }

    unsafe fn dealloc(&self, allocated: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise.
        let (owner, whole) = unsafe { owned(allocated, layout) };
        note(owner, -(layout.size() as isize));
        // SAFETY: the caller's promise.
        unsafe { System.dealloc(allocated, whole) }
    }

    unsafe fn realloc(&self, allocated: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's promise.
        let (owner, old) = unsafe { owned(allocated, layout) };
        // SAFETY: the caller's promise.
        let moved = unsafe { allocate_owned(size, layout.align(), |new| System.realloc(allocated, old, new.size())) };
        // Both allocations exist during the copy.
        if !moved.is_null() {
            note(owner, -(layout.size() as isize));
        }
        moved
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::panic::catch_unwind;
    use std::sync::Mutex;

    use super::*;

    const NOTHING: MemoryBound = MemoryBound { ahead: 0, per_byte: 0 };

    fn outcome(bound: MemoryBound, target: fn(&[u8]), data: &[u8]) -> Result<Cost, String> {
        let data = data.to_vec();
        let caught = catch_unwind(move || check("it", bound, target, &data));
        caught.map_err(|panic| panic.downcast_ref::<String>().expect("a message").clone())
    }

    #[test]
    fn memory_beyond_the_bound_is_detected() {
        let target = |data: &[u8]| drop(black_box(vec![1_u8; 100 * data.len()]));
        let bound = MemoryBound { ahead: 0, per_byte: 100 };
        assert_eq!(outcome(bound, target, &[0; 7]).unwrap().peak_bytes, 700);
        let short = MemoryBound { per_byte: 99, ..bound };
        assert!(outcome(short, target, &[0; 7]).unwrap_err().contains("700 bytes held for an input of 7, at most 693"));
    }

    #[test]
    fn time_beyond_the_bound_is_detected_and_waiting_is_not_counted() {
        let busy = |_: &[u8]| {
            let began = cpu_time();
            while cpu_time() - began <= TIME_MAX {}
        };
        assert!(outcome(NOTHING, busy, &[]).unwrap_err().contains("for an input of 0 bytes, at most 1s"));
        let waits = |_: &[u8]| std::thread::sleep(TIME_MAX);
        assert!(outcome(NOTHING, waits, &[]).unwrap().time < TIME_MAX);
    }

    #[test]
    fn retained_memory_is_detected_unless_it_is_allocated_once() {
        static KEPT: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());
        let room = MemoryBound { ahead: 1 << 20, per_byte: 0 };
        let leaks = |_: &[u8]| KEPT.lock().expect("nobody panics with it").push(vec![0; 1_000]);
        assert!(outcome(room, leaks, &[]).unwrap_err().contains("left behind"));
        static ONCE: Mutex<Vec<u8>> = Mutex::new(Vec::new());
        let once = |_: &[u8]| ONCE.lock().expect("nobody panics with it").reserve(100);
        assert!(outcome(room, once, &[]).unwrap().left_bytes >= 100);
    }

    #[test]
    fn memory_that_another_thread_frees_is_not_retained() {
        let hands_over = |_: &[u8]| {
            let buffer = black_box(vec![0_u8; 1_000]);
            std::thread::spawn(move || drop(buffer)).join().expect("it does not panic");
        };
        assert!(outcome(MemoryBound { ahead: 1 << 20, per_byte: 0 }, hands_over, &[]).unwrap().peak_bytes >= 1_000);
    }
}
