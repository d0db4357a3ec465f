//! What a comparison with Redis 7.0 cannot check: newer options, random choices, costs and limits.

use std::collections::BTreeSet;

use polyarch_redis::{Transaction, Value};

use super::merges::{run, text};
use super::site::Site;
use super::table::{NOW_MS, invocation};

/// A site with the sorted set `k`, in which the member `mN` has the score N.
fn ranked(len: usize) -> Site {
    let mut site = Site::new(1);
    run(&mut site, NOW_MS, &(0..len).fold("ZADD k".to_owned(), |line, score| format!("{line} {score} m{score}")));
    site
}

#[test]
fn commands_on_ranks_read_only_a_few_records() {
    let mut site = ranked(1_000);
    run(&mut site, NOW_MS, "ZCARD k");
    for (line, reply) in [
        ("ZCARD k", "1000"),
        ("ZRANK k m700 WITHSCORE", "700 700"),
        ("ZREVRANK k m700 WITHSCORE", "299 700"),
        ("ZRANK k absent WITHSCORE", "NullArray"),
        ("ZCOUNT k (10 900", "890"),
        ("ZRANGEBYSCORE k 100 inf LIMIT 800 2", "m900 m901"),
        ("ZPOPMAX k", "m999 999"),
    ] {
        site.reads = 0;
        assert_eq!(run(&mut site, NOW_MS, line), reply);
        assert!(site.reads <= 4, "{line} reads {}", site.reads);
    }
}

#[test]
fn a_removal_in_batches_removes_and_counts_the_ranks_of_its_first_batch() {
    let mut site = ranked(50);
    let mut removal = invocation("ZREMRANGEBYRANK k 1 47");
    let last = (0..50).find_map(|batch| {
        let mut transaction = Transaction::new(site.next_dot(), NOW_MS, 500);
        let reply = transaction.run(&mut site, &mut removal).unwrap();
        if transaction.is_incomplete() {
            transaction.keep_separable_deletes();
        }
        site.commit(&transaction, NOW_MS);
        (!transaction.is_incomplete()).then_some((batch, reply))
    });
    assert!(matches!(last, Some((2.., Value::Integer(47)))), "{last:?}");
    assert_eq!(run(&mut site, NOW_MS, "ZRANGE k 0 -1"), "m0 m48 m49");
}

#[test]
fn random_choices_cover_all_sequences_and_repeat_elements_only_for_a_negative_count() {
    let mut site = ranked(4);
    run(&mut site, NOW_MS, "SADD s a b c d; HSET h a 1 b 2 c 3 d 4");
    for (line, sequences) in
        [("SPOP s", 4), ("SPOP s 2", 12), ("ZRANDMEMBER k 3 WITHSCORES", 24), ("HRANDFIELD h -2", 16)]
    {
        let replies = (0..300).map(|seed| {
            let mut invocation = invocation(line);
            invocation.set_seed(seed);
            text(&site.clone().invoke(NOW_MS, invocation))
        });
        assert_eq!(replies.collect::<BTreeSet<_>>().len(), sequences, "{line}");
    }
}

#[test]
fn oversized_counts_offsets_and_numbers_are_rejected() {
    let mut site = ranked(1);
    for (line, error) in [
        ("ZRANDMEMBER k -9223372036854775807", "the lowest count is -100000"),
        ("SETBIT b 4294967295 1", "536870912 bytes exceeds the limit"),
        ("BITFIELD b SET i64 #9223372036854775807 1", "out of range"),
        ("INCRBYFLOAT b 1e-999999999", "not a valid float"),
        ("INCRBYFLOAT b 1e308; INCRBYFLOAT b 1e308", "NaN or Infinity"),
        (&format!("PFMERGE{}", " h".repeat(1_025)), "the limit is 1024"),
        (&format!("ZUNION 1025{}", " k".repeat(1_025)), "the limit is 1024"),
    ] {
        let reply = run(&mut site, NOW_MS, line);
        assert!(reply.contains(error), "{reply}");
    }
}

#[test]
fn object_encoding_names_the_encodings_of_redis() {
    for (write, encoding) in [
        ("INCR k", "int"),
        ("SET k 012", "embstr"),
        ("SETRANGE k 44 x", "raw"),
        ("HSET k f v", "hashtable"),
        ("SADD k m", "hashtable"),
        ("RPUSH k v", "quicklist"),
        ("ZADD k 1 m", "skiplist"),
        ("XADD k 1 f v", "stream"),
    ] {
        let mut site = Site::new(1);
        assert_eq!(site.invoke(NOW_MS, invocation("OBJECT ENCODING k")), Value::Null);
        run(&mut site, NOW_MS, write);
        assert_eq!(run(&mut site, NOW_MS, "object encoding k"), encoding, "{write}");
        for invalid in ["OBJECT FREQ k", "OBJECT ENCODING", "OBJECT ENCODING k k"] {
            assert!(matches!(site.invoke(NOW_MS, invocation(invalid)), Value::Error(_)), "{invalid}");
        }
    }
}
