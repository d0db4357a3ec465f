//! `XCLAIM` and `XAUTOCLAIM`.

use bytes::Bytes;

use super::budget::{Budget, DELIVERIES_MAX};
use super::elapsed_ms;
use super::group::Group;
use super::stream::{Stream, id_reply};
use crate::database::{Database, Outcome};
use crate::records::stream::Delivery;
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, ErrorReply, Value, echoed};

const DEFAULT_COUNT: usize = 100;
/// The greatest `COUNT` that Redis accepts.
const COUNT_MAX: i64 = i64::MAX / 16;
/// `XAUTOCLAIM` examines this many pending entries for each that it may return.
const ATTEMPTS_PER_CLAIM: usize = 10;

/// The options and the results of either command.
#[derive(Default)]
struct Claim {
    consumer: Bytes,
    idle_ms_min: i64,
    at_ms: Option<i64>,
    delivery_count: Option<i64>,
    is_forced: bool,
    returns_ids: bool,
    last_delivered: Id,
    budget: Budget,
    claimed: Vec<Value>,
    /// The ids of pending entries that are no longer in the stream.
    deleted: Vec<Value>,
}

impl Claim {
    fn new(args: Arguments<'_>) -> Result<Self, ErrorReply> {
        Ok(Self { consumer: args.at(3), idle_ms_min: integer(args, 4, "min-idle-time")?, ..Self::default() })
    }

    /// Parses the options of `XCLAIM`.
    fn parse_options(&mut self, args: Arguments<'_>, mut index: usize, now_ms: u64) -> Result<(), ErrorReply> {
        while let Some(word) = args.all.get(index) {
            let option = args.keyword(index);
            let number = || integer(args, index + 1, &format!("{} option", option.to_uppercase()));
            match (option.as_str(), args.all.get(index + 1)) {
                ("force", _) => self.is_forced = true,
                ("justid", _) => self.returns_ids = true,
                ("idle", Some(_)) => self.at_ms = (now_ms as i64).checked_sub(number()?),
                ("time", Some(_)) => self.at_ms = Some(number()?),
                ("retrycount", Some(_)) => self.delivery_count = Some(number()?).filter(|count| *count >= 0),
                ("lastid", Some(id)) => self.last_delivered = Id::parse(id)?,
                _ => return Err(ErrorReply::new(format_args!("Unrecognized XCLAIM option '{}'", echoed(word)))),
            }
            index += if option == "force" || option == "justid" { 1 } else { 2 };
        }
        Ok(())
    }

    /// Parses the options of `XAUTOCLAIM`, and returns its count.
    fn parse_scan_options(&mut self, args: Arguments<'_>) -> Result<usize, ErrorReply> {
        let mut count = DEFAULT_COUNT;
        let mut index = 6;
        while index < args.all.len() {
            match args.keyword(index).as_str() {
                "justid" => self.returns_ids = true,
                "count" if index + 1 < args.all.len() => {
                    index += 1;
                    let Ok(given @ 1..=COUNT_MAX) = args.integer(index) else {
                        return Err(ErrorReply::fixed("ERR COUNT must be > 0"));
                    };
                    count = given.min(DELIVERIES_MAX as i64) as usize;
                }
                _ => return Err(ErrorReply::SYNTAX),
            }
            index += 1;
        }
        Ok(count)
    }

    fn attempt(&mut self, db: &mut Database<'_>, group: &mut Group<'_>, id: Id) -> Result<(), Aborted> {
        if !group.stream.has_entry(db, id)? {
            if group.remove_delivery(db, id)? {
                self.deleted.push(id_reply(db, id)?);
            }
            return Ok(());
        }
        let now_ms = db.now_ms();
        let count = match group.delivery(db, id)? {
            Some(old) if elapsed_ms(old.at_ms, now_ms) >= self.idle_ms_min => old.count,
            None if self.is_forced => 1,
            _ => return Ok(()),
        };
        let delivery = Delivery {
            at_ms: self.at_ms.and_then(|ms| u64::try_from(ms).ok()).map_or(now_ms, |ms| ms.min(now_ms)),
            count: self.delivery_count.unwrap_or(count.saturating_add(i64::from(!self.returns_ids))),
            consumer: self.consumer.clone(),
        };
        group.set_delivery(db, id, &delivery)?;
        let reply = if self.returns_ids { id_reply(db, id)? } else { group.stream.reply(db, id)? };
        self.claimed.push(self.budget.spend(reply));
        Ok(())
    }
}

pub(super) fn claim(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut stream = Stream::open(db, args.key())?;
    let mut group = Group::open(db, &mut stream, &args.all[2], "")?;
    let mut claim = Claim::new(args)?;
    let ids: Vec<Id> = args.rest(5).iter().map_while(|text| Id::parse(text).ok()).collect();
    claim.parse_options(args, 5 + ids.len(), db.now_ms())?;
    if claim.last_delivered > group.progress.last {
        Group::start(db, group.stream, group.name, claim.last_delivered, group.progress.read)?;
    }
    for id in ids {
        claim.attempt(db, &mut group, id)?;
    }
    group.note_seen(db, &claim.consumer, !claim.claimed.is_empty())?;
    Ok(Value::Array(claim.claimed))
}

pub(super) fn claim_idle(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut claim = Claim::new(args)?;
    let first = Id::parse_start(&args.all[5])?;
    let count = claim.parse_scan_options(args)?;
    let mut stream = Stream::open(db, args.key())?;
    let mut group = Group::open(db, &mut stream, &args.all[2], "")?;
    let pending = group.pending(None);
    let mut next = Id::MIN;
    for (attempts, rank) in group.stream.ranks_between(db, &pending, first, Id::MAX)?.enumerate() {
        // Each removal lowers the later ranks.
        let id = group.stream.id_at(db, pending.by, rank - claim.deleted.len())?;
        let is_full = claim.claimed.len() + claim.deleted.len() == count || claim.budget.is_spent();
        if is_full || attempts == count * ATTEMPTS_PER_CLAIM {
            next = id;
            break;
        }
        claim.attempt(db, &mut group, id)?;
    }
    group.note_seen(db, &claim.consumer, !claim.claimed.is_empty())?;
    Ok(Value::Array(vec![next.into(), Value::Array(claim.claimed), Value::Array(claim.deleted)]))
}

fn integer(args: Arguments<'_>, index: usize, name: &str) -> Result<i64, ErrorReply> {
    let invalid = |_| ErrorReply::new(format_args!("Invalid {name} argument for {}", args.name.to_uppercase()));
    args.integer(index).map_err(invalid)
}
