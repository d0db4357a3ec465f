//! What a comparison with Redis cannot check: batches, attempts that block, times, native views and stored bytes.

use polyarch_redis::{Transaction, Value};
use serde_json::json;

use super::{NOW_MS, READ_NEW, Site, invocation, run, words};

/// A stream with a group that has read nothing.
fn backlog(len: usize) -> Site {
    let mut site = Site::new(1);
    run(&mut site, "XGROUP CREATE k g 0 MKSTREAM");
    (1..=len).for_each(|id| _ = run(&mut site, &format!("XADD k {id} f v")));
    site
}

fn run_in_batches(site: &mut Site, now_ms: u64, line: &str) -> Value {
    let mut invocation = invocation(line);
    for batch in 0..100 {
        let mut transaction = Transaction::new(site.next_dot(), now_ms, 500);
        let reply = transaction.run(&mut *site, &mut invocation).unwrap();
        if !transaction.is_incomplete() {
            assert!(batch > 1, "{line}");
            site.commit(&transaction, now_ms);
            return reply;
        }
        transaction.keep_separable_deletes();
        site.commit(&transaction, now_ms);
    }
    panic!("{line} does not end");
}

#[test]
fn a_command_has_the_same_reply_and_effect_in_batches() {
    let mut filled = backlog(30);
    filled.is_alone = true;
    run(&mut filled, &format!("{READ_NEW}; XCLAIM k g other 0 7; PEXPIRE k 10"));
    for (later_ms, line) in [
        (0, "XTRIM k MAXLEN 2"),
        (0, "XADD k MAXLEN 2 * f v"),
        (0, "XADD k MAXLEN 0 * f v"),
        (0, "XADD k MINID 25 31 f v"),
        (0, "XGROUP DELCONSUMER k g c"),
        (0, "XGROUP DESTROY k g"),
        (0, "DEL k"),
        (20, "XADD k 3 f new"),
        (20, "XADD k MAXLEN 0 3 f new"),
        (20, "XGROUP CREATE k g $ MKSTREAM"),
    ] {
        let now_ms = NOW_MS + later_ms;
        let [mut atomic, mut batched] = [filled.clone(), filled.clone()];
        assert_eq!(run_in_batches(&mut batched, now_ms, line), atomic.invoke(now_ms, invocation(line)), "{line}");
        let info = invocation("XINFO STREAM k FULL COUNT 0");
        assert_eq!(batched.invoke(now_ms, info.clone()), atomic.invoke(now_ms, info), "{line}");
        assert!(batched.records.keys().eq(atomic.records.keys()), "{line}");
    }
}

#[test]
fn a_trim_keeps_an_entry_that_is_added_between_its_batches() {
    let mut site = backlog(30);
    let mut trim = invocation("XTRIM k MAXLEN 1");
    let mut batch = Transaction::new(site.next_dot(), NOW_MS, 500);
    batch.run(&mut site, &mut trim).unwrap();
    batch.keep_separable_deletes();
    site.commit(&batch, NOW_MS);
    run(&mut site, "DEL k; XADD k 1 f new");
    site.invoke(NOW_MS, trim);
    assert_eq!(run(&mut site, "XRANGE k - +"), "1-0 f new");
}

#[test]
fn a_blocked_attempt_resolves_the_last_id_and_writes_nothing() {
    let mut site = backlog(2);
    run(&mut site, READ_NEW);
    let before = site.records.clone();
    for (line, retry) in [
        ("XREAD BLOCK 7 STREAMS k absent $ $", "XREAD BLOCK 7 STREAMS k absent 2-0 0-0"),
        ("XREADGROUP GROUP g c BLOCK 7 STREAMS k >", ""),
    ] {
        assert_eq!(run(&mut site, line), "nil");
        let mut attempt = invocation(line);
        attempt.allow_blocking();
        let retry = retry.split_whitespace().map(Into::into).collect();
        assert_eq!(site.invoke(NOW_MS + 500, attempt), Value::Blocked { timeout_ms: 7, retry });
    }
    assert_eq!(site.records, before);
}

#[test]
fn idle_times_follow_deliveries_and_claims() {
    let mut site = backlog(1);
    for (later_ms, line, expected) in [
        (0, READ_NEW, "k 1-0 f v"),
        (99, "XCLAIM k g c 100 1", ""),
        (100, "XAUTOCLAIM k g c 100 - JUSTID", "0-0 1-0 "),
        (130, "XPENDING k g IDLE 30 - + 9", "1-0 c 30 1"),
        (20_100, READ_NEW, "nil"),
        (20_105, "XINFO CONSUMERS k g", "name c pending 1 idle 5 inactive 20005"),
    ] {
        assert_eq!(words(&site.invoke(NOW_MS + later_ms, invocation(line))), expected, "{line}");
    }
}

#[test]
fn a_large_backlog_is_delivered_and_trimmed_in_bounded_steps() {
    let mut site = backlog(2_050);
    assert_eq!(run(&mut site, &format!("{READ_NEW}; XPENDING k g")), "2000 1-0 2000-0 c 2000");
    for line in ["XREADGROUP GROUP g d COUNT 1 STREAMS k >", "XACK k g 9", "XPENDING k g - + 9 d", "XINFO GROUPS k"] {
        site.reads = 0;
        run(&mut site, line);
        assert!(site.reads < 12, "{line}");
    }
    assert_eq!([(); 3].map(|()| run(&mut site, "XTRIM k MAXLEN ~ 99")), ["1000", "900", "0"]);
    assert_eq!(run(&mut site, "XTRIM k MAXLEN 120; XTRIM k MAXLEN ~ 10"), "70");
}

#[test]
fn large_entries_are_read_and_claimed_in_replies_of_bounded_size() {
    fn entries(reply: &Value) -> usize {
        match reply {
            Value::Array(items) | Value::Entries(items) => items.iter().map(entries).sum(),
            other => usize::from(*other == Value::bulk("f")),
        }
    }
    let mut site = backlog(0);
    let add = invocation(&format!("XADD k * f {}", "v".repeat(1 << 20)));
    (0..11).for_each(|_| _ = site.invoke(NOW_MS, add.clone()));
    let lines =
        [READ_NEW, READ_NEW, "XREADGROUP GROUP g c STREAMS k 0", "XAUTOCLAIM k g d 0 -", "XREAD STREAMS k k 0 0"];
    assert_eq!(lines.map(|line| entries(&site.invoke(NOW_MS, invocation(line)))), [8, 3, 8, 8, 8]);
}

#[test]
fn native_views_show_entries_and_positions_as_text() {
    let mut site = backlog(1);
    run(&mut site, &format!("{READ_NEW}; RPUSH list a"));
    for (key, content, path, value) in [
        (
            "k",
            json!({ "type": "stream", "entries": [{ "id": "1-0", "fields": ["f", "v"] }], "truncated": false }),
            "/stream/1-0",
            r#"["f","v"]"#,
        ),
        (
            "list",
            json!({ "type": "list", "elements": ["a"], "truncated": false }),
            "/list/8000003d0900000000000001000000010000000000000004",
            "a",
        ),
    ] {
        let mut transaction = Transaction::read_only(NOW_MS);
        let summary = transaction.with(&site, |db| db.summary(key.as_bytes())).unwrap();
        assert_eq!(summary.record.fields()[0].siblings()[0].value, content.to_string());
        let last = transaction.with(&site, |db| db.explain(key.as_bytes())).unwrap().pop().unwrap();
        assert_eq!((last.path.as_str(), &last.siblings[0].value[..]), (path, value.as_bytes()));
    }
}

#[test]
fn the_records_of_a_stream_have_frozen_bytes() {
    let mut site = backlog(1);
    site.invoke(9, invocation(READ_NEW));
    run(&mut site, "XADD k 2 f v; XDEL k 2; XSETID k 3");
    let expected: [(&[u8], &[u8]); 6] = [
        (b"\0", &[1, 3, 0, 2, 0, 2]),
        (b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0", b"\x01\x01\x01\x02\x02\x01f\x01v"),
        (b"\x02g", &[1, 0, 0, 1, 1, 1]),
        (b"\x03\0\0\0\x01g", &[1, 0, 0, 1, 1, 1, 1, 0, 1, 2, 1, 1, 1, 2, 1, 0]),
        (b"\x04\0\0\0\x01gc", &[1, 9, 1, 9]),
        (b"\x05\0\0\0\x01g\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0", b"\x01\x09\x02\x01c"),
    ];
    let stored = site.records.iter().filter_map(|(key, record)| {
        Some((key.strip_prefix(b"xk\0\x02")?, &record.fields()[0].siblings()[0].value[..]))
    });
    assert_eq!(stored.collect::<Vec<_>>(), expected);
}
