//! Random histories of two hubs and two restricted sites, each with the root and its placements.
//!
//! The hubs write prices, and the shops sell. Some of both expire. Machines are cut off and restarted, hubs prune their logs
//! and lose their disks, and with every third seed a thief has the key of one shop.

mod machines;

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, FieldPath, Hlc, Origin};
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::cluster::level::Level;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_protocol::peer::{Heartbeat, PeerMessage, Twin};
use polyarch_protocol::{Input, LinkState};

use self::machines::{Instance, Machines, instances_of};
use crate::invariants::{Checked, Violation, require};
use crate::rng::Rng;

const HUBS: [u32; 2] = [1, 2];
const SHOPS: [u32; 2] = [3, 4];
const ROOT: u32 = 0;
const STEPS: usize = 80;
const KEYSPACE: &str = "data";

/// What a history has covered.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Covered {
    /// The acknowledged sales that never expire.
    pub sales: usize,
    /// The snapshots of the root that shops have merged.
    pub snapshots: usize,
    /// How often a shop has replaced its root, because the hubs had lost writes.
    pub reloads: usize,
}

/// Runs the history of a seed.
///
/// # Errors
/// The law that was violated, with the steps.
pub fn run(seed: u64) -> Result<Covered, Violation> {
    let mut rng = Rng::stream(seed, "chain", &[]);
    let machines = Machines::new(rng.fork());
    let mut history =
        History { rng, machines, has_thief: seed.is_multiple_of(3), sales: Vec::new(), trace: Vec::new() };
    history.wander().map_err(|Violation { invariant, what }| {
        Violation::new(invariant, format!("seed {seed}:\n{}\n{what}", history.trace.join("\n")))
    })?;
    let events = history.machines.events.iter();
    let joined = events
        .filter(|((at, of), event)| SHOPS.contains(at) && *of == ROOT && matches!(event, Event::SnapshotJoined { .. }));
    Ok(Covered { sales: history.sales.len(), snapshots: joined.count(), reloads: history.machines.reloads })
}

struct History {
    rng: Rng,
    machines: Machines,
    has_thief: bool,
    /// Each with its shop.
    sales: Vec<(u32, String)>,
    trace: Vec<String>,
}

impl History {
    fn wander(&mut self) -> Checked {
        self.form()?;
        for step in 0..STEPS {
            let hub = HUBS[self.rng.index(HUBS.len())];
            let shop = SHOPS[self.rng.index(SHOPS.len())];
            let any = if self.rng.chance(500) { hub } else { shop };
            let key = format!("key-{step}");
            match self.rng.below(20) {
                0..5 => self.sell(shop, key)?,
                5..9 => self.set_price(hub, &key)?,
                9..13 => self.wait(),
                13 | 14 => self.cut_or_heal(any),
                15 | 16 => self.stop_or_start(any),
                17 => self.prune(hub),
                18 => self.lose(hub),
                _ => self.attack(),
            }
        }
        self.machines.cut.clear();
        for server_id in HUBS.into_iter().chain(SHOPS) {
            if !self.machines.is_running(server_id) {
                self.machines.start(server_id);
            }
        }
        self.machines.pass(90_000);
        self.check_end()
    }

    fn form(&mut self) -> Checked {
        HUBS.into_iter().chain(SHOPS).for_each(|server_id| self.machines.start(server_id));
        for founder in instances_of(HUBS[0]) {
            self.machines.handle(founder, Input::Found(ClusterKey { id: 1, secret: [7; 32] }, Level::NEWEST));
            let created =
                self.machines.ask(founder, |tag| Input::CreateKeyspace(tag, KEYSPACE.to_owned(), KeyspaceKind::Lww));
            require("script", matches!(created, Some(Ok(_))), || format!("{created:?}"))?;
        }
        self.machines.pass(8_000);
        Ok(())
    }

    fn put(&mut self, at: Instance, key: &str, ttl_ms: Option<u64>) -> Option<Result<Response, Refusal>> {
        self.trace.push(format!("{at:?} puts {key} for {ttl_ms:?}"));
        let key = Bytes::from(key.to_owned());
        let action = Action::Put(Bytes::from_static(b"1"));
        let mut commit = Commit::from(vec![Edit {
            keyspace: KEYSPACE.to_owned(),
            key: key.clone(),
            action,
            supersede: Supersede::Held,
        }]);
        commit.expiries.extend(ttl_ms.map(|ttl_ms| KeyExpiry {
            keyspace: KEYSPACE.to_owned(),
            key,
            ttl_ms: Some(ttl_ms),
        }));
        self.machines.ask(at, |tag| Input::commit(tag, commit))
    }

    fn lifetime_ms(&mut self) -> Option<u64> {
        self.rng.chance(300).then(|| self.rng.between((1_000, 30_000)))
    }

    fn sell(&mut self, shop: u32, key: String) -> Checked {
        if !self.machines.is_running(shop) {
            return Ok(());
        }
        let ttl_ms = self.lifetime_ms();
        let sold = self.put((shop, shop), &key, ttl_ms);
        require("a shop keeps selling", matches!(sold, Some(Ok(_))), || format!("{sold:?}"))?;
        let priced = self.put((shop, ROOT), &key, None);
        self.sales.extend(ttl_ms.is_none().then_some((shop, key)));
        require("a shop writes nothing in the root", matches!(priced, Some(Err(_))), || format!("{priced:?}"))
    }

    fn set_price(&mut self, hub: u32, key: &str) -> Checked {
        if !self.machines.is_running(hub) || self.machines.is_loading(hub) {
            return Ok(());
        }
        let ttl_ms = self.lifetime_ms();
        let priced = self.put((hub, ROOT), key, ttl_ms);
        require("no site stops a hub", matches!(priced, Some(Ok(_))), || format!("{priced:?}"))
    }

    fn wait(&mut self) {
        let duration_ms = self.rng.between((100, 8_000));
        self.trace.push(format!("{duration_ms} ms pass"));
        self.machines.pass(duration_ms);
    }

    fn cut_or_heal(&mut self, server_id: u32) {
        if self.machines.cut.contains(&server_id) {
            self.trace.push(format!("{server_id} is healed"));
            self.machines.cut.retain(|cut| *cut != server_id);
        } else {
            self.trace.push(format!("{server_id} is cut off"));
            self.machines.cut.push(server_id);
            self.machines.unlink(server_id);
        }
    }

    fn stop_or_start(&mut self, server_id: u32) {
        if self.machines.is_running(server_id) {
            self.trace.push(format!("{server_id} stops"));
            self.machines.stop(server_id);
        } else {
            self.trace.push(format!("{server_id} starts"));
            self.machines.start(server_id);
        }
    }

    fn prune(&mut self, hub: u32) {
        if self.machines.is_running(hub) {
            self.trace.push(format!("{hub} prunes its logs"));
            instances_of(hub).into_iter().for_each(|instance| self.machines.prune(instance));
        }
    }

    /// The shops can have prices of this hub that the other is missing.
    fn lose(&mut self, hub: u32) {
        if HUBS.into_iter().all(|hub| !self.machines.is_loading(hub)) {
            self.trace.push(format!("{hub} loses its disk"));
            self.machines.stop(hub);
            instances_of(hub).into_iter().for_each(|instance| self.machines.erase(instance));
            self.machines.start(hub);
        }
    }

    /// Sends what would stop or change a hub if it came from a member.
    fn attack(&mut self) {
        for (hub, link) in self.machines.root_links(SHOPS[0]).into_iter().filter(|_| self.has_thief) {
            self.trace.push(format!("the thief attacks {hub:?}"));
            let replica = &self.machines.process(hub).replica;
            let Some((keyspace, _)) = replica.catalog().keyspace(KEYSPACE) else { continue };
            let next: Vec<Dot> =
                replica.durable_applied().iter().map(|dot| Dot::new(dot.origin, dot.seq + 1)).collect();
            let forged: AppliedSet = next.iter().copied().chain([Dot::new(Origin::new(SHOPS[0], 1), 1)]).collect();
            let rival = LinkState {
                server_id: hub.0,
                boot_id: 1,
                version: LinkState::VERSION_MAX,
                outdates: None,
                linked: Vec::new(),
            };
            for message in [
                PeerMessage::Heartbeat(Heartbeat {
                    applied: forged.clone(),
                    digest: Some(1),
                    clock_ms: 0,
                    paused: Vec::new(),
                }),
                PeerMessage::Twin(Twin { addresses: Vec::new() }),
                PeerMessage::Removed(forged.clone()),
                PeerMessage::LinkStates(vec![rival]),
            ] {
                self.machines.handle(hub, Input::Message(link, message));
            }
            let effect = Effect::Put(Bytes::from_static(b"0"));
            let change =
                Change { keyspace, key: "stolen".into(), field: FieldPath::opaque(), supersedes: Vec::new(), effect };
            let write_set = |dot| WriteSet {
                dot,
                hlc: Hlc::default(),
                dependencies: Dependencies::Changed(AppliedSet::new()),
                changes: vec![change.clone()],
            };
            let write_sets = forged.iter().map(|dot| write_set(dot).encode()).collect();
            self.machines.handle(hub, Input::FeedGroup { link, subscription: 1, write_sets });
        }
    }

    fn has(&self, at: Instance, key: &str) -> bool {
        let process = self.machines.process(at);
        let Some((keyspace, _)) = process.replica.catalog().keyspace(KEYSPACE) else { return false };
        process.reader.get(&RecordKey::new(keyspace, key.as_bytes())).is_ok_and(|record| !record.is_deleted())
    }

    fn check_end(&self) -> Checked {
        let state = |at| {
            let frontier = self.machines.process(at).replica.frontier();
            (frontier.heads.applied().iter().collect::<Vec<_>>(), frontier.digest.total())
        };
        for at @ (_, placement) in HUBS.into_iter().chain(SHOPS).flat_map(instances_of) {
            let first = state((HUBS[0], placement));
            require("all holders converge", state(at) == first, || {
                format!("{at:?} has {:?}, not {first:?}", state(at))
            })?;
        }
        for (shop, key) in &self.sales {
            require("all sales arrive", self.has((HUBS[0], *shop), key), || format!("{key} of {shop}"))?;
        }
        let (root, _) = state((HUBS[0], ROOT));
        let is_clean =
            root.iter().all(|dot| HUBS.contains(&dot.origin.server_id)) && !self.has((HUBS[0], ROOT), "stolen");
        require("a shop writes nothing in the root", is_clean, || format!("{root:?}"))?;
        let of_root = self.machines.events.iter().filter(|((_, of), event)| *of == ROOT && event.is_alarm());
        let mut alarms: BTreeSet<&str> = of_root.map(|(_, event)| event.name()).collect();
        alarms.retain(|name| {
            !(["own-writes-lost", "own-writes-regained", "snapshot-failed"].contains(name)
                || (self.has_thief && *name == "site-rogue"))
        });
        require("only a thief raises an alarm", alarms.is_empty(), || format!("{alarms:?}"))
    }
}
