//! The stream commands of the [differential test](super::differential). They use two keys, so that groups find entries.

use redis::Value;

#[rustfmt::skip]
pub(super) const ENTRIES: &[&str] = &[
    "XADD <stream> <new-id> <fields>", "XADD <stream> <new-id> <fields>", "XADD <stream> NOMKSTREAM <new-id> <names>",
    "XADD <stream> <trim> <new-id> <fields>", "XTRIM <stream> <trim>", "XDEL <stream> <ids>", "XLEN <stream>",
    "XRANGE <stream> <start> <end> <pop-count>", "XREVRANGE <stream> <end> <start> <pop-count>",
    "XREAD <pop-count> STREAMS <stream> <id>", "XREAD STREAMS <stream> <stream> <floor> <floor>",
    "XINFO STREAM <stream> <full>",
];

/// Not for use with groups: in Redis, they skip the entries that follow a lowered id.
pub(super) const LAST_IDS: &[&str] = &["XSETID <stream> <last-id> <stream-counter> <stream-counter>"];

#[rustfmt::skip]
pub(super) const GROUPS: &[&str] = &[
    "XADD <stream> 3-* f v", "XADD <stream> 3-* f v", "XADD <stream> 3-* f v", "XGROUP CREATE <stream> g 0 MKSTREAM",
    "XGROUP CREATE <stream> <group> <floor> MKSTREAM", "XGROUP CREATE <stream> <group> <floor> <entries-read>",
    "XGROUP <group-change>", "XINFO GROUPS <stream>", "XINFO CONSUMERS <stream> <group>", "COPY a b REPLACE",

    "XREADGROUP GROUP <group> <consumer> STREAMS <stream> >",
    "XREADGROUP GROUP <group> <consumer> <pop-count> STREAMS <stream> >",
    "XREADGROUP GROUP <group> <consumer> <pop-count> STREAMS <stream> <floor>",
    "XREADGROUP GROUP <group> <consumer> <noack> COUNT 1 STREAMS <stream> <stream> > 0",

    "XACK <stream> <group> <ids>", "XPENDING <stream> <group>", "XPENDING <stream> <group> <start> <end> <index>",
    "XPENDING <stream> <group> IDLE <idle> <start> <end> 9 <consumer>",
    "XCLAIM <stream> <group> <consumer> <idle> <ids> <claim-option> <claim-option>",
    "XAUTOCLAIM <stream> <group> <consumer> <idle> <start> <pop-count> <justid>",
];

/// Redis 7.0 accepts a last id below a deleted one, so `<last-id>` exceeds every `<id>`.
#[rustfmt::skip]
pub(super) const CHOICES: &[(&str, &[&str])] = &[
    ("<stream>", &["a", "a", "a", "b"]),
    ("<id>", &["0", "1", "2-5", "3", "3", "3-1", "3-1", "3-2", "3-3", "3-4", "3-"]),
    ("<ids>", &["<id>", "<id> <id>", "<id> <id> <id>"]),
    ("<new-id>", &["<id>", "0-*", "1-*", "3-*", "3-*", "3-*"]),
    ("<last-id>", &["3-4", "3-5", "3-9", "+"]),
    ("<stream-counter>", &["", "ENTRIESADDED <index>", "MAXDELETEDID <id>"]),
    ("<start>", &["-", "-", "<id>", "(3", "(3-1"]),
    ("<end>", &["+", "+", "+", "<id>", "(3-2", "(0-0"]),
    ("<trim>", &["MAXLEN <index>", "MAXLEN = 4", "MAXLEN ~ <index> <count-limit>", "MINID <id> <count-limit>"]),
    ("<full>", &["", "FULL <pop-count>"]),
    ("<group>", &["g", "g", "g", "<empty>"]),
    ("<consumer>", &["c", "c", "b\0"]),
    ("<floor>", &["0", "$", "<id>"]),
    ("<entries-read>", &["", "ENTRIESREAD <index>"]),
    ("<group-change>", &[
        "SETID <stream> <group> <floor> <entries-read>", "DESTROY <stream> <group>",
        "CREATECONSUMER <stream> <group> idle", "DELCONSUMER <stream> <group> <consumer>",
    ]),
    ("<idle>", &["0", "0", "1000000000"]),
    ("<noack>", &["", "NOACK"]),
    ("<justid>", &["", "JUSTID"]),
    ("<claim-option>", &["", "JUSTID", "FORCE", "RETRYCOUNT <index>", "IDLE 2000000000", "TIME 5", "LASTID <id>"]),
];

/// Times, the details of Redis's storage, and estimates that differ between its versions.
const IGNORED_FIELDS: [&str; 8] =
    ["idle", "inactive", "seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes", "entries-read", "lag"];

/// A reply of `XINFO` or `XPENDING` without [`IGNORED_FIELDS`] and delivery times. It also lacks the consumers without
/// pending entries, because Redis 7.0 creates none for a read or a claim that finds nothing.
pub(super) fn comparable(reply: &Value) -> Value {
    let Value::Array(items) = reply else { return reply.clone() };
    Value::Array(match &items[..] {
        [delivery @ .., Value::Int(_), count @ Value::Int(_)] => delivery.iter().chain([count]).cloned().collect(),
        [first, ..] if is_any(first, &["name", "length"]) => {
            items.chunks(2).filter(|field| !is_ignored(field)).flatten().map(comparable).collect()
        }
        _ => items.iter().map(comparable).filter(|item| !is_unused_consumer(item)).collect(),
    })
}

fn is_ignored(field: &[Value]) -> bool {
    is_any(&field[0], &IGNORED_FIELDS) || matches!(field, [name, Value::Int(_)] if is_any(name, &["consumers"]))
}

fn is_unused_consumer(item: &Value) -> bool {
    let Value::Array(fields) = item else { return false };
    matches!(&fields[..], [first, _, _, Value::Int(0)] | [first, _, _, Value::Int(0), _, _] if is_any(first, &["name"]))
}

fn is_any(value: &Value, words: &[&str]) -> bool {
    matches!(value, Value::BulkString(text) if words.iter().any(|word| word.as_bytes() == &text[..]))
}
