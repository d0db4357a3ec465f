//! Credentials and grants.

use std::collections::BTreeSet;

use crate::support::{Cluster, gateways};

/// What a command needs. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum Level {
    Nothing,
    Login,
    /// Read access to some keys of the database.
    List,
    ReadKey,
    WriteKey,
    WriteDatabase,
    WriteAll,
}

const COMMANDS: &[(Level, &str)] = &[
    (Level::Nothing, "auth x; quit; reset"),
    (
        Level::Login,
        "ping; echo x; hello; select 0; time; info; command count; config get save; client id; multi; exec; discard; \
         role; unwatch; polyarch.token; polyarch.after x 1",
    ),
    (Level::Login, "client list; slowlog get; slowlog reset; latency latest; sentinel masters"),
    (Level::ReadKey, "memory usage k; object encoding k; polyarch.export k"),
    (Level::List, "keys *; scan 0; dbsize; randomkey"),
    (
        Level::ReadKey,
        "exists k; type k; touch k; ttl k; pttl k; expiretime k; pexpiretime k; get k; mget k; strlen k; getrange k 0 1; \
         hget k f; hmget k f; hgetall k; hexists k f; hkeys k; hvals k; hlen k; hstrlen k f; hscan k 0; smembers k; \
         sismember k m; smismember k m; scard k; sscan k 0; sinter k; sunion k; sdiff k; watch k; polyarch.explain k; \
         substr k 0 1",
    ),
    (
        Level::WriteKey,
        "del k; unlink k; rename k k2; renamenx k k2; expire k 1; pexpire k 1; expireat k 1; pexpireat k 1; persist k; \
         set k v; setnx k v; setex k 1 v; psetex k 1 v; getset k v; getdel k; getex k persist; mset k v; msetnx k v; \
         append k v; incr k; decr k; incrby k 1; decrby k 1; hset k f v; hmset k f v; hsetnx k f v; hdel k f; \
         hincrby k f 1; sadd k m; srem k m; wait 0 1; waitaof 0 0 1; setrange k 0 v; copy k k2",
    ),
    (
        Level::ReadKey,
        "llen k; lindex k 0; lrange k 0 1; lpos k v; zcard k; zscore k m; zmscore k m; zrank k m; zrevrank k m; \
         zcount k 0 1; zlexcount k - +; zscan k 0; zrandmember k; zrange k 0 1; zrevrange k 0 1; zrangebyscore k 0 1; \
         zrevrangebyscore k 1 0; zrangebylex k - +; zrevrangebylex k + -; zunion 1 k; zinter 1 k; zdiff 1 k; \
         zintercard 1 k; getbit k 0; bitcount k; bitpos k 0; bitfield_ro k; pfcount k; hrandfield k; srandmember k; \
         sintercard 1 k",
    ),
    (
        Level::WriteKey,
        "lpush k v; rpush k v; lpushx k v; rpushx k v; lpop k; rpop k; lmpop 1 k left; lset k 0 v; \
         linsert k after v v; lrem k 0 v; ltrim k 0 1; lmove k k2 left left; rpoplpush k k2; blpop k 0.01; \
         brpop k 0.01; blmpop 0.01 1 k left; blmove k k2 left left 0.01; brpoplpush k k2 0.01; zadd k 1 m; \
         zincrby k 1 m; zrem k m; zrangestore k k2 0 1; zremrangebyrank k 0 1; zremrangebyscore k 0 1; \
         zremrangebylex k - +; zpopmin k; zpopmax k; zmpop 1 k min; bzpopmin k 0.01; bzpopmax k 0.01; \
         bzmpop 0.01 1 k min; zunionstore k 1 k2; zinterstore k 1 k2; zdiffstore k 1 k2; incrbyfloat k 1; \
         hincrbyfloat k f 1; setbit k 0 1; bitop not k k2; bitfield k; pfadd k; pfmerge k; spop k; smove k k2 m; \
         sinterstore k k2; sunionstore k k2; sdiffstore k k2",
    ),
    (
        Level::WriteDatabase,
        "zunionstore other 1 k; zunionstore k 2 k other; zrangestore k other 0 1; bitop or other k; \
         bitop or k k other; pfmerge k other; sdiffstore k other; smove k other m; lmove k other left left; \
         bzmpop 0.01 2 k other min",
    ),
    (Level::ReadKey, "xlen k; xrange k - +; xrevrange k + -; xread streams k 0; xpending k g; xinfo stream k"),
    (
        Level::WriteKey,
        "xadd k * f v; xdel k 1; xtrim k maxlen 0; xsetid k 1; xgroup create k g 0; xack k g 1; xclaim k g c 0 1; \
         xautoclaim k g c 0 -; xreadgroup group g c streams k >",
    ),
    (Level::WriteDatabase, "xgroup destroy other k; xreadgroup group streams k streams k other > >"),
    (Level::WriteDatabase, "flushdb; mset k v other v; rename k other; del k other; copy k other; copy other k"),
    (Level::List, "script flush"),
    (Level::ReadKey, "eval_ro return 1 k; evalsha_ro 0 1 k"),
    (Level::WriteKey, "eval return 1 k; evalsha 0 1 k"),
    (Level::WriteAll, "flushall"),
    (Level::Login, "unsubscribe; punsubscribe; sunsubscribe"),
    (Level::ReadKey, "subscribe k; psubscribe k; ssubscribe k; pubsub numsub k"),
    (Level::WriteKey, "publish k m; spublish k m"),
];

/// Adds a user, and returns the command that logs it in.
pub(super) fn add_user(cluster: &Cluster, name: &str, options: &str) -> String {
    cluster.at(1, format!("user add {name} {options}").trim_end()).ok();
    format!("AUTH {}", cluster.at(1, &format!("user token {name}")).ok().text().trim())
}

#[test]
fn every_role_can_run_exactly_its_commands() {
    let mut cluster = Cluster::start_with(1, &gateways::settings("redis", ""));
    let commands = || COMMANDS.iter().flat_map(|(level, lines)| lines.split("; ").map(|line| (*level, line)));
    let check = |cluster: &Cluster, login: &str, level: Level| {
        for (needed, line) in commands() {
            let reply = cluster.redis(1).run(&format!("{login}; {line}"));
            let code = ["NOAUTH", "NOPERM"].into_iter().find(|code| reply.contains(&format!("{code} ")));
            let expected = (needed > level).then_some(if level == Level::Nothing { "NOAUTH" } else { "NOPERM" });
            assert_eq!(code, expected, "{level:?}: {line}: {reply}");
        }
    };
    check(&cluster, "", Level::Nothing);
    for (name, options, level) in [
        ("plain", "", Level::Login),
        ("operator", "--role operate", Level::Login),
        ("elsewhere", "--read redis-1", Level::Login),
        ("neighbour", "--read redis-0:x", Level::List),
        ("reader", "--read redis-*", Level::ReadKey),
        ("tenant", "--write redis-0:k --write redis-channels:k", Level::WriteKey),
        ("writer", "--write redis-0 --write redis-channels", Level::WriteDatabase),
        ("root", "--role admin", Level::WriteAll),
    ] {
        check(&cluster, &add_user(&cluster, name, options), level);
    }
    for (role, level) in [("read", Level::ReadKey), ("write", Level::WriteAll)] {
        cluster = Cluster::start_with(1, &gateways::settings("redis", &format!("anonymous_role = '{role}'")));
        check(&cluster, "", level);
    }
    let tested: BTreeSet<&str> = commands().filter_map(|(_, line)| line.split(' ').next()).collect();
    cluster.redis(1).expect("COMMAND LIST", &format!("[{}]", Vec::from_iter(tested).join(" ")));
}

#[test]
fn a_command_that_stores_a_result_needs_only_read_access_to_its_sources() {
    let cluster = Cluster::start_with(1, &gateways::settings("redis", "anonymous_role = 'write'"));
    let mut redis = cluster.redis(1);
    redis.expect("SADD in:set m; ZADD in:zset 1 m; SET in:bits a; PFADD in:hll m", "1; 1; OK; 1");
    redis.expect(&add_user(&cluster, "report", "--read redis-0:in: --write redis-0:out:"), "OK");
    for (command, reply) in [
        ("SUNIONSTORE out:1 in:set", "1"),
        ("SINTERSTORE out:2 in:set in:set", "1"),
        ("SDIFFSTORE out:3 in:set in:absent", "1"),
        ("ZUNIONSTORE out:4 2 in:zset in:set", "1"),
        ("ZINTERSTORE out:5 2 in:zset in:set", "1"),
        ("ZDIFFSTORE out:6 1 in:zset", "1"),
        ("ZRANGESTORE out:7 in:zset 0 -1", "1"),
        ("BITOP OR out:8 in:bits in:bits", "1"),
        ("PFMERGE out:9 in:hll", "OK"),
        ("COPY in:zset out:10 REPLACE", "1"),
    ] {
        for prefix in ["", "EVAL return(redis.call(unpack(ARGV))) 0 "] {
            redis.expect(&format!("{prefix}{command}"), reply);
            redis.rejects(&format!("{prefix}{}", command.replace("out:", "in:")), "NOPERM");
            redis.rejects(&format!("{prefix}{}", command.replace("in:", "secret:")), "NOPERM");
        }
    }
    redis.expect("COPY in:set out:11", "1");
    for command in ["RENAME in:set out:12", "SMOVE in:set out:1 m", "LMOVE in:list out:12 LEFT LEFT"] {
        redis.rejects(command, "NOPERM");
    }
}

#[test]
fn a_user_sees_only_granted_keys_until_its_credential_is_revoked() {
    let cluster = Cluster::start_with(2, &gateways::settings("redis", ""));
    cluster
        .redis(2)
        .expect(&format!("{}; MSET a 1 b1 1 b2 1 c 1 d1 1", add_user(&cluster, "root", "--role admin")), "OK; OK");
    cluster.at(1, "user add shop --write redis-0:b --read redis-0:d").ok();
    cluster.at_with_input(1, "user password shop", b"long-enough\n").ok();
    let token = cluster.at(1, "user token shop --json").ok().json();
    let [mut by_token, mut by_password] = [2, 2].map(|id| cluster.redis(id));
    by_password.rejects("AUTH shop incorrect", "WRONGPASS");
    by_password.run("HELLO 3 AUTH shop long-enough");
    by_token.expect(&format!("AUTH shop {}", token["secret"].as_str().unwrap()), "OK");
    by_token.expect("KEYS *; SCAN 0 MATCH *1; KEYS a*; DBSIZE", "[b1 b2 d1]; [0 [b1 d1]]; []; 3");
    let drawn = by_token.run(&"RANDOMKEY; ".repeat(200));
    assert_eq!(BTreeSet::from_iter(drawn.split("; ")), BTreeSet::from(["b1", "b2", "d1"]));
    by_token.expect("MULTI; DEL b2; KEYS *; EXEC", "OK; QUEUED; QUEUED; [1 [b1 d1]]");
    by_token.rejects("MULTI; SET b1 2; GET a; EXEC", "NOPERM");

    cluster.at(1, &format!("user token shop --revoke {}", token["id"].as_str().unwrap())).ok();
    ["GET b1", "SET b1 2", "INFO"].iter().for_each(|command| by_token.rejects(command, "NOAUTH"));
    by_password.expect("GET b1", "1");
    cluster.at(1, "user password shop --remove").ok();
    by_password.rejects("GET b1", "NOAUTH");
}
