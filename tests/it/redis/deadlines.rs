//! Deadlines that pass while two sites are cut off from each other, and increments in the ledger.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use polyarch_client::Bytes;

use crate::redis::{WITHIN, cluster};
use crate::support::records::stored_keys;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, eventually};

/// Before the cut; at site A and then at site B before the time `$`; at A and then at B after it; the reads afterwards
/// with their replies. `K` is the row's key, and `@` starts a time in the year 2096.
const ROWS: &[[&str; 7]] = &[
    ["HSET K old 1", "", "PEXPIREAT K $", "HSET K new 1", "", "HGETALL K; TTL K", "[new 1]; -1"],
    ["SADD K old", "", "PEXPIREAT K $", "SADD K new", "", "SMEMBERS K; SCARD K; TTL K", "[new]; 1; -1"],
    ["SET K 7", "", "INCR K; PEXPIREAT K $", "INCRBY K 2", "", "GET K; TTL K", "2; -1"],
    ["SET K old", "", "PEXPIREAT K $", "SET K new", "", "GET K; TTL K", "new; -1"],
    [
        "",
        "",
        "HSET K code x; PEXPIREAT K $",
        "HSET K step y; EXPIREAT K @90",
        "",
        "HGETALL K; EXPIRETIME K",
        "[step y]; @90",
    ],
    ["", "", "SADD K a; PEXPIREAT K $", "SADD K b; EXPIREAT K @90", "", "SMEMBERS K; EXPIRETIME K", "[b]; @90"],
    ["", "", "INCRBY K 5; PEXPIREAT K $", "INCR K; EXPIREAT K @90", "", "GET K; EXPIRETIME K", "1; @90"],
    [
        "SET K one EXAT @10",
        "SET K two PXAT $",
        "EXPIREAT K @50",
        "",
        "EXPIREAT K @60",
        "GET K; EXPIRETIME K",
        "two; @60",
    ],
    ["SET K one EXAT @10", "SET K two PXAT $", "", "", "EXPIREAT K @60", "EXISTS K", "0"],
    ["", "SADD K early", "SADD K own; PEXPIREAT K $", "", "SADD K new", "SMEMBERS K; TTL K", "[new]; -1"],
];

/// Long enough for two pipelines on a loaded machine.
const DEADLINE_IN_MS: u128 = 5_000;

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()
}

async fn check_rows(backend: &str) {
    let cluster = Cluster::start_with(2, &format!("[storage]\nstate_backend = '{backend}'\n{}", open_gateway()));
    let [mut a, mut b] = [1, 2].map(|id| cluster.redis(id));
    let column = |index: usize, deadline_ms: u128| {
        let cells = ROWS.iter().enumerate().map(|(row, cells)| cells[index].replace(" K", &format!(" row-{row}")));
        let cells: Vec<String> = cells.filter(|cell| !cell.is_empty()).collect();
        cells.join("; ").replace('@', "40000000").replace('$', &deadline_ms.to_string())
    };
    a.run(&column(0, 0));
    a.expect("WAIT 1 0", "1");
    cluster.cut(1, 2);
    let deadline_ms = now_ms() + DEADLINE_IN_MS;
    a.run(&column(1, deadline_ms));
    b.run(&column(2, deadline_ms));
    eventually("the deadline", WITHIN, || (now_ms() > deadline_ms).then_some(()));
    a.run(&column(3, deadline_ms));
    b.run(&column(4, deadline_ms));
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], WITHIN);
    [&mut a, &mut b].iter_mut().for_each(|site| site.expect(&column(5, 0), &column(6, 0)));

    // The values stay hidden without the deadline that hid them.
    b.expect("EXPIRE row-0 600; PERSIST row-0; HGETALL row-0; WAIT 1 0", "1; 1; [new 1]; 1");
    let keyspace = cluster.keyspace_id("redis-0");
    let swept = async {
        let client = cluster.client_of(1);
        let is_hidden = |key: &Bytes| [&b"old"[..], b"code", b"early"].iter().any(|name| key.ends_with(name));
        while stored_keys(&client, &keyspace).await.iter().any(is_hidden) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(WITHIN, swept).await.expect("the sweeper deletes the hidden elements");
    a.expect(&column(5, 0), &column(6, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadline_removes_only_earlier_writes_on_sled() {
    check_rows("sled").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadline_removes_only_earlier_writes_on_fjall() {
    check_rows("fjall").await;
}

#[test]
fn native_keyspaces_count_only_extensions_in_time() {
    let cluster = cluster(2);
    for command in [
        "keyspace create lww --kind lww",
        "keyspace create mv --kind mv",
        "keyspace create doc --kind doc",
        "put lww renewed one --ttl 1h",
        "put mv late one --ttl 1h",
        r#"put doc cart {"old":1} --ttl 1h"#,
    ] {
        cluster.at(1, command).ok();
    }
    cluster.wait_until_equal(&[1, 2], WITHIN);
    cluster.cut(1, 2);
    cluster.at(2, "expire lww renewed 2h").ok();
    for command in ["put lww renewed two --ttl 1s", "expire mv late 1s", "expire doc cart 1s"] {
        cluster.at(1, command).ok();
    }
    eventually("the deadlines", WITHIN, || (cluster.at(1, "get doc cart").code == Some(1)).then_some(()));
    for command in ["expire lww renewed 2h", "expire mv late 2h", r#"patch doc cart {"new":1}"#] {
        cluster.at(2, command).ok();
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], WITHIN);
    for id in [1, 2] {
        // One renewal came before the overwrite, and the other after its deadline.
        cluster.at(id, "get lww renewed").exits(1);
        cluster.at(id, "get mv late").exits(1);
        assert_eq!(cluster.at(id, "get doc cart").ok().json(), serde_json::json!({"new": 1}));
    }
}

#[test]
fn a_hidden_increment_is_in_the_ledger_before_and_after_the_key_is_replaced() {
    let cluster = cluster(2);
    let [mut a, mut b] = [1, 2].map(|id| cluster.redis(id));
    a.expect("SET text 10; WAIT 1 0", "OK; 1");
    cluster.cut(1, 2);
    a.expect("SET text abc; HSET hash f v; HSET fields f abc", "OK; 1; 1");
    b.expect("INCRBY text 5; INCRBY hash 5; HINCRBY fields f 5", "15; 5; 5");
    cluster.mend(1, 2);
    let check = |state: &str| {
        cluster.wait_until_equal(&[1, 2], WITHIN);
        for id in [1, 2] {
            let conflicts = cluster.at(id, "conflicts list --all --json").ok().json_lines();
            for key in ["text", "hash", "fields"] {
                let of_key = conflicts.iter().filter(|conflict| conflict["key"] == key && conflict["state"] == state);
                let mut values = of_key.flat_map(|conflict| conflict["values"].as_array().unwrap());
                assert!(values.any(|value| value["value"] == "5"), "{key}, {state}: {conflicts:#?}");
            }
        }
    };
    check("merged");
    a.expect("SET text new; DEL hash; HSET fields f new", "OK; 1; 0");
    check("settled");
}
