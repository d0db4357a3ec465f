//! The commands of the CLI and the Rust client on keyspaces of kind `redis`.

use polyarch::client::redis::{Command, DatabaseId, Operation, Reply};
use polyarch::client::{ConflictOrder, ConflictQuery, ConflictState, WriteConcern};
use polyarch::{Error, Refusal};
use polyarch_cli::ReservedPorts;
use serde_json::Value;

use crate::import::redis_fixture::{Redis, cluster, run};
use crate::support::{BINARY, Cluster, EQUAL_MAX, eventually, finish};

/// Two nodes that have run one script each without seeing the other's, and a connection to the first.
fn after_partition(first: &str, second: &str) -> (Cluster, Redis) {
    let cluster = cluster(2);
    cluster.cut(1, 2);
    Redis::of(&cluster, 1).script(first);
    Redis::of(&cluster, 2).script(second);
    cluster.mend(1, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    let redis = Redis::of(&cluster, 1);
    (cluster, redis)
}

/// Sorted, each as `KEY FIELD STATE`.
fn conflicts(cluster: &Cluster, arguments: &str) -> Vec<String> {
    let name = |one: &Value| ["key", "field", "state"].map(|part| one[part].as_str().unwrap()).join(" ");
    let mut names: Vec<_> =
        run(cluster, &format!("conflicts {arguments} --json")).ok().json_lines().iter().map(name).collect();
    names.sort();
    names
}

fn shown(cluster: &Cluster, key: &str) -> Vec<Value> {
    run(cluster, &format!("conflicts show redis-0/{key} --json")).ok().json_lines()
}

/// The arguments that select one conflicting value of a key.
fn sibling(cluster: &Cluster, key: &str, value: &str) -> String {
    let mut values = shown(cluster, key).into_iter().flat_map(|one| one["values"].as_array().unwrap().clone());
    format!("redis-0/{key} --sibling {}", values.find(|one| one["value"] == value).unwrap()["gtid"].as_str().unwrap())
}

#[test]
fn conflicts_are_listed_resolved_and_restored_by_logical_key() {
    let (cluster, mut redis) = after_partition(
        "SET text one; HSET user a/b one c one; HSET users c one; SET mixed one; INCR sum; SADD set m",
        "SET text two; HSET user a/b two c two; HSET users c two; SADD mixed m; INCRBY sum 2; SADD set m",
    );
    let all = [
        "mixed  merged",
        "mixed type merged",
        "text  merged",
        "user /a~1b merged",
        "user /c merged",
        "users /c merged",
    ];
    assert_eq!(conflicts(&cluster, "list"), all);
    assert_eq!(conflicts(&cluster, "show redis-0/user"), all[3..5]);
    run(&cluster, "conflicts resolve --replace redis-0/sum --value 1").exits(1).says("no unresolved conflict");
    assert_eq!(run(&cluster, "explain redis-0 sum --json").ok().json()["kind"], "redis");

    run(&cluster, "conflicts claim redis-0/user").ok();
    let reviewer = shown(&cluster, "user")[0]["claims"][0]["by"].as_str().unwrap().to_owned();
    run(&cluster, "conflicts resolve --replace redis-0/user --value x").exits(2).says("--field");
    run(&cluster, "conflicts resolve --replace redis-0/user --field /c --value three").ok();
    run(&cluster, &format!("conflicts resolve --replace {}", sibling(&cluster, "user", "one"))).ok();
    assert_eq!(redis.query::<Vec<String>>("HMGET user a/b c"), ["one", "three"]);
    assert!(shown(&cluster, "user").iter().all(|one| one["settled_by"]["reviewer"] == reviewer));
    run(&cluster, &format!("conflicts restore {} --field /c", sibling(&cluster, "user", "two"))).ok();
    assert_eq!(redis.query::<Vec<String>>("HMGET user a/b c"), ["one", "two"]);

    redis.script("SET text three EX 9000");
    for key in ["text", "mixed"] {
        run(&cluster, &format!("conflicts restore {}", sibling(&cluster, key, "one"))).ok();
    }
    assert_eq!(redis.query::<Vec<String>>("MGET text mixed"), ["one", "one"]);
    assert!(redis.query::<i64>("TTL text") > 0);

    // The sweeper deletes nothing while a member is unreachable.
    cluster.cut(1, 2);
    redis.script("PEXPIRE users 1");
    eventually("the expiry", EQUAL_MAX, || (!redis.query::<bool>("EXISTS users")).then_some(()));
    run(&cluster, "conflicts show redis-0/users").exits(1);
}

#[test]
fn a_collection_that_another_type_hides_is_restored_also_after_that_type_was_emptied() {
    let (cluster, mut redis) = after_partition("RPUSH k a b; SADD gone m", "HSET k f 1; HSET gone f 1");
    let choose = |verb, key, of| run(&cluster, &format!("conflicts {verb} {}", sibling(&cluster, key, of)));
    let context = run(&cluster, "get redis-0 k --json").ok().json()["context"].as_str().unwrap().to_owned();
    run(&cluster, &format!("conflicts resolve redis-0/k --delete --context {context}")).exits(3).says("several types");
    choose("resolve --replace", "k", "list").ok();
    assert_eq!(redis.query::<Vec<String>>("LPOP k 2"), ["a", "b"]);
    assert!(!redis.query::<bool>("EXISTS k"));
    choose("restore", "k", "hash").ok();
    assert_eq!(redis.query::<Vec<String>>("HGETALL k"), ["f", "1"]);
    redis.script("DEL gone");
    choose("restore", "gone", "set").exits(3).says("was deleted");
}

#[test]
fn conflicts_of_scores_list_elements_and_stream_entries_are_shown_resolved_and_restored() {
    let (cluster, mut redis) = after_partition("ZADD z 1 m; RPUSH l x y", "ZADD z 2 m");
    cluster.cut(1, 2);
    redis.script("LSET l 0 one");
    redis::cmd("XADD").arg(&["s", "5-0", "f"]).arg(&b"\xff"[..]).exec(&mut redis.0).unwrap();
    Redis::of(&cluster, 2).script("LSET l 0 two; XADD s 5-0 f two");
    cluster.mend(1, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    assert_eq!(conflicts(&cluster, "list")[1..], ["s /stream/5-0 merged", "z /zset/m merged"]);
    run(&cluster, "conflicts resolve --replace redis-0/z --field /zset/m --value high").exits(3).says("not a number");
    run(&cluster, "conflicts resolve --replace redis-0/s --field /stream/5-0 --value []").exits(3).says("FIELD");
    for (verb, values, expected) in [
        ("resolve --replace", ["1", "one", r#"["f",{"hex":"ff"}]"#], r"[m 1]; [one y]; [[5-0 [f \xff]]]"),
        ("restore", ["2", "two", r#"["f","two"]"#], "[m 2]; [two y]; [[5-0 [f two]]]"),
    ] {
        for (key, value) in ["z", "l", "s"].into_iter().zip(values) {
            run(&cluster, &format!("conflicts {verb} {}", sibling(&cluster, key, value))).ok();
        }
        cluster.redis(1).expect("ZRANGE z 0 -1 WITHSCORES; LRANGE l 0 -1; XRANGE s - +", expected);
    }
    redis.script("LPOP l");
    run(&cluster, &format!("conflicts restore {}", sibling(&cluster, "l", "one")))
        .exits(3)
        .says("no longer in its list");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_one_key_cover_its_fields_and_its_head_and_grants_apply_to_logical_keys() {
    let (cluster, mut redis) =
        after_partition("HSET eu a 1 b 1 c 1 d 1; SET us 1", "HSET eu a 2 b 2 c 2 d 2; SET us 2");
    redis.script("HSET eu a 3 c 3");
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.cut(1, 2);
    redis.script("HSET eu e 1");
    Redis::of(&cluster, 2).script("SET eu text");
    cluster.mend(1, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    let (client, mut fields) = (cluster.client_of(1), Vec::new());
    let (keyspace, key, states) = (Some("redis-0".into()), Some("eu".into()), ConflictState::ALL.to_vec());
    let mut query =
        ConflictQuery { keyspace, key, states, since_ms: 0, limit: 1, order: ConflictOrder::Ledger, after: None };
    while fields.is_empty() || query.after.is_some() {
        let page = client.conflicts(query.clone()).await.unwrap();
        fields.extend(page.conflicts.iter().map(|conflict| conflict.field.as_str().to_owned()));
        assert!(!fields.is_empty());
        query.after = page.next;
    }
    assert_eq!(fields, ["", "type", "/a", "/b", "/c", "/d"]);

    run(&cluster, "user add shop --read redis-0:us").ok();
    run(&cluster, &format!("certs client --name shop --dir {}", cluster.directory().display())).ok();
    let profile = cluster.directory().join("shop.toml");
    std::fs::write(&profile, std::fs::read_to_string(cluster.profile()).unwrap().replace("admin", "shop")).unwrap();
    assert_eq!(conflicts(&cluster, &format!("list --profile {}", profile.display())), ["us  merged"]);
}

#[test]
fn a_cache_database_raises_no_conflict_alarm() {
    let script = |value| {
        let sets: String = (0..20).map(|key| format!("; SET {key} {value}")).collect();
        format!("SELECT 1{sets}; SELECT 0{sets}")
    };
    let (cluster, _) = after_partition(&script("one"), &script("two"));
    let [data, cache] = eventually("the alarm of database 0", EQUAL_MAX, || {
        let rates = run(&cluster, &format!("doctor --json --node {}", cluster.address(1))).ok().json_lines();
        let of = |name: &str| rates.iter().find(|rate| rate["keyspace"] == name).cloned();
        Some([of("redis-0").filter(|rate| rate["alarm"] == true)?, of("redis-1")?])
    });
    assert!(cache["alarm"] == false && cache["total"]["conflicts"] == 20, "{cache}");
    assert!(data["kind"] == "redis" && data["to_do"].to_string().contains("cache_databases = [0]"), "{data}");
}

#[test]
fn a_database_can_be_created_and_listed() {
    let cluster = cluster(1);
    run(&cluster, "keyspace create cache --kind redis").exits(2).says("redis-0 to redis-15");
    run(&cluster, "keyspace create redis-0 --kind redis --id-span 9").exits(2);
    run(&cluster, "keyspace create redis-0 --kind redis --certified").exits(3).says("voters");
    run(&cluster, "keyspace create redis-0 --kind redis").ok();
    run(&cluster, "keyspace create redis-0 --kind redis --if-not-exists").ok();
    run(&cluster, "keyspace create redis-0 --kind lww --if-not-exists").exits(3).says("kind redis, not lww");
    assert_eq!(run(&cluster, "keyspace list --json").ok().json()["kind"], "redis");
    Redis::of(&cluster, 1).script("HSET a f 1 g 2");
    assert_eq!(run(&cluster, "keyspace stats redis-0 --json").ok().json()["keys"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_commands_reach_the_owner_and_honour_the_write_concern() {
    let (cluster, database) = (cluster(2), DatabaseId::default());
    let (client, on_key) = (cluster.client_of(1), |operation| [Command::Key("n".into(), operation)]);
    client.create_database(database).await.unwrap();
    run(&cluster, "keyspace pin redis-0 2").ok();
    for count in 1..=20 {
        let written = client.redis(database, on_key(Operation::Increment(1))).await.unwrap().written;
        assert_eq!(written.dot.unwrap().origin.server_id, 2);
        let read = client.redis(database, on_key(Operation::Get)).await.unwrap();
        assert_eq!(read.replies, [Reply::Value(Some(count.to_string().into()))]);
    }
    let result =
        client.with_write_concern(WriteConcern::Members(3)).redis(database, on_key(Operation::Increment(1))).await;
    assert!(matches!(result, Err(Error::Refused(Refusal::ConcernTooHigh { .. }))), "{result:?}");
    let result =
        client.with_write_concern(WriteConcern::Members(2)).redis(database, on_key(Operation::Increment(1))).await;
    assert_eq!(result.unwrap().replies, [Reply::Integer(21)]);
}

#[test]
#[ignore = "needs bash, grep and redis-cli"]
fn the_two_sites_of_the_example_agree() {
    let ports = ReservedPorts::reserve(8).unwrap();
    let mut example = std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/redis_sites/run.sh"));
    example.env("POLYARCH", BINARY).arg(ports.base().to_string());
    let text = finish(example, b"").ok().text();
    for at_both in ["GET visits -> 13", "HGETALL cart -> apples 3 pears 1", "GET session:7 -> (nil)"] {
        assert_eq!(text.matches(at_both).count(), 2, "{text}");
    }
    assert!(text.ends_with("two NX -> OK\n  site 1: -n 1 SET lock one NX -> (nil)\n"), "{text}");
}
