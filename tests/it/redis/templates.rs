//! The commands of the [differential test](super::differential).

use super::stream_templates::{ENTRIES, GROUPS, LAST_IDS};

/// A sequence takes its commands from one mix, because most commands fail on keys of other types.
pub(super) const MIXES: &[&[&[&str]]] = &[
    &[BASICS, KEYS],
    &[BASICS, KEYS, SETS, LISTS, SORTED_SETS],
    &[SETS],
    &[LISTS],
    &[LISTS, KEYS],
    &[SORTED_SETS],
    &[SORTED_SETS, KEYS],
    &[EQUAL_SCORES],
    &[FLOATS],
    &[BITMAPS],
    &[HYPERLOGLOGS],
    &[ENTRIES, LAST_IDS],
    &[GROUPS],
    &[ENTRIES, GROUPS],
    &[ENTRIES, GROUPS, KEYS, SETS],
];

/// The data commands without a template.
#[rustfmt::skip]
pub(super) const NOT_COMPARED: &[&str] = &[
    // Redis counts expired keys until it comes across them.
    "DBSIZE",
    // Each sequence starts with it.
    "FLUSHALL",
    // They have tests of their own.
    "POLYARCH.EXPORT",
    "EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "SCRIPT", "PUBLISH", "SPUBLISH", "MEMORY", "OBJECT",
];

/// These are sent only in transactions, where they do not wait.
pub(super) const BLOCKING: &[&str] =
    &["BLPOP", "BRPOP", "BLMPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX", "BZMPOP"];

/// A word in angle brackets is replaced by one of its [`CHOICES`]. A command that is listed twice is twice as frequent.
#[rustfmt::skip]
const BASICS: &[&str] = &[
    "SET <key> <value>", "SET <key> <value> <set-condition> <set-deadline> <get>", "SETNX <key> <value>",
    "GET <key>", "GETSET <key> <value>", "GETDEL <key>", "GETEX <key> <getex-deadline>", "MGET <keys>",
    "MSET <pairs>", "MSETNX <pairs>", "APPEND <key> <value>", "STRLEN <key>", "GETRANGE <key> <index> <index>",
    "SUBSTR <key> <index> <index>", "SETRANGE <key> <index> <value>",
    "SETEX <key> <not-positive> <value>", "PSETEX <key> <not-positive> <value>",

    "INCR <key>", "DECR <key>", "INCRBY <key> <number>", "DECRBY <key> <number>",

    "HSET <key> <fields>", "HSET <key> <fields>", "HMSET <key> <fields>", "HSETNX <key> <name> <value>",
    "HGET <key> <name>", "HMGET <key> <names>", "HGETALL <key>", "HKEYS <key>", "HVALS <key>", "HLEN <key>",
    "HDEL <key> <names>", "HEXISTS <key> <name>", "HSTRLEN <key> <name>", "HINCRBY <key> <name> <number>",
    "HSCAN <key> 0 <match> COUNT 1000", "HRANDFIELD <key> <none-or-all>", "HRANDFIELD <key> 50 WITHVALUES",

    "SADD <key> <names>", "SADD <key> <names>", "SREM <key> <names>", "SMEMBERS <key>", "SCARD <key>",
    "SISMEMBER <key> <name>", "SMISMEMBER <key> <names>", "SINTER <keys>", "SUNION <keys>", "SDIFF <keys>",
    "SSCAN <key> 0 <match> COUNT 1000",
];

#[rustfmt::skip]
const KEYS: &[&str] = &[
    "DEL <keys>", "DEL <key>", "UNLINK <keys>", "EXISTS <keys>", "TOUCH <keys>", "TYPE <key>", "KEYS <pattern>",
    "RENAME <key> <key>", "RENAMENX <key> <key>", "SCAN 0 <match> COUNT 1000",
    "COPY <key> <key>", "COPY <key> <key> REPLACE", "RANDOMKEY",

    "EXPIREAT <key> <seconds> <expire-condition>", "PEXPIREAT <key> <milliseconds> <expire-condition>",
    "EXPIREAT <key> <seconds>", "EXPIRE <key> <not-positive>", "PEXPIRE <key> <not-positive>", "PERSIST <key>",
    "TTL <key>", "PTTL <key>", "EXPIRETIME <key>", "PEXPIRETIME <key>",
];

#[rustfmt::skip]
const SETS: &[&str] = &[
    "SADD <key> <names>", "SADD <key> <names> <names>", "SADD <key> <names> <names>", "SMOVE <key> <key> <name>",
    "SPOP <key> <none-or-all>", "SRANDMEMBER <key> <none-or-all>", "SINTERCARD <counted-keys> <count-limit>",
    "SINTERSTORE <key> <keys>", "SUNIONSTORE <key> <keys>", "SDIFFSTORE <key> <keys>", "EXPIREAT <key> <seconds>",
];

#[rustfmt::skip]
const LISTS: &[&str] = &[
    "LPUSH <key> <names>", "LPUSH <key> <names> <names>", "RPUSH <key> <names>", "RPUSH <key> <names> <names>",
    "LPUSHX <key> <names>", "RPUSHX <key> <names>", "LINSERT <key> <side> <name> <name>", "LSET <key> <index> <name>",
    "LLEN <key>", "LINDEX <key> <index>", "LRANGE <key> <index> <index>", "LPOS <key> <name> <search> <search>",
    "LREM <key> <index> <name>", "LTRIM <key> <index> <index>", "LPOP <key> <how-many>", "RPOP <key> <how-many>",
    "LMPOP <counted-keys> <list-end> <pop-count>", "LMOVE <key> <key> <list-end> <list-end>", "RPOPLPUSH <key> <key>",
    "BLPOP <keys> <timeout>", "BRPOP <keys> <timeout>", "BLMPOP <timeout> <counted-keys> <list-end> <pop-count>",
    "BLMOVE <key> <key> <list-end> <list-end> <timeout>", "BRPOPLPUSH <key> <key> <timeout>",
];

#[rustfmt::skip]
const SORTED_SETS: &[&str] = &[
    "ZADD <key> <scored>", "ZADD <key> <scored> <scored>", "ZADD <key> <scored> <scored>",
    "ZADD <key> <scored> <scored>", "ZADD <key> <zadd-option> <scored>", "ZINCRBY <key> <score> <name>",
    "ZADD <key> <zadd-option> <zadd-option> <scored>", "ZINCRBY <key> <score> <name>", "ZREM <key> <names>",

    "ZCARD <key>", "ZSCORE <key> <name>", "ZMSCORE <key> <names>", "ZRANK <key> <name>", "ZREVRANK <key> <name>",
    "ZCOUNT <key> <bound> <bound>", "ZSCAN <key> 0 <match> COUNT 1000", "ZRANDMEMBER <key> <none-or-all> <scores>",

    "ZRANGE <key> <range> <scores>", "ZRANGESTORE <key> <key> <range>", "ZREVRANGE <key> <index> <index> <scores>",
    "ZRANGEBYSCORE <key> <bound> <bound> <limit> <scores>", "ZREVRANGEBYSCORE <key> <bound> <bound> <scores> <limit>",
    "ZREMRANGEBYRANK <key> <index> <index>", "ZREMRANGEBYSCORE <key> <bound> <bound>",

    "ZPOPMIN <key> <how-many>", "ZPOPMAX <key> <how-many>", "ZMPOP <counted-keys> <extreme> <pop-count>",
    "BZPOPMIN <keys> <timeout>", "BZPOPMAX <keys> <timeout>", "BZMPOP <timeout> <counted-keys> <extreme> <pop-count>",

    "ZUNION <weighted> <aggregate> <scores>", "ZINTER <weighted> <aggregate> <scores>", "ZDIFF <counted-keys> <scores>",
    "ZUNIONSTORE <key> <weighted> <aggregate>", "ZINTERSTORE <key> <weighted> <aggregate>",
    "ZDIFFSTORE <key> <counted-keys>", "ZINTERCARD <counted-keys> <count-limit>",
];

/// Redis defines ranges of members only for equal scores.
#[rustfmt::skip]
const EQUAL_SCORES: &[&str] = &[
    "ZADD <key> 7 <name> 7 <name> 7 <name>", "ZADD <key> 7 <name> 7 <name>", "ZLEXCOUNT <key> <lex> <lex>",
    "ZRANGEBYLEX <key> <lex> <lex> <limit>", "ZREVRANGEBYLEX <key> <lex> <lex> <limit>",
    "ZRANGE <key> <lex> <lex> BYLEX <rev> <limit> <scores>", "ZRANGESTORE <key> <key> <lex> <lex> BYLEX <rev>",
    "ZREMRANGEBYLEX <key> <lex> <lex>",
];

/// The numbers are exact in binary, because the rounding of Redis depends on the processor.
#[rustfmt::skip]
const FLOATS: &[&str] = &[
    "INCRBYFLOAT <key> <float>", "INCRBYFLOAT <key> <float>", "SET <key> <float>", "INCR <key>", "GET <key>",
    "HINCRBYFLOAT <key> f <float>", "HINCRBYFLOAT <key> f <float>", "HSET <key> f <float>", "HINCRBY <key> f 1",
    "HGET <key> f", "DEL <key>", "EXPIREAT <key> <seconds>", "RENAME <key> <key>", "FLUSHDB",
];

#[rustfmt::skip]
const BITMAPS: &[&str] = &[
    "SET <key> <value>", "INCR <key>", "SADD <key> f", "EXPIREAT <key> <seconds>", "SETBIT <key> <offset> <bit>",
    "GETBIT <key> <offset>", "BITCOUNT <key> <bit-range>", "BITPOS <key> <bit> <bit-range>",
    "BITOP <bit-operator> <key> <keys>", "BITFIELD <key> <bit-field>", "BITFIELD <key> <bit-field> <bit-field>",
    "BITFIELD_RO <key> <bit-field>",
];

/// Their keys are not among those of [`FINAL_READS`], because Redis caches the count in the string.
#[rustfmt::skip]
const HYPERLOGLOGS: &[&str] = &[
    "PFADD <sketch>", "PFADD <sketch> <names>", "PFADD <sketch> <value>", "PFCOUNT <sketch>", "PFMERGE <sketch>",
    "PFCOUNT <sketch> <sketch>", "PFMERGE <sketch> <sketch> <sketch>", "SETNX <sketch> <value>", "DEL <sketch>",
    "RENAME <sketch> <sketch>", "TYPE <sketch>", "EXPIREAT <sketch> <seconds>", "TTL <sketch>",
];

/// Words are separated by spaces, so `<empty>` stands for an empty argument. Deadlines have passed, or are multiples of
/// a million seconds in the next century, so no reply depends on the moment of a command.
#[rustfmt::skip]
pub(super) const CHOICES: &[(&str, &[&str])] = &[
    ("<key>", &["a", "b", "ab", "a\0", "<empty>"]),
    ("<keys>", &["<key>", "<key> <key>", "<key> <key> <key>"]),
    ("<name>", &["f", "g", "1", "\0/~\r\n", "<empty>"]),
    ("<names>", &["<name>", "<name> <name>", "<name> <name> <name>"]),
    ("<value>", &["<number>", "<number>", "text", "é\0\r\n", "<empty>"]),
    ("<number>", &["0", "1", "-1", "7", "-40", "<unusual-number>"]),
    ("<unusual-number>", &["9223372036854775807", "-9223372036854775808", "9223372036854775808", "007", "+1", "1.5"]),
    ("<pairs>", &["<key> <value>", "<key> <value> <key> <value>"]),
    ("<fields>", &["<name> <value>", "<name> <value> <name> <value>"]),
    ("<index>", &["0", "1", "2", "-1", "-3", "50"]),
    ("<pattern>", &["*", "a*", "?", "[a-f]*", "[^a]"]),
    ("<match>", &["", "MATCH <pattern>"]),
    ("<seconds>", &["5000000000", "5001000000", "5002000000", "1000"]),
    ("<milliseconds>", &["5000000000000", "5001000000000", "5003000000000", "1000"]),
    ("<not-positive>", &["0", "-1"]),
    ("<expire-condition>", &["NX", "XX", "GT", "LT", "XX GT", "NX LT"]),
    ("<set-condition>", &["", "", "NX", "XX"]),
    ("<set-deadline>", &["", "KEEPTTL", "KEEPTTL", "EXAT <seconds>", "PXAT <milliseconds>", "EX <not-positive>"]),
    ("<get>", &["", "GET"]),
    ("<getex-deadline>", &["", "PERSIST", "EXAT <seconds>", "PXAT <milliseconds>"]),

    ("<counted-keys>", &["1 <key>", "2 <key> <key>", "2 <key> <key>", "3 <key> <key> <key>", "<index> <key>"]),
    ("<count-limit>", &["", "LIMIT <index>"]),
    ("<none-or-all>", &["0", "50", "50", "text"]),
    ("<how-many>", &["", "<index>"]),
    ("<pop-count>", &["", "COUNT <index>"]),
    ("<timeout>", &["0", "1", "0.5", "-1"]),
    ("<list-end>", &["LEFT", "RIGHT"]),
    ("<side>", &["BEFORE", "AFTER"]),
    ("<search>", &["", "RANK <index>", "COUNT <index>", "MAXLEN <index>"]),

    ("<score>", &["0", "1", "1", "2", "-1.5", "0.1", "0.2", "<unusual-score>"]),
    ("<unusual-score>", &["inf", "-inf", "1.7e308", "1e-30", "1e16", "-0", "1e400", "nan", "<empty>"]),
    ("<scored>", &["<score> <name>", "<score> <name> <score> <name>"]),
    ("<zadd-option>", &["NX", "XX", "GT", "LT", "CH", "INCR"]),
    ("<bound>", &["<score>", "<score>", "(0", "(1", "-inf", "+inf", "(inf"]),
    ("<lex>", &["-", "-", "+", "+", "[f", "(f", "[1", "(g", "[", "(", "f"]),
    ("<range>", &["<index> <index> <rev> <limit>", "<bound> <bound> BYSCORE <rev> <limit>"]),
    ("<rev>", &["", "REV"]),
    ("<limit>", &["", "", "LIMIT <index> <index>"]),
    ("<scores>", &["", "WITHSCORES"]),
    ("<extreme>", &["MIN", "MAX"]),
    ("<weighted>", &["<counted-keys>", "2 <key> <key> WEIGHTS <weight> <weight>"]),
    ("<weight>", &["0", "1", "-2", "0.1", "inf", "nan"]),
    ("<aggregate>", &["", "AGGREGATE SUM", "AGGREGATE <extreme>"]),

    ("<float>", &["0", "1", "0.5", "-.5", "+2.250", "5.0e3", "inf", "text"]),
    ("<bit>", &["0", "1", "<index>"]),
    ("<offset>", &["0", "3", "7", "8", "70", "#1", "<index>"]),
    ("<bit-range>", &["", "<index>", "<index> <index>", "<index> <index> BIT", "<index> <index> BYTE"]),
    ("<bit-operator>", &["AND", "OR", "XOR", "NOT"]),
    ("<bit-field>", &["GET <width> <offset>", "<overflow> <bit-write> <width> <offset> <bit-number>"]),
    ("<bit-write>", &["SET", "INCRBY"]),
    ("<bit-number>", &["0", "1", "-1", "7", "-40", "200", "4611686018427387904", "-4611686018427387904"]),
    ("<width>", &["u1", "i1", "u5", "i5", "u8", "i16", "u63", "i64", "u64"]),
    ("<overflow>", &["", "OVERFLOW WRAP", "OVERFLOW SAT", "OVERFLOW FAIL"]),
    ("<sketch>", &["x", "y", "z"]),
];

/// The reads that show the state of each key at the end of a sequence. The key follows their first word.
pub(super) const FINAL_READS: &[&str] =
    &["GET", "HGETALL", "SMEMBERS", "LRANGE 0 -1", "XRANGE - +", "XPENDING g", "ZRANGE 0 -1 WITHSCORES", "PEXPIRETIME"];
