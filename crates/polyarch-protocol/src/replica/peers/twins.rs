//! Detection of processes that share a server id.
//!
//! Each of these observations proves a second live process, because a restart cannot cause it:
//!
//! - A process receives a hello with its own server id.
//! - A process whose link was replaced by a newer process's link reconnects while the newer process is still linked.
//! - A process receives a link state that supersedes its own, and that states that its author had read an entry of this
//!   process.
//!
//! Both processes keep accepting plain writes, because each has its own epoch. A member has one link to a server, so they
//! take turns at it, and the writes of both arrive.
//!
//! (Rejected: counting how often a node's own entry is superseded. A dead process can leave several entries in parts of
//! the cluster that become reachable one after another.)

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use polyarch_model::api::event::Event;

use super::Peers;
use crate::replica::Now;
use crate::replication::LinkId;

/// How long a duplicate counts after its last report. A rejected process redials well within this time, and receives the
/// report again.
const TWIN_HOLD_MS: u64 = 15_000;
/// How long one of two processes keeps the link.
const TURN_MS: u64 = 10_000;
/// The most addresses of duplicate processes that are kept, and their maximum length. They come from a peer.
const TWIN_ADDRESSES_MAX: usize = 4;
const TWIN_ADDRESS_CHARS_MAX: usize = 256;
/// The address of a duplicate process that was detected only from its link state.
pub(super) const UNKNOWN_ADDRESS: &str = "an unknown address";
/// The most replaced processes of one server that are remembered, to recognize them if they return.
const DISPLACED_MAX: usize = 8;

/// What is known of processes that share a server id.
#[derive(Debug, Default)]
pub(super) struct Twins {
    /// For each linked server, the processes whose link was closed in favour of a newer process, each with the newest
    /// link id at that time. If such a process returns on a later link while the newer process is still linked, both
    /// are running: a terminated process never returns.
    displaced: BTreeMap<u32, VecDeque<(u128, Option<LinkId>)>>,
    /// The other servers that have duplicate processes.
    others: BTreeMap<u32, Pair>,
    /// The duplicates of this server: their addresses, and until when they count.
    own: Option<(Vec<String>, u64)>,
}

/// Two processes of another server.
#[derive(Debug)]
struct Pair {
    addresses: Vec<String>,
    until_ms: u64,
    /// Until when the linked process keeps the link.
    turn_until_ms: u64,
}

impl Peers {
    /// The addresses of the processes with this server id, if there is a duplicate.
    pub(in crate::replica) fn own_twins(&self) -> Option<&[String]> {
        self.twins.own_addresses()
    }

    /// The other servers that have duplicates, each with the addresses of the processes.
    pub(in crate::replica) fn other_twins(&self) -> BTreeMap<u32, Vec<String>> {
        self.twins.others.iter().map(|(&server_id, pair)| (server_id, pair.addresses.clone())).collect()
    }

    /// The alarms for the duplicates of other servers.
    pub(in crate::replica) fn twin_alarms(&self) -> Vec<Event> {
        self.other_twins().into_iter().map(|(server_id, addresses)| Event::Twin { server_id, addresses }).collect()
    }
}

impl Twins {
    fn own_addresses(&self) -> Option<&[String]> {
        self.own.as_ref().map(|(addresses, _)| &addresses[..])
    }

    /// Records that a newer process of a server has replaced an older one. `newest` is the newest link.
    pub(super) fn displace(&mut self, server_id: u32, boot_id: u128, newest: Option<LinkId>) {
        let displaced = self.displaced.entry(server_id).or_default();
        displaced.retain(|(known, _)| *known != boot_id);
        displaced.push_back((boot_id, newest));
        if displaced.len() > DISPLACED_MAX {
            displaced.pop_front();
        }
    }

    /// Whether a process was replaced before `link` came up.
    pub(super) fn has_returned(&self, server_id: u32, boot_id: u128, link: LinkId) -> bool {
        let Some(displaced) = self.displaced.get(&server_id) else { return false };
        displaced.iter().any(|(known, newest)| *known == boot_id && Some(link) > *newest)
    }

    /// Forgets the replaced processes of a server.
    pub(super) fn forget(&mut self, server_id: u32) {
        self.displaced.remove(&server_id);
    }

    /// Records that another server has a duplicate. Returns whether to raise the alarm.
    pub(super) fn take_alarm(&mut self, server_id: u32, addresses: &[String], now: Now) -> bool {
        let is_new = !self.others.contains_key(&server_id);
        let new = || Pair { addresses: addresses.to_vec(), until_ms: 0, turn_until_ms: 0 };
        self.others.entry(server_id).or_insert_with(new).until_ms = now.mono_ms.saturating_add(TWIN_HOLD_MS);
        is_new
    }

    /// Whether the process that waits gets the link now.
    pub(super) fn take_turn(&mut self, server_id: u32, now: Now) -> bool {
        let Some(pair) = self.others.get_mut(&server_id).filter(|pair| pair.turn_until_ms <= now.mono_ms) else {
            return false;
        };
        pair.turn_until_ms = now.mono_ms.saturating_add(TURN_MS);
        true
    }

    /// Records that this server has a duplicate. Returns the alarm, unless it would tell nothing new.
    pub(super) fn hold(&mut self, server_id: u32, addresses: &[String], now: Now) -> Option<Event> {
        let shortened = |address: &String| address.chars().take(TWIN_ADDRESS_CHARS_MAX).collect();
        let addresses: Vec<String> = addresses.iter().take(TWIN_ADDRESSES_MAX).map(shortened).collect();
        // The alarm is logged again once the addresses are known.
        let is_logged =
            self.own_addresses().is_some_and(|logged| !logged.iter().any(|address| address == UNKNOWN_ADDRESS));
        let is_new = !is_logged && self.own_addresses() != Some(&addresses[..]);
        let alarm = is_new.then(|| Event::Twin { server_id, addresses: addresses.clone() });
        self.own = Some((addresses, now.mono_ms.saturating_add(TWIN_HOLD_MS)));
        alarm
    }

    /// Drops old reports, and the replaced processes of servers that are not `linked`.
    pub(super) fn expire(&mut self, linked: &BTreeSet<u32>, now: Now) {
        self.own.take_if(|(_, until_ms)| *until_ms <= now.mono_ms);
        self.others.retain(|_, pair| pair.until_ms > now.mono_ms);
        self.displaced.retain(|server_id, _| linked.contains(server_id));
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.displaced.values().any(|displaced| displaced.len() > DISPLACED_MAX) {
            return Err("too many replaced processes are remembered");
        }
        if self.own_addresses().is_some_and(|addresses| addresses.len() > TWIN_ADDRESSES_MAX) {
            return Err("too many addresses of duplicate processes are kept");
        }
        Ok(())
    }
}
