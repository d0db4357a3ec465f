//! The results of concurrent commands at two sites.

use super::{NOW_MS, READ_NEW, Site, run};

const GROUP: &str = "XGROUP CREATE k g 0 MKSTREAM";
const ENTRY: &str = "XGROUP CREATE k g 0 MKSTREAM; XADD k 5 f v";
const PENDING: &str = "XGROUP CREATE k g 0 MKSTREAM; XADD k 5 f v; XREADGROUP GROUP g c STREAMS k >";

fn merged(before: &str, at_a: &str, at_b: &str) -> Site {
    let [mut a, mut b] = [1, 2].map(Site::new);
    run(&mut a, before);
    b.pull(&a, NOW_MS);
    for reply in [run(&mut a, at_a), run(&mut b, at_b)] {
        assert!(!["ERR", "NOGROUP", "nil", "0", ""].contains(&reply.as_str()), "{at_a} | {at_b}: {reply}");
    }
    a.pull(&b, NOW_MS);
    b.pull(&a, NOW_MS);
    assert_eq!(a.records, b.records);
    a
}

fn has_conflict(site: &Site) -> bool {
    site.records.values().any(|record| record.contested().next().is_some())
}

#[test]
fn concurrent_commands_merge_without_a_conflict_and_a_copy_behaves_alike() {
    let then_read = |lines: &str| format!("{lines}; {READ_NEW}");
    for (before, at_a, at_b, read, expected) in [
        ("", "XADD k * f a", "XADD k * f b", "XRANGE k - +", "1000000-1 f a 1000000-2 f b"),
        ("", "XADD k 5-* f a", "XADD k 5-* f b", "XRANGE k - +", "5-1 f a 5-2 f b"),
        (GROUP, "XADD k 1 f a", &then_read("XADD k 2 f b"), READ_NEW, "k 1-0 f a"),
        (ENTRY, READ_NEW, "XREADGROUP GROUP g d STREAMS k >", "XPENDING k g", "1 5-0 5-0 d 1"),
        (GROUP, &then_read("XADD k 1 f a"), &then_read("XADD k 2 f b"), READ_NEW, "nil"),
        (PENDING, "XACK k g 5", "XCLAIM k g d 0 5", "XPENDING k g - + 9", "5-0 d 0 2"),
        ("XADD k 5 f v", "DEL k", GROUP, READ_NEW, "nil"),
        (ENTRY, "DEL k", "XADD k 6 f b", "XRANGE k - +", "6-0 f b"),
        (ENTRY, "DEL k", "XADD k 6 f b", "XTRIM k MAXLEN 0; XADD k 6-* f c", "6-1"),
        (ENTRY, "XTRIM k MAXLEN 0", "XADD k 6 f b", READ_NEW, "k 6-0 f b"),
        (ENTRY, "XGROUP DESTROY k g", READ_NEW, READ_NEW, "NOGROUP"),
        (ENTRY, "DEL k", READ_NEW, "XGROUP CREATE k g 0; XPENDING k g", "0 nil nil nil"),
        (ENTRY, "XGROUP SETID k g 0", READ_NEW, READ_NEW, "k 5-0 f v"),
        ("XADD k 5 f v", GROUP, &then_read(GROUP), READ_NEW, "nil"),
        ("XADD k 5 f v", GROUP, &then_read("XGROUP CREATE k g $; XADD k 6 f b"), READ_NEW, "k 5-0 f v 6-0 f b"),
        ("XADD k 5 f v", "DEL k; XADD k 1 f a", &then_read(GROUP), READ_NEW, "k 1-0 f a"),
    ] {
        let mut site = merged(before, at_a, at_b);
        assert!(!has_conflict(&site), "{at_a} | {at_b}");
        let mut copy = site.clone();
        run(&mut copy, "COPY k other; RENAME other k");
        assert_eq!(run(&mut copy, "XINFO STREAM k FULL"), run(&mut site, "XINFO STREAM k FULL"));
        assert_eq!([run(&mut site, read), run(&mut copy, read)], [expected; 2], "{at_a} | {at_b}");
    }
}

#[test]
fn equal_explicit_ids_are_a_conflict() {
    let mut site = merged("", "XADD k 5 f a", "XADD k 5 f b");
    assert!(has_conflict(&site));
    assert_eq!(run(&mut site, "XRANGE k - +"), "5-0 f b");
}

#[test]
fn the_lag_counts_an_entry_that_arrives_late() {
    let mut site = merged(GROUP, "XADD k 1 f a", &format!("XADD k 2 f b; {READ_NEW}; XTRIM k MAXLEN 0"));
    assert!(run(&mut site, "XINFO GROUPS k").ends_with("lag 1"));
}
