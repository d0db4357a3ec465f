//! Seeded scripts for the oracle.

use serde_json::json;

use crate::sites::{Data, HOUR_MS};

/// The keys of one cluster. They share its exchanges and sweeps, and each has a history of its own.
pub(crate) const KEYS: usize = 30;
const ROUNDS: u64 = 8;
const REDIS_TYPES: [&str; 5] = ["string", "hash", "set", "zset", "list"];

/// A step of a [script](crate::case). Only a write has a key.
#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) key: Option<usize>,
    pub(crate) text: String,
}

pub(crate) struct Generator {
    state: u64,
    /// Makes the values and the deadlines of a key unique.
    round: u64,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: seed, round: 0 }
    }

    /// Good writes, and then good and bad ones.
    pub(crate) fn steps(&mut self, data: Data) -> Vec<Step> {
        let mut steps = Vec::new();
        let cut_percent = [0, 40, 80][self.below(3)];
        for round in 1..=ROUNDS {
            self.round = round;
            for key in 0..KEYS {
                if round > 1 && self.below(4) == 0 {
                    continue;
                }
                let quality = if round > 2 && self.below(2) == 0 { "bad " } else { "" };
                let text = format!("@{} {quality}{}", self.below(3), self.operation(data, key));
                steps.push(Step { key: Some(key), text });
            }
            let text = if round > 1 && self.below(100) < cut_percent {
                format!("send {} {}", self.below(3), self.below(3))
            } else if self.below(10) == 0 {
                "sweep".to_owned()
            } else {
                "sync".to_owned()
            };
            steps.push(Step { key: None, text });
            if self.below(8) == 0 {
                steps.push(Step { key: None, text: "wait".to_owned() });
            }
        }
        steps
    }

    /// SplitMix64.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    /// Half of the keys have no deadlines, because an uncertain deadline would hide other errors.
    fn operation(&mut self, data: Data, key: usize) -> String {
        if key < KEYS / 2 && !matches!(data, Data::Set | Data::Counter) && self.below(3) == 0 {
            return self.deadline(data, key);
        }
        match (data, self.below(8)) {
            (Data::Declared, _) if self.round == 1 => self.put(data),
            (Data::Redis, 0) => "DEL".to_owned(),
            (Data::Redis, _) => self.redis(key),
            (Data::Mv, 0) => ["delete", "seen delete", "replace delete"][self.below(3)].to_owned(),
            (_, 0) => "delete".to_owned(),
            (Data::Lww, 1) => ["delete", "seen delete"][self.below(2)].to_owned(),
            (Data::Set, 1..=2) => format!("remove {}", self.name()),
            (Data::Set, _) => format!("add {}", self.name()),
            (Data::Counter, 2..) => format!("increment {}", self.amount()),
            (Data::Mv, 1) => format!("blind {}", self.put(data)),
            (Data::Mv, 2..=4) => format!("save {}", self.value()),
            (Data::Doc, 2..) => self.patch(),
            (Data::Declared, 2..) => self.declared(),
            _ => self.put(data),
        }
    }

    fn deadline(&mut self, data: Data, key: usize) -> String {
        // The first ends immediately, and the second during a sweep or a wait.
        let ttl_ms = [1, 5_000, self.round * HOUR_MS, (20 - self.round) * HOUR_MS][self.below(4)];
        match (data, self.below(4)) {
            (Data::Redis, 0) => "PERSIST".to_owned(),
            (Data::Redis, 1) if self.redis_type(key) == "string" => format!("SET {} PX {ttl_ms}", self.value()),
            (Data::Redis, _) => format!("PEXPIRE {ttl_ms}"),
            (_, 0) => "persist".to_owned(),
            (_, 1) => format!("{} ttl {ttl_ms}ms", self.put(data)),
            _ => format!("ttl {ttl_ms}ms"),
        }
    }

    fn put(&mut self, data: Data) -> String {
        let value = self.value();
        let whole = match data {
            Data::Doc => json!({self.name(): value, self.name(): value}),
            Data::Declared => {
                let items = json!([{"id": self.round, "qty": value}]);
                json!({"name": value, "stock": value, "tags": [self.round], "items": items})
            }
            _ => json!(value),
        };
        format!("put {whole}")
    }

    fn patch(&mut self) -> String {
        let member = match self.below(5) {
            0 => json!(null),
            1..=2 => json!({self.name(): self.value()}),
            _ => json!(self.value()),
        };
        // Most patches meet at one field, so that its shape changes several times.
        let name = if self.below(2) == 0 { "a" } else { self.name() };
        format!("patch {}", json!({name: member}))
    }

    fn declared(&mut self) -> String {
        let value = self.value();
        let earlier = [1, 1 + self.below(self.round as usize)][self.below(2)];
        match self.below(12) {
            0 => format!("set /name {value}"),
            1 => format!("set /stock {value}"),
            2 => format!("set /address {}", json!({self.name(): value})),
            3 => format!("push tags {}", self.round),
            4 => format!("pull tags {earlier}"),
            5 => format!("push items {}", json!({"id": self.round, "qty": value})),
            6 => format!("prepend items {}", json!({"id": self.round})),
            7 => format!("pull items {earlier}"),
            8 => format!("increment /items/~[id]{earlier}/qty {}", self.amount()),
            _ => format!("increment /stock {}.1", self.amount()),
        }
    }

    fn redis(&mut self, key: usize) -> String {
        let name = self.name();
        let value = self.value();
        let amount = self.amount();
        match (self.redis_type(key), self.below(6)) {
            ("string", 0..=2) => format!("SET {value}"),
            ("string", _) => format!("INCRBY {amount}"),
            ("hash", 0) => format!("HDEL {name}"),
            ("hash", 1..=2) => format!("HINCRBY {name} {amount}"),
            ("hash", _) => format!("HSET {name} {value}"),
            ("set", 0..=1) => format!("SREM {name}"),
            ("set", _) => format!("SADD {name}"),
            ("zset", 0) => format!("ZREM {name}"),
            ("zset", 1..=2) => format!("ZINCRBY {amount}.5 {name}"),
            ("zset", _) => format!("ZADD {value} {name}"),
            (_, 0) => "LPOP".to_owned(),
            (_, 1) => format!("LSET -1 {value}"),
            _ => format!("RPUSH {value}"),
        }
    }

    /// Every sixth key gets the commands of all types.
    fn redis_type(&mut self, key: usize) -> &'static str {
        REDIS_TYPES.get(key % 6).unwrap_or_else(|| &REDIS_TYPES[self.below(5)])
    }

    fn name(&mut self) -> &'static str {
        ["a", "b", "c"][self.below(3)]
    }

    fn value(&self) -> u64 {
        self.round * 1_000
    }

    /// A sum shows which amounts it has.
    fn amount(&self) -> u64 {
        1 << self.round
    }
}
