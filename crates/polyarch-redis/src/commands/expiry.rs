//! Commands on the deadlines of keys.

use polyarch_crdt::expiry::NEVER;
use serde::{Deserialize, Serialize};

use crate::Flag::{Read, Write};
use crate::database::{Database, Outcome};
use crate::spec::{ONE, spec};
use crate::{Arguments, ErrorReply, Spec, Value, echoed};

pub(super) const COMMANDS: &[Spec] = &[
    spec("expire", -3, &[Write], ONE, |db, args| expire(db, args, Time::Seconds)),
    spec("expireat", -3, &[Write], ONE, |db, args| expire(db, args, Time::UnixSeconds)),
    spec("expiretime", 2, &[Read], ONE, |db, args| deadline(db, args, Time::UnixSeconds)),
    spec("persist", 2, &[Write], ONE, persist),
    spec("pexpire", -3, &[Write], ONE, |db, args| expire(db, args, Time::Milliseconds)),
    spec("pexpireat", -3, &[Write], ONE, |db, args| expire(db, args, Time::UnixMilliseconds)),
    spec("pexpiretime", 2, &[Read], ONE, |db, args| deadline(db, args, Time::UnixMilliseconds)),
    spec("pttl", 2, &[Read], ONE, |db, args| deadline(db, args, Time::Milliseconds)),
    spec("ttl", 2, &[Read], ONE, |db, args| deadline(db, args, Time::Seconds)),
];

/// When a key expires. A time that has passed deletes the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// The key has no deadline.
    Never,
    /// Milliseconds from now, by the clock of the node that runs the command.
    In(i64),
    /// Unix milliseconds.
    At(i64),
}

/// The conditions of `EXPIRE`. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireIf {
    /// `NX` is `Some(false)`, and `XX` is `Some(true)`.
    pub has_deadline: Option<bool>,
    /// `LT` is `Some(false)`, and `GT` is `Some(true)`.
    pub is_later: Option<bool>,
}

/// The unit of a time argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Time {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Expiry {
    pub(crate) fn deadline_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Never => NEVER,
            Self::In(ms) => now_ms.saturating_add_signed(ms).min(i64::MAX as u64),
            Self::At(ms) => ms.max(0) as u64,
        }
    }
}

impl ExpireIf {
    pub(crate) fn parse(args: Arguments<'_>) -> Result<Self, ErrorReply> {
        let mut flags = [false; 4];
        for option in args.rest(3) {
            let known = [b"nx", b"xx", b"gt", b"lt"].iter().position(|flag| option.eq_ignore_ascii_case(*flag));
            flags[known.ok_or_else(|| ErrorReply::new(format_args!("Unsupported option {}", echoed(option))))?] = true;
        }
        let [nx, xx, gt, lt] = flags;
        if nx && (xx || gt || lt) {
            return Err(ErrorReply::new("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if gt && lt {
            return Err(ErrorReply::new("GT and LT options at the same time are not compatible"));
        }
        Ok(Self { has_deadline: (nx || xx).then_some(xx), is_later: (gt || lt).then_some(gt) })
    }
}

impl Time {
    /// An argument that is at least `min`, and whose deadline fits in 64 bits.
    pub(crate) fn parse(self, args: Arguments<'_>, index: usize, min: i64, now_ms: u64) -> Result<Expiry, ErrorReply> {
        let number = Some(args.integer(index)?).filter(|number| *number >= min);
        let ms = number.and_then(|number| number.checked_mul(self.unit_ms()));
        let expiry = if self.is_absolute() {
            ms.map(Expiry::At)
        } else {
            ms.filter(|ms| ms.checked_add_unsigned(now_ms).is_some()).map(Expiry::In)
        };
        expiry.ok_or_else(|| ErrorReply::new(format_args!("invalid expire time in '{}' command", args.name)))
    }

    /// Milliseconds in this unit, rounded to the nearest.
    pub(crate) fn round(self, ms: i64) -> i64 {
        ms.saturating_add(self.unit_ms() / 2) / self.unit_ms()
    }

    fn unit_ms(self) -> i64 {
        if matches!(self, Self::Seconds | Self::UnixSeconds) { 1_000 } else { 1 }
    }

    fn is_absolute(self) -> bool {
        matches!(self, Self::UnixSeconds | Self::UnixMilliseconds)
    }
}

fn deadline(db: &mut Database<'_>, args: Arguments<'_>, time: Time) -> Outcome<Value> {
    let since_ms = if time.is_absolute() { 0 } else { db.now_ms() };
    let head = db.head(args.key())?;
    Ok(Value::Integer(match head.of.map(|_| head.pending_deadline_ms()) {
        None => -2,
        Some(NEVER) => -1,
        Some(deadline_ms) => time.round((deadline_ms - since_ms) as i64),
    }))
}

fn expire(db: &mut Database<'_>, args: Arguments<'_>, time: Time) -> Outcome<Value> {
    let condition = ExpireIf::parse(args)?;
    let new = time.parse(args, 2, i64::MIN, db.now_ms())?.deadline_ms(db.now_ms());
    let head = db.head_for(args.key(), Some(new))?;
    // `NX` must give a deadline to the part of a key that has none.
    let old = if condition.has_deadline == Some(false) { head.deadline_ms } else { head.pending_deadline_ms() };
    let holds = condition.has_deadline.is_none_or(|has| has == (old != NEVER))
        && condition.is_later.is_none_or(|is_later| if is_later { new > old } else { new < old });
    Ok(Value::count(holds && db.change_deadline(head, new)?))
}

fn persist(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let head = db.head_for(args.key(), Some(NEVER))?;
    Ok(Value::count(db.change_deadline(head, NEVER)?))
}
