//! The requests of the Redis clients. Each value that one writes is its own number in the history.
//!
//! Two different requests never make the same change, so a change shows which kind of request made it.

use std::collections::BTreeSet;

use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_redis::Invocation;

use crate::Rng;

/// The lifetime of every key that has one.
pub(super) const TTL_MS: u64 = 700;
/// The keys to which only additions are made before the conversion.
pub(super) const COPIED_KEYS: [&str; 4] = ["queue", "archive", "scores", "members"];
/// The size of an element of `archive`, which makes a copy take several pages.
const ARCHIVED_BYTES: usize = 60_000;

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) mode: Mode,
    /// The commands, separated by semicolons.
    pub(super) text: String,
}

impl Request {
    /// One command, or a transaction.
    pub(super) fn new(text: String) -> Self {
        Self { mode: if text.contains(';') { Mode::Transaction } else { Mode::Single }, text }
    }

    /// A write that causes no conflict in an active-active database.
    pub(super) fn plain(id: usize, at: usize, rng: &mut Rng) -> Self {
        Self::new(match rng.below(8) {
            0 | 1 => format!("RPUSH queue {id}"),
            2 | 3 => format!("RPUSH archive {id}"),
            4 => format!("ZADD scores {id} {id}"),
            5 if at == 0 => format!("SET lock0 {id} PX {TTL_MS}"),
            _ => format!("SADD members {id}; INCR counter"),
        })
    }

    /// Any request that uses no watch.
    pub(super) fn certified(id: usize, rng: &mut Rng) -> Self {
        let lock = format!("lock{}", rng.below(2));
        Self::new(match rng.below(32) {
            0..=3 => format!("SET {lock} {id} NX PX {TTL_MS}"),
            4 => format!("DEL {lock}"),
            5 | 6 => format!("GET {lock}"),
            7 | 8 => "INCR counter".to_owned(),
            9 => format!("SET register {id}"),
            10 => "GET register; GET counter".to_owned(),
            11..=14 => format!("RPUSH queue {id}"),
            15 | 16 => "LPOP queue".to_owned(),
            17 | 18 => "LMOVE queue taken LEFT RIGHT".to_owned(),
            19 | 20 => "LPOP taken".to_owned(),
            21 => read_of("queue"),
            22 => format!("ZADD scores {id} {id}"),
            23 => "ZPOPMIN scores".to_owned(),
            24 => read_of("scores"),
            25 | 26 => format!("SADD members {id}; INCR counter"),
            27 | 28 => read_of("members"),
            29 => format!("RPUSH recent {id}; PEXPIRE recent {TTL_MS} NX; LRANGE recent 0 -1"),
            30 => read_of("recent"),
            _ if rng.chance(200) => format!("FLUSHDB; SET register {id}"),
            _ => format!("DEL members; SET register {id}"),
        })
    }

    pub(super) fn watch(rng: &mut Rng) -> Self {
        let key = ["lock0", "lock1", "register", "queue"][rng.index(4)];
        Self { mode: Mode::Watch, text: format!("GET {key}") }
    }

    /// The transaction that follows this `WATCH`. For a lock, it is the release.
    pub(super) fn exec(&self, id: usize) -> Self {
        let key = self.first_key();
        let text = if key.starts_with("lock") { format!("DEL {key}") } else { format!("SET register {id}") };
        Self { mode: Mode::Watched, text: format!("{}; {text}", read_of(key)) }
    }

    pub(super) fn read_all() -> Self {
        let keys = ["lock0", "lock1", "register", "counter", "queue", "taken", "scores", "members", "recent"];
        Self::new(keys.map(read_of).join("; "))
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &str> {
        self.text.split("; ")
    }

    pub(super) fn sets_deadline(&self) -> bool {
        self.text.split(' ').any(|word| matches!(word, "PX" | "PEXPIRE"))
    }

    pub(super) fn keys(&self) -> BTreeSet<String> {
        let invocations: Vec<Invocation> = self.commands().map(invocation).collect();
        invocations.iter().flat_map(Invocation::keys).map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    pub(super) fn first_key(&self) -> &str {
        self.text.split([' ', ';']).nth(1).unwrap_or_default()
    }

    pub(super) fn encode(&self, database: DatabaseId) -> Commands {
        let padded = |command: &str| match command.strip_prefix("RPUSH archive ") {
            Some(id) => invocation(&format!("RPUSH archive {id:0>ARCHIVED_BYTES$}")),
            None => invocation(command),
        };
        Commands::of(self.mode, self.commands().map(|command| (database, padded(command))).collect())
    }
}

/// The command that returns all that a key holds.
pub(super) fn read_of(key: &str) -> String {
    match key {
        "queue" | "taken" | "recent" | "archive" | "spare" => format!("LRANGE {key} 0 -1"),
        "scores" => format!("ZRANGE {key} 0 -1"),
        "members" => format!("SMEMBERS {key}"),
        _ => format!("GET {key}"),
    }
}

pub(super) fn invocation(command: &str) -> Invocation {
    Invocation::new(command.split(' ').map(str::to_owned)).expect("the table has the command")
}
