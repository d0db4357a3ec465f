//! Commands that list the keys of a database, and the scans of collections.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;

use crate::Flag::{Cursor, Random, Range, Read};
use crate::KeySpec::Readable;
use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::spec::{ONE, spec};
use crate::types::sorted_set::{score_of, score_text};
use crate::{
    Aborted, Arguments, CollectionType, ErrorReply, HASH, KeyType, Place, SET, SORTED_SET, Spec, Value, echoed, glob,
};

pub(super) const COMMANDS: &[Spec] = &[
    spec("dbsize", 1, &[Read, Range], Readable, |db, args| count_keys(db, args, &Filter::default())),
    spec("hscan", -3, &[Read, Range, Cursor], ONE, |db, args| scan_elements(db, args, HASH))
        .with_limits(|args| check_options(args, 3)),
    spec("keys", 2, &[Read, Range], Readable, keys).with_limits(|args| check_pattern(&args.all[1])),
    spec("randomkey", 1, &[Read, Range, Random], Readable, random_key),
    spec("scan", -2, &[Read, Range, Cursor], Readable, scan).with_limits(|args| check_options(args, 2)),
    spec("sscan", -3, &[Read, Range, Cursor], ONE, |db, args| scan_elements(db, args, SET))
        .with_limits(|args| check_options(args, 3)),
    spec("zscan", -3, &[Read, Range, Cursor], ONE, |db, args| scan_elements(db, args, SORTED_SET))
        .with_limits(|args| check_options(args, 3)),
];

/// A page of a scan ends after this many entries or bytes, whatever its count.
const PAGE_ENTRIES_MAX: u32 = 10_000;
const PAGE_BYTES: usize = 1 << 20;
/// A collection of up to this many elements is scanned in one page, as in Redis.
const PAGE_ELEMENTS_MIN: u32 = 128;
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// The keys or elements that a listing returns. The default is all.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    pub(crate) pattern: Option<Bytes>,
    pub(crate) of: TypeFilter,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TypeFilter {
    #[default]
    Any,
    Only(KeyType),
}

/// The options of `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN`.
pub(crate) struct ScanOptions {
    pub(crate) filter: Filter,
    pub(crate) count: u32,
    pub(crate) omits_values: bool,
}

impl ScanOptions {
    pub(crate) fn parse(args: Arguments<'_>, first: usize) -> Result<Self, ErrorReply> {
        let mut options = Self { filter: Filter::default(), count: 10, omits_values: false };
        let mut indices = first..args.all.len();
        while let Some(option) = indices.next().map(|index| args.keyword(index)) {
            if args.name == "hscan" && option == "novalues" {
                options.omits_values = true;
                continue;
            }
            let index = indices.next().ok_or(ErrorReply::SYNTAX)?;
            match option.as_str() {
                "match" => options.filter.pattern = Some(args.at(index)),
                "count" if args.integer(index)? > 0 => {
                    options.count = args.integer(index)?.try_into().unwrap_or(u32::MAX);
                }
                "type" if args.name == "scan" => options.filter.of = TypeFilter::parse(args, index)?,
                _ => return Err(ErrorReply::SYNTAX),
            }
        }
        Ok(options)
    }
}

impl TypeFilter {
    fn parse(args: Arguments<'_>, index: usize) -> Result<Self, ErrorReply> {
        let name = args.keyword(index);
        match KeyType::named(&name) {
            Some(of) => Ok(Self::Only(of)),
            None => Err(ErrorReply::new(format_args!("unknown type name '{}'", echoed(&args.all[index])))),
        }
    }
}

/// Invalid options pass, because the command rejects them itself.
pub(crate) fn check_options(args: Arguments<'_>, first: usize) -> Result<(), String> {
    let pattern = ScanOptions::parse(args, first).ok().and_then(|options| options.filter.pattern);
    check_pattern(&pattern.unwrap_or_default())
}

fn check_pattern(pattern: &[u8]) -> Result<(), String> {
    match pattern.len() {
        ..=PATTERN_BYTES_MAX => Ok(()),
        len => Err(format!("pattern is {len} bytes, the limit is {PATTERN_BYTES_MAX}")),
    }
}

fn keys(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    list_keys(db, args, &Filter { pattern: Some(args.at(1)), of: TypeFilter::Any })
}

pub(crate) fn list_keys(db: &mut Database<'_>, args: Arguments<'_>, filter: &Filter) -> Outcome<Value> {
    let mut keys = Vec::new();
    visit_keys(db, args, filter, PAGE_RECORDS, |db, key, is_match| {
        if is_match {
            keys.push(Value::Bulk(db.reserved(key)?));
        }
        Ok(Continue(()))
    })?;
    Ok(Value::Array(keys))
}

pub(crate) fn count_keys(db: &mut Database<'_>, args: Arguments<'_>, filter: &Filter) -> Outcome<Value> {
    let mut count = 0;
    visit_keys(db, args, filter, PAGE_RECORDS, |_, _, is_match| {
        count += i64::from(is_match);
        Ok(Continue(()))
    })?;
    Ok(Value::Integer(count))
}

/// Keys have no ranks, so this visits them all, and takes the one with the lowest random number.
fn random_key(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut state = args.context.seed;
    let mut lowest = None;
    visit_keys(db, args, &Filter::default(), PAGE_RECORDS, |_, key, exists| {
        let number = split_mix(&mut state);
        if exists && lowest.as_ref().is_none_or(|(held, _)| number < *held) {
            lowest = Some((number, key));
        }
        Ok(Continue(()))
    })?;
    Ok(db.reserved_option(lowest.map(|(_, key)| key))?.into())
}

/// The next number of the generator SplitMix64.
pub(super) fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn scan(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let options = ScanOptions::parse(args, 2)?;
    let mut page = PageBuilder::new(options.count);
    visit_keys(db, args, &options.filter, page.expected(), |db, key, is_match| {
        let flow = page.examine(&key);
        if flow.is_continue() && is_match {
            page.push(db.reserved(key)?);
        }
        Ok(flow)
    })?;
    Ok(page.finish())
}

fn scan_elements(db: &mut Database<'_>, args: Arguments<'_>, of: CollectionType) -> Outcome<Value> {
    let options = match ScanOptions::parse(args, 3) {
        Ok(options) => options,
        // Redis checks the key before the options.
        Err(error) if db.head_of(args.key(), KeyType::Collection(of))?.of.is_some() => return Err(error.into()),
        Err(_) => return Ok(PageBuilder::new(1).finish()),
    };
    let mut page = PageBuilder::new(options.count.max(PAGE_ELEMENTS_MIN));
    let head = db.collection(args.key(), of)?;
    if head.of.is_some() {
        let after = args.context.position.as_deref();
        db.visit_elements(head.elements(of), after, page.expected(), |db, element, draft| {
            let flow = page.examine(&element);
            if flow.is_continue() && db.is_match(options.filter.pattern.as_deref(), &element)? {
                page.push(db.reserved(element)?);
                if of.has_values() && !options.omits_values {
                    let value = draft.value().unwrap_or_default();
                    page.push(db.reserved(if of == SORTED_SET { score_text(score_of(&value)) } else { value })?);
                }
            }
            Ok(flow)
        })?;
        page.next = page.next.map(|name| head.elements(of).stored_name(&name).into_owned().into());
    }
    Ok(page.finish())
}

/// Visits the readable keys after the command's position that can pass a filter, each with whether it exists and does.
fn visit_keys(
    db: &mut Database<'_>,
    args: Arguments<'_>,
    filter: &Filter,
    expected: usize,
    mut visit: impl FnMut(&mut Database<'_>, Bytes, bool) -> Result<ControlFlow<()>, Aborted>,
) -> Result<(), Aborted> {
    let wanted = match filter.of {
        TypeFilter::Any => None,
        TypeFilter::Only(of) => Some(of),
    };
    let pattern = filter.pattern.as_deref();
    let after = args.context.position.as_deref();
    let mut flow = Continue(());
    for prefix in ranges(pattern, args.context.prefixes.as_deref()) {
        if flow.is_break() || after.is_some_and(|after| after > prefix && !after.starts_with(prefix)) {
            continue;
        }
        db.scan(&Place::head(prefix), after.map(Place::head), expected, |db, record_key, draft| {
            let key = record_key.slice(1..);
            let is_match = db.is_match(pattern, &key)?
                && db.interpret(record_key, draft)?.of.is_some_and(|of| wanted.is_none_or(|wanted| wanted == of));
            flow = visit(db, key, is_match)?;
            Ok(flow)
        })?;
    }
    Ok(())
}

/// The disjoint prefixes, in order, of all keys that can match a pattern and have one of `prefixes`.
fn ranges<'a>(pattern: Option<&'a [u8]>, prefixes: Option<&'a [Bytes]>) -> Vec<&'a [u8]> {
    let literal = pattern.map_or(&[][..], glob::literal_prefix);
    let Some(prefixes) = prefixes else { return vec![literal] };
    let overlapping = prefixes.iter().filter(|prefix| prefix.starts_with(literal) || literal.starts_with(prefix));
    let mut ranges: Vec<&[u8]> = overlapping.map(|prefix| literal.max(prefix)).collect();
    ranges.sort_unstable();
    ranges.dedup_by(|later, earlier| later.starts_with(earlier));
    ranges
}

/// Collects a [`Value::Page`]. It has a next position only if another entry follows.
struct PageBuilder {
    items: Vec<Bytes>,
    bytes: usize,
    remaining: u32,
    last: Option<Bytes>,
    next: Option<Bytes>,
}

impl PageBuilder {
    fn new(count: u32) -> Self {
        Self { items: Vec::new(), bytes: 0, remaining: count.clamp(1, PAGE_ENTRIES_MAX), last: None, next: None }
    }

    fn expected(&self) -> usize {
        self.remaining as usize + 1
    }

    /// Breaks if the entry belongs to the next page.
    fn examine(&mut self, entry: &Bytes) -> ControlFlow<()> {
        if self.remaining == 0 || self.bytes >= PAGE_BYTES {
            self.next = self.last.take();
            return Break(());
        }
        (self.remaining, self.last) = (self.remaining - 1, Some(entry.clone()));
        Continue(())
    }

    fn push(&mut self, item: Bytes) {
        self.bytes += item.len();
        self.items.push(item);
    }

    fn finish(self) -> Value {
        Value::Page { items: self.items, next: self.next }
    }
}
