use super::*;

const TRUE_MS: u64 = 1_800_000_000_000;
const DAY_MS: i64 = 86_400_000;
const LAST: Hlc = Hlc::new(TRUE_MS, 0);

/// The reading of a clock that is this many days ahead.
fn off_by(days: i64) -> Now {
    Now { wall_ms: TRUE_MS.saturating_add_signed(days * DAY_MS), mono_ms: 0 }
}

fn started(own: i64) -> Time {
    let mut time = Time::new(true, off_by(own));
    time.follow(off_by(own), LAST);
    time
}

/// Compares the clocks, given their errors in days.
fn meet(time: &mut Time, own: i64, peers: &[i64]) {
    let peers: Vec<_> = peers.iter().map(|days| PeerClock { offset_ms: (days - own) * DAY_MS, stamp: LAST }).collect();
    time.compare(&peers, off_by(own), LAST);
    time.follow(off_by(own), LAST);
    assert_eq!(time.validate(), Ok(()));
}

/// The errors in days of the time of deadlines and of that of logins.
fn errors(time: &Time, own: i64) -> (i64, i64) {
    let now = off_by(own);
    let corrected =
        time.corrected(now).unwrap_or(CorrectedTime { now_ms: now.wall_ms, presumed_ms: None, is_lost: false });
    let days = |time_ms: u64| (time_ms.cast_signed() - TRUE_MS.cast_signed()) / DAY_MS;
    (days(corrected.now_ms), days(corrected.presumed_ms.unwrap_or(corrected.now_ms)))
}

fn errors_among(own: i64, peers: &[i64]) -> (i64, i64) {
    let mut time = started(own);
    meet(&mut time, own, peers);
    errors(&time, own)
}

#[test]
fn a_clock_behind_the_last_write_takes_the_time_of_members_that_are_not() {
    assert_eq!(errors_among(-9, &[0]), (0, 0));
    assert_eq!(errors_among(-9, &[-9, 0, 0]), (0, 0));
    assert_eq!(errors_among(-9, &[-9, -9]), (-9, 0));
}

#[test]
fn no_time_is_borrowed_that_is_in_dispute_or_before_the_last_write() {
    assert_eq!(errors_among(-9, &[365, 0]), (-9, 365));
    let mut time = started(-9);
    time.compare(&[PeerClock { offset_ms: 8 * DAY_MS, stamp: Hlc::default() }], off_by(-9), LAST);
    assert_eq!(errors(&time, -9), (-9, 0));
}

#[test]
fn no_other_clock_is_overruled_and_logins_use_the_later_time_until_a_member_agrees() {
    assert_eq!(errors_among(365, &[0, 0]), (365, 365));
    assert_eq!(errors_among(0, &[365, 365]), (0, 365));
    assert_eq!(errors_among(0, &[365, 0]), (0, 0));
}

#[test]
fn an_agreement_lasts_until_the_clock_is_set() {
    let mut time = started(0);
    meet(&mut time, 0, &[0]);
    meet(&mut time, 0, &[365, 365]);
    assert_eq!(errors(&time, 0), (0, 0));
    time.follow(off_by(-9), LAST);
    assert!(time.distrusts_clock());
}

#[test]
fn a_large_step_back_continues_only_a_confirmed_time() {
    for is_confirmed in [false, true] {
        let mut time = started(0);
        meet(&mut time, 0, &[if is_confirmed { 0 } else { 365 }]);
        time.follow(off_by(-9), LAST);
        assert_eq!((errors(&time, -9), time.is_lost()), ((if is_confirmed { 0 } else { -9 }, 0), !is_confirmed));
    }
}

#[test]
fn a_continued_time_outlasts_a_dispute_but_neither_a_pause_nor_an_agreement_with_the_clock() {
    let continued = || {
        let mut time = started(0);
        meet(&mut time, 0, &[0]);
        time.follow(off_by(-9), LAST);
        meet(&mut time, -9, &[365, 0]);
        assert_eq!(errors(&time, -9), (0, 365));
        time
    };
    let mut time = continued();
    time.follow(off_by(-8), LAST);
    assert!(time.is_lost());
    let mut time = continued();
    time.compare(&[PeerClock { offset_ms: 0, stamp: Hlc::default() }], off_by(-9), LAST);
    assert_eq!(errors(&time, -9), (-9, -9));
}

#[test]
fn a_continued_time_never_goes_back_and_slews_only_to_a_small_step() {
    for (step_ms, continued_seconds) in [(20_000, 200), (600_000, 1_000)] {
        let mut time = started(0);
        meet(&mut time, 0, &[0]);
        let mut times_ms = Vec::new();
        let mut seconds = 0;
        for mono_ms in (0..1_000).map(|second| second * 1_000) {
            let now = Now { wall_ms: TRUE_MS + mono_ms - step_ms, mono_ms };
            time.follow(now, LAST);
            times_ms.push(time.at(now));
            seconds += u32::from(time.is_continued());
        }
        assert!(times_ms[0] == TRUE_MS && times_ms.is_sorted());
        assert_eq!(seconds, continued_seconds, "{step_ms}");
    }
}

#[test]
fn the_time_continues_when_the_clock_that_supplied_it_is_corrected_too() {
    let now = Now { wall_ms: TRUE_MS - 20_000, mono_ms: 0 };
    let mut time = started(0);
    time.follow(now, LAST);
    for offset_ms in [20_000, 0] {
        time.compare(&[PeerClock { offset_ms, stamp: LAST }], now, LAST);
        time.follow(now, LAST);
        assert_eq!((time.at(now), time.is_continued()), (TRUE_MS, offset_ms == 0));
    }
}

#[test]
fn a_write_that_a_member_has_shown_to_be_ahead_makes_no_later_time_wrong() {
    let mut time = started(-9);
    time.compare(&[PeerClock { offset_ms: 0, stamp: Hlc::default() }], off_by(-9), LAST);
    for (days, is_lost) in [(-9, false), (-8, false), (-10, true)] {
        time.follow(off_by(days), LAST);
        assert_eq!(time.is_lost(), is_lost, "{days}");
    }
}

#[test]
fn borrowed_time_outlasts_the_link_but_neither_its_source_nor_a_step() {
    let mut time = started(-9);
    meet(&mut time, -9, &[0]);
    meet(&mut time, -9, &[]);
    assert_eq!(errors(&time, -9), (0, 0));
    assert_eq!(time.at(off_by(0)), TRUE_MS);
    meet(&mut time, -9, &[-5]);
    assert!(time.is_lost());
    time.follow(off_by(0), LAST);
    assert_eq!((time.corrected(off_by(0)), time.alarm(LAST, off_by(0))), (None, None));
}
