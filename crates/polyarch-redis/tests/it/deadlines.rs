//! Deadlines across sites, by example.

use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{Hlc, append_encoded};
use polyarch_redis::{Operation, Place, Reply};

use super::command;
use super::site::{KEY, Site};

const START_MS: u64 = 1_000_000;
const DAY_MS: u64 = 86_400_000;

/// Runs steps such as `A 5 HSET f 1 + PEXPIRE 9`: the site, the time, and the commands of one transaction. In `A 5 pull`
/// the site receives the writes of the other.
fn play(mut sites: [Site; 2], script: &str) -> [Site; 2] {
    for step in script.split("; ") {
        let [name, at_ms, commands] = step.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{step}") };
        let at = usize::from(name == "B");
        let now_ms = START_MS + at_ms.parse::<u64>().unwrap();
        match commands {
            "pull" => {
                let other = sites[1 - at].clone();
                sites[at].pull(&other, now_ms);
            }
            "ahead" => sites[at].advance_timestamps(now_ms + DAY_MS),
            "reset" => sites[at].reset_timestamps(),
            "lost" => {
                sites[at].restart();
                sites[at].is_lost = true;
            }
            "sweep" => sites[at].sweep(now_ms, now_ms),
            _ => _ = sites[at].run(now_ms, commands.split(" + ").map(command).collect()),
        }
    }
    sites
}

/// The content and the deadline at site A at the time 100, such as `f=1 g=2 until 900`.
fn shown(sites: [Site; 2], script: &str) -> String {
    let [site, _] = play(sites, script);
    let content = site.content(START_MS + 100);
    let mut words: Vec<String> = content.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if let Reply::Integer(deadline_ms @ 0..) = site.read(START_MS + 100, Operation::Deadline) {
        words.push(format!("until {}", deadline_ms as u64 - START_MS));
    }
    words.join(" ")
}

/// Also checks that a sweep after the merge changes nothing.
#[track_caller]
fn check(script: &str, expected: &str) {
    for end in ["A 99 pull", "A 99 pull; A 100 sweep"] {
        assert_eq!(shown([1, 2].map(Site::new), &format!("{script}; {end}")), expected, "{script}; {end}");
    }
}

#[test]
fn a_deadline_removes_what_was_written_before_it_and_nothing_later() {
    check("A 0 HSET old 1; B 0 pull; B 1 PEXPIRE 10; A 20 HSET new 1", "new=1");
    check("A 0 SADD old; B 0 pull; B 1 PEXPIRE 10; A 5 SADD early; A 20 SADD new", "new=");
    check("A 0 SET 5; B 0 pull; B 1 INCRBY 1; B 2 PEXPIRE 10; A 20 INCRBY 2", "=2");
    check("A 0 INCRBY 5; B 0 pull; B 1 PEXPIRE 10; A 20 INCRBY 2", "=7");
    check("A 0 HSET n 5; B 0 pull; B 1 PEXPIRE 10; A 20 HINCRBY n 2", "n=2");
}

#[test]
fn a_deadline_keeps_the_later_writes_of_a_site_that_has_reset_its_timestamps() {
    let unseen = "A 0 ahead; A 0 SADD old; B 0 pull; A 1 reset; B 1 PEXPIRE 10";
    check(&format!("{unseen}; A 5 SADD early; A 20 SADD new"), "new=");
    check(&format!("{unseen}; A 20 SADD new; B 30 pull; B 40 SADD more"), "more= new=");
    check(&format!("{unseen}; A 5 SADD early"), "");
    check("A 0 ahead; A 0 SADD old + PEXPIRE 10; A 1 reset; A 20 SADD new", "new=");
}

#[test]
fn a_later_deadline_revives_nothing() {
    check("B 0 HSET code x + PEXPIRE 10; A 20 HSET step y + PEXPIRE 900", "step=y until 920");
    check("A 0 SET one 600; B 0 pull; B 1 PEXPIRE 10; A 20 PEXPIRE 900", "");
    check("A 0 SET one; B 0 pull; B 1 SET two 10; A 20 PEXPIRE 900", "");
}

#[test]
fn expired_values_stay_hidden_when_the_deadline_is_replaced() {
    let merged = "A 0 HSET old 1; B 0 pull; B 1 PEXPIRE 10; A 20 HSET new 1; A 30 pull";
    check(&format!("{merged}; A 40 PEXPIRE 500; A 50 PERSIST"), "new=1");
    check(&format!("{merged}; A 40 HINCRBY old 2"), "new=1 old=2");
    check("B 0 SADD own + PEXPIRE 10; A 5 SADD early; B 20 SADD new", "new=");
}

#[test]
fn an_extension_in_time_counts_across_a_set_and_further_renewals() {
    for first in ["A 0 SET one 600; B 0 pull", "B 0 SET one 600; A 0 pull"] {
        check(&format!("{first}; A 1 SET two 30; B 2 PEXPIRE 900; B 40 PEXPIRE 900"), "=two until 940");
        check(&format!("{first}; B 1 PEXPIRE 900; A 2 SET two 30; B 40 PEXPIRE 900"), "=two until 940");
    }
    check("A 0 HSET a 1 + PEXPIRE 10; B 0 pull; A 5 PEXPIRE 900; A 7 HSET b 1; B 20 HSET c 1", "a=1 b=1 c=1 until 905");
}

#[test]
fn a_delete_leaves_its_deadline_for_concurrent_writes_only() {
    check("A 0 INCRBY 1; B 0 pull; A 1 PEXPIRE 600; A 2 DEL; B 3 INCRBY 1", "=1 until 601");
    check("A 0 SET 1; B 0 pull; A 1 PEXPIRE 600 + DEL; B 3 INCRBY 1", "=1 until 601");
    check("A 0 SADD m; B 0 pull; A 1 PEXPIRE 600; A 2 SREM m; A 3 DEL; B 3 SADD n", "n= until 601");
    check("A 0 INCRBY 1 + PEXPIRE 600; A 2 DEL; A 3 INCRBY 1", "=1");
    check("A 0 INCRBY 1 + PEXPIRE 600; B 0 pull; A 2 DEL; B 3 SET 7", "=7");
}

#[test]
fn a_clock_that_was_far_ahead_hides_no_later_write_and_disables_no_deadline() {
    let ahead = format!("B {DAY_MS} HSET old 1; B 1 PEXPIRE 10; A 2 pull");
    check(&format!("{ahead}; A 20 HSET new 1"), "new=1");
    check(&format!("B {DAY_MS} SET v; A 1 pull; A 2 PEXPIRE 10"), "");
    check(&format!("B {DAY_MS} DEL; B 1 INCRBY 1; B 2 PEXPIRE 10; B 3 INCRBY 1"), "");
}

#[test]
fn a_deadline_does_not_apply_to_a_key_that_was_created_again_before_it() {
    for late in ["SADD late", "DEL"] {
        let expected = if late == "DEL" { "new=" } else { "late= new=" };
        check(&format!("A 0 SADD old + PEXPIRE 10; B 0 pull; B 1 SREM old; B 2 SADD new; A 20 {late}"), expected);
    }
    check("A 0 INCRBY 1 + PEXPIRE 10; B 0 pull; B 1 DEL; B 2 INCRBY 2; A 20 INCRBY 4", "=6");
}

#[test]
fn timestamps_that_are_ahead_make_no_deadline_pass() {
    let ahead = "A 600000 DEL; B 0 pull";
    let both = "A 1 HSET a 1 + PEXPIRE 500; B 2 DEL; B 2 DEL; B 2 HSET b 1 + PEXPIRE 500";
    check(&format!("{ahead}; {both}"), "a=1 b=1 until 502");
    check(&format!("{ahead}; A 1 HSET a 1 + PEXPIRE 500; B 2 DEL; B 3 HSET b 1"), "a=1 b=1 until 501");
    check(&format!("{ahead}; A 1 DEL; A 1 DEL; A 1 HSET a 1 + PEXPIRE 10; B 20 HSET b 1"), "b=1");
    check(&format!("{ahead}; A 1 HSET a 1 + PEXPIRE 10; B 2 DEL; B 3 HSET b 1"), "");
}

#[test]
fn a_write_with_a_fast_clock_makes_no_deadline_pass_at_other_sites() {
    check("A 0 HSET a 1 + PEXPIRE 500; B 600000 HSET b 1", "a=1 b=1 until 500");
    // Only a lifetime that the writer has seen ends.
    for fast_ms in [600_000, DAY_MS] {
        let script = format!("A 0 HSET a 1 + PEXPIRE 50; B 0 pull; B {fast_ms} HSET b 1; A 5 pull; A 6 HSET c 1");
        check(&script, "b=1 c=1");
    }
    // A lifetime ends at most five minutes early, so another site can still renew it.
    let cart = format!("A 0 HSET a 1 + PEXPIRE 3600000; B 0 pull; B {DAY_MS} HSET b 1; A 5 pull");
    check(&format!("{cart}; A 6 HSET c 1 + PERSIST"), "a=1 b=1 c=1");
}

#[test]
fn a_deadline_of_a_site_whose_timestamps_are_ahead_outlasts_a_new_key() {
    let shared = format!("B {DAY_MS} SET x; B 0 DEL; B 0 HSET f 1 + PEXPIRE 10; A 0 pull");
    check(&format!("{shared}; B 5 HSET g 1; A 12 HSET h 1"), "h=1");
}

#[test]
fn a_deadline_that_removes_a_part_of_a_key_is_its_next_expiry() {
    let [site, _] = play([1, 2].map(Site::new), "A 0 HSET a 1 + PEXPIRE 500; B 600000 HSET b 1; A 9 pull");
    let next_at = |at_ms| site.transaction(START_MS + at_ms).with(&site, |database| database.next_expiry(KEY)).unwrap();
    assert_eq!([next_at(499), next_at(500)], [Some(START_MS + 500), Some(u64::MAX)]);
}

#[test]
fn a_sweep_between_two_deadlines_that_0_4_has_copied_removes_neither() {
    let mut sites = play([1, 2].map(Site::new), "B 15 HSET between 1; A 30 HSET new 1");
    let copy = |after_ms: u64| (START_MS + after_ms, [0_u8; 2], Hlc::new(START_MS + after_ms - 1, u16::MAX));
    let mut passed = vec![1, 2];
    append_encoded(&(copy(10), copy(20)), &mut passed);
    let write = FieldWrite { path: "passed".into(), supersedes: Vec::new(), put: Some(passed.into()) };
    sites[0].commit_changes(vec![(Place::head(KEY), write)], START_MS + 30);
    let mut sites = play(sites, "A 40 pull");
    sites[0].sweep(START_MS + 40, START_MS + 12);
    assert_eq!(shown(sites, "A 50 pull"), "new=1");
}

#[test]
fn deadlines_in_the_format_of_0_3_keep_its_rules() {
    let released = || {
        [1, 2].map(|server_id| {
            let mut site = Site::new(server_id);
            site.is_released = true;
            site
        })
    };
    let mut sites = play(released(), "A 0 SET x 10; B 1 HSET f 1; A 2 pull");
    sites.iter_mut().for_each(|site| site.is_released = false);
    assert_eq!(shown(sites.clone(), "A 20 HSET g 2; A 30 sweep"), "f=1 g=2");
    assert_eq!(shown(sites, "A 20 PEXPIRE 500"), "f=1 until 520");
    assert_eq!(shown(released(), "A 0 SET x; B 1 SET y 500; A 2 pull"), "=y until 501");
}

#[test]
fn deadlines_in_the_format_of_0_4_keep_their_times() {
    let with_field = |path: &str, value: Vec<u8>| {
        let mut sites = play([1, 2].map(Site::new), "A 0 HSET old 1");
        let write = FieldWrite { path: path.into(), supersedes: Vec::new(), put: Some(value.into()) };
        sites[0].commit_changes(vec![(Place::head(KEY), write)], START_MS + 1);
        sites
    };
    // An empty history is two zeros, and so are no other strings and no timestamp.
    let ttl = |after_ms: u64| {
        let mut bytes = vec![1];
        append_encoded(&(START_MS + after_ms, 0_u8, START_MS + 1, [0_u8; 4]), &mut bytes);
        with_field("ttl", bytes)
    };
    let mut passed = vec![1, 1];
    append_encoded(&(START_MS + 10, [0_u8; 2], Hlc::new(START_MS + 9, u16::MAX)), &mut passed);
    assert_eq!(shown(ttl(500), "A 20 HSET new 1"), "new=1 old=1 until 500");
    for sites in [ttl(10), with_field("passed", passed)] {
        assert_eq!(shown(sites, "B 5 HSET early 1; A 20 HSET new 1; A 30 pull"), "new=1");
    }
}

/// Gives the key a deadline at the time 10, in the format of 0.8.
fn expire_as_released(site: &mut Site) {
    // The details are empty, and so are the other writers.
    let mut ttl = vec![1];
    append_encoded(&(START_MS + 10, 0_u8, START_MS + 2, [0_u8; 5]), &mut ttl);
    let write = FieldWrite { path: "ttl".into(), supersedes: Vec::new(), put: Some(ttl.into()) };
    site.commit_changes(vec![(Place::head(KEY), write)], START_MS + 2);
}

#[test]
fn a_deadline_of_release_0_8_removes_values_whose_counters_look_undated() {
    let [source, _] = play([1, 2].map(Site::new), "A 0 ahead; A 0 HSET old 1");
    let mut write_set = source.log[0].clone();
    write_set.hlc = Hlc::new(START_MS + DAY_MS, 40_000);
    let mut sites = [1, 2].map(Site::new);
    sites[0].apply(&write_set, START_MS + DAY_MS);
    sites[0].restart();
    expire_as_released(&mut sites[0]);
    assert_eq!(shown(sites.clone(), "A 5 pull"), "");
    assert_eq!(shown(sites, "A 20 HSET new 1"), "new=1");
}

#[test]
fn a_deadline_of_release_0_8_keeps_the_undated_write_of_a_restored_site() {
    let [mut before, _] = play([1, 2].map(Site::new), "A 1 HSET old 1");
    expire_as_released(&mut before);
    assert_eq!(shown([Site::new(1), before], "A 0 lost; A 0 HSET new 1; A 20 pull"), "new=1");
}

#[test]
fn a_deadline_removes_the_undated_writes_of_several_processes_for_good() {
    let written = "A 0 lost; A 0 HSET a 1; A 0 lost; A 0 HSET b 1; B 1 pull; B 1 PEXPIRE 10";
    check(&format!("{written}; A 0 HSET c 1"), "c=1");
}

#[test]
fn a_slower_clock_does_not_add_an_undated_total_to_the_next_lifetime() {
    check("A 0 lost; A 0 INCRBY 100; B 1 pull; B 1 PEXPIRE 500; B 600 INCRBY 1", "=1");
}

#[test]
fn a_renewal_survives_writes_at_two_sites_whose_clocks_differ_a_little() {
    for write in ["HSET fast 1", "PEXPIRE 500"] {
        let [first, renewing] = play([1, 3].map(Site::new), "A 0 HSET old 1 + PEXPIRE 50; B 1 pull; B 2 PEXPIRE 900");
        let [first, _] = play([first, Site::new(2)], &format!("B 1 pull; B 55 HSET fast 1; A 45 pull; A 46 {write}"));
        assert_eq!(shown([first, renewing], "A 99 pull"), "fast=1 old=1 until 902", "{write}");
    }
}

#[test]
fn the_times_of_writes_have_frozen_bytes() {
    let [site, _] = play([1, 2].map(Site::new), "B 0 INCRBY 1; A 0 pull; A 1 PEXPIRE 9; A 2 INCRBY 1");
    let stored = |path: &str| site.records[&Place::head(KEY)].siblings(&path.into())[0].value.clone();
    assert_eq!(stored("ttl"), &b"\x01\xca\x84\x3d\0\xc1\x84\x3d\0\0\0\0\x01\x02\x80\x80\x80\x92\xf4\x01\0"[..]);
    assert_eq!(stored("kept"), &b"\x01\xca\x84\x3d\xc2\x84\x3d"[..]);
}

#[test]
fn an_increment_that_a_concurrent_value_hides_is_a_conflict() {
    for (script, field, expected) in [
        ("A 0 SET 10; B 0 pull; A 1 SET abc; B 2 INCRBY 5", "", true),
        ("A 1 HSET f 1; B 2 INCRBY 5", "", true),
        ("A 1 SADD m; B 2 INCRBY 5", "", true),
        ("A 1 HSET f abc; B 2 HINCRBY f 5", "f", true),
        ("A 1 SET 7; B 2 INCRBY 5", "", false),
    ] {
        let [site, _] = play([1, 2].map(Site::new), &format!("{script}; A 3 pull"));
        assert_eq!(site.is_in_ledger(field), expected, "{script}");
    }
}

#[test]
fn the_deadline_of_the_contents_before_an_undated_write_is_reported_and_can_be_removed() {
    let written = "B 0 HSET old 1; B 0 PEXPIRE 500; A 1 pull; A 1 lost; A 1 HSET new 1; B 2 pull";
    let [_, site] = play([1, 2].map(Site::new), written);
    assert_eq!(site.read(START_MS + 3, Operation::Deadline), Reply::Integer(START_MS as i64 + 500));
    let [_, site] = play([1, 2].map(Site::new), &format!("{written}; B 3 PERSIST"));
    assert_eq!(site.content(START_MS + 600).len(), 2);
    // Here, the deadline has already removed the contents.
    check("A 0 HSET a 1 + PEXPIRE 500; B 0 pull; B 600 HSET b 1", "b=1");
}

#[test]
fn a_deadline_removes_the_writes_of_a_clock_that_was_ahead_again_after_a_reset() {
    for write in ["SET v", "HSET f 1", "INCRBY 1"] {
        let script = format!("A 0 ahead; A 0 reset; A 30000 {write}; A 1 PEXPIRE 50");
        check(&script, "");
    }
}
