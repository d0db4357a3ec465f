//! The rules of certified databases, and the copy into one.

use bytes::Bytes;
use polyarch_redis::{CopyPosition, Invocation, Place, Transaction, Value};

use crate::site::Site;

fn invocation(text: &str) -> Invocation {
    Invocation::new(text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes()))).unwrap()
}

/// Runs a command as the leader, whose server id is 0.
fn certify(leader: &mut Site, now_ms: u64, text: &str) -> Value {
    let mut transaction = Transaction::certified(leader.next_dot(), now_ms, 1 << 20);
    let value = transaction.run(&mut *leader, &mut invocation(text)).unwrap();
    transaction.with(&mut *leader, |database| database.record_expiries()).unwrap();
    assert!(!transaction.is_incomplete());
    leader.commit(&transaction, now_ms);
    value
}

#[test]
fn a_key_that_was_found_expired_does_not_return_under_a_slower_clock() {
    for write in ["SET k v", "HSET k f v", "RPUSH k v", "INCR k"] {
        let mut leader = Site::new(0);
        certify(&mut leader, 1_000, write);
        certify(&mut leader, 1_000, "PEXPIRE k 100");
        assert_eq!(certify(&mut leader, 1_099, "EXISTS k"), Value::Integer(1), "{write}");
        assert_eq!(certify(&mut leader, 1_100, "EXISTS k"), Value::Integer(0), "{write}");
        leader.restart();
        assert_eq!(certify(&mut leader, 1_050, "EXISTS k"), Value::Integer(0), "{write}");
    }
}

#[test]
fn leaderships_share_one_total_and_leave_no_marks() {
    let mut leader = Site::new(0);
    for count in 1..=5 {
        assert_eq!(certify(&mut leader, 1_000, "INCR k"), Value::Integer(count));
        leader.restart();
    }
    assert!(leader.records[&Place::head(b"k")].fields().iter().all(|field| field.siblings().len() == 1));
    certify(&mut leader, 1_000, "DEL k");
    assert_eq!(leader.records.len(), 0);
}

#[test]
fn a_large_delete_is_one_small_write_and_its_elements_do_not_return() {
    let mut leader = Site::new(0);
    let fields: String = (0..3_000).map(|field| format!(" {field:0100} v")).collect();
    certify(&mut leader, 1_000, &format!("HSET k{fields}"));
    assert_eq!(certify(&mut leader, 1_000, "DEL k"), Value::Integer(1));
    assert_eq!(leader.records.len(), 3_001);
    assert_eq!(certify(&mut leader, 900, "HLEN k"), Value::Integer(0));
    certify(&mut leader, 900, "HSET k new v");
    assert_eq!(certify(&mut leader, 2_000, "HLEN k"), Value::Integer(1));
}

#[test]
fn a_copy_in_pages_of_any_size_gives_the_same_replies_without_expired_keys() {
    let mut source = Site::new(1);
    let mut other = Site::new(2);
    let writes = "SET string v PX 5000, SET expired v PX 10, INCRBY count 2, INCRBYFLOAT float 0.5, HSET hash a 1 b 2, \
        HINCRBY hash n 3, SADD set a b c, RPUSH list a b c, ZINCRBY zset 1.5 a, ZADD zset 2 b, PFADD log a b, \
        XADD stream * f v, PEXPIRE list 7000";
    for write in writes.split(", ") {
        source.invoke(1_000, invocation(write));
        other.invoke(1_001, invocation(write));
    }
    source.pull(&other, 1_002);
    for write in ["XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 1 STREAMS stream >"] {
        source.invoke(1_003, invocation(write));
    }
    let reads = "DBSIZE, GET string, PTTL string, GET count, GET float, HGETALL hash, SMEMBERS set, LRANGE list 0 -1, \
        PTTL list, ZRANGE zset 0 -1 WITHSCORES, PFCOUNT log, XRANGE stream - +, XPENDING stream g, INCR count, \
        XREADGROUP GROUP g c STREAMS stream >, RPUSH list z, LRANGE list 0 -1";
    for page_bytes in [1, 300, 1 << 20] {
        let mut copy = Site::new(0);
        let mut position = Some(CopyPosition::default());
        while let Some(from) = position {
            let mut transaction = Transaction::new(copy.next_dot(), 2_000, 0);
            let page = transaction.with(&source, |database| database.copy_page(&from, page_bytes)).unwrap();
            copy.commit_changes(page.writes, 2_000);
            position = page.next;
        }
        let mut original = source.clone();
        for read in reads.split(", ") {
            assert_eq!(certify(&mut copy, 2_000, read), original.invoke(2_000, invocation(read)), "{read}");
        }
        assert_eq!(certify(&mut copy, 1_005, "EXISTS expired"), Value::Integer(0));
    }
}
