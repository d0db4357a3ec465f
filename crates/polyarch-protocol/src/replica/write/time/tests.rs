use super::*;

const TRUE_MS: u64 = 1_800_000_000_000;
const DAY_MS: i64 = 86_400_000;
const LAST: Hlc = Hlc::new(TRUE_MS, 0);

/// The reading of a clock that is this many days ahead.
fn off_by(days: i64) -> Now {
    Now { wall_ms: TRUE_MS.saturating_add_signed(days * DAY_MS), mono_ms: 0 }
}

/// The error in days of a node's time, given the errors of its clock and of its peers' clocks.
fn error_among(own: i64, peers: &[i64], members: usize) -> i64 {
    let now = off_by(own);
    let mut time = Time::new(true, None, now);
    time.follow(now, LAST);
    let peers: Vec<_> = peers.iter().map(|days| PeerClock { offset_ms: (days - own) * DAY_MS, stamp: LAST }).collect();
    time.compare(&peers, members, 3_600_000, now);
    time.adopt(now, LAST);
    (time.at(now).cast_signed() - TRUE_MS.cast_signed()) / DAY_MS
}

#[test]
fn one_member_corrects_a_suspect_clock_and_only_a_majority_a_fast_one() {
    assert_eq!(error_among(-9, &[0], 7), 0);
    assert_eq!(error_among(-9, &[365, -9, 0], 7), 0);
    assert_eq!(error_among(-9, &[365], 2), -9);
    assert_eq!(error_among(365, &[0, 0], 3), 0);
    assert_eq!(error_among(365, &[0, 0], 4), 365);
}

#[test]
fn a_correct_clock_follows_no_wrong_majority() {
    assert_eq!(error_among(0, &[-9, -9], 3), 0);
    assert_eq!(error_among(0, &[365, 365], 3), 0);
}

#[test]
fn a_suspect_clock_is_set_forward_only_with_its_deadlines_also_in_the_next_process() {
    let mut time = Time::new(true, None, off_by(0));
    time.follow(off_by(-9), LAST);
    let restarted = Time::new(true, time.record(off_by(-9)), off_by(1));
    for mut time in [time, restarted] {
        time.follow(off_by(1), LAST);
        assert_eq!(time.at(off_by(1)), off_by(-9).wall_ms);
        assert_eq!(time.pending_step_ms(off_by(1)), Some(10 * DAY_MS.unsigned_abs()));
        time.adopt(off_by(1), LAST);
        assert_eq!((time.at(off_by(1)), time.alarm(off_by(1))), (off_by(1).wall_ms, None));
    }
}

#[test]
fn a_correction_ends_when_the_clock_is_set() {
    let mut time = Time::new(true, None, off_by(-9));
    time.correction_ms = Some(9 * DAY_MS);
    assert_eq!(time.at(off_by(0)), TRUE_MS);
    time.follow(off_by(0), LAST);
    assert_eq!((time.at(off_by(0)), time.distrusts_clock()), (TRUE_MS, false));
}
