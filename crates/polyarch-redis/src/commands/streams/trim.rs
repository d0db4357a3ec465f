//! `XTRIM`, and the same options of `XADD`.

use super::stream::{Ids, Stream};
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::stream::Metadata;
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, ErrorReply, Value};

/// An approximate trim removes whole blocks of this many entries, as Redis does by default.
pub(super) const BLOCK_ENTRIES: usize = 100;
/// The `LIMIT` of an approximate trim that states none.
const DEFAULT_LIMIT: usize = 1_000;

#[derive(Clone, Copy)]
enum Threshold {
    LenMax(usize),
    IdMin(Id),
}

#[derive(Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
}

impl Trim {
    /// Parses the options from `index` on. Returns the index of the first argument that is none of them.
    pub(super) fn parse(&mut self, args: Arguments<'_>, mut index: usize) -> Result<usize, ErrorReply> {
        while index + 1 < args.all.len() {
            match args.keyword(index).as_str() {
                "limit" => self.limit = Some(non_negative(args, index + 1, "LIMIT")?),
                "maxlen" | "minid" if self.threshold.is_some() => {
                    return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
                }
                option @ ("maxlen" | "minid") => {
                    if index + 2 < args.all.len() && matches!(&args.all[index + 1][..], b"~" | b"=") {
                        index += 1;
                        self.is_approximate = args.all[index] == "~";
                    }
                    self.threshold = Some(if option == "maxlen" {
                        Threshold::LenMax(non_negative(args, index + 1, "MAXLEN")?)
                    } else {
                        Threshold::IdMin(Id::parse(&args.all[index + 1])?)
                    });
                }
                _ => break,
            }
            index += 2;
        }
        Ok(index)
    }

    pub(super) fn check(&self, needs_threshold: bool) -> Result<(), ErrorReply> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => Err(syntax("LIMIT cannot be used without specifying a trimming strategy")),
            (None, _) if needs_threshold => Err(syntax("XTRIM must be called with a trimming strategy")),
            (_, Some(_)) if !self.is_approximate => Err(syntax("LIMIT cannot be used without the special ~ option")),
            _ => Ok(()),
        }
    }

    /// The number of entries to remove from a stream that is about to receive the entry `new`.
    pub(super) fn excess(
        &self,
        db: &mut Database<'_>,
        stream: &Stream,
        metadata: Metadata,
        new: Option<Id>,
    ) -> Result<usize, Aborted> {
        let len = stream.len + usize::from(new.is_some());
        let kept = match self.threshold {
            None => len,
            Some(Threshold::LenMax(max)) => max,
            Some(Threshold::IdMin(min)) => {
                stream.ranks_between(db, &Ids::entries(), min, Id::MAX)?.len() + usize::from(new >= Some(min))
            }
        };
        let excess = len.saturating_sub(kept);
        if !self.is_approximate {
            return Ok(excess);
        }
        let excess = if self.limit == Some(0) { excess } else { excess.min(self.limit.unwrap_or(DEFAULT_LIMIT)) };
        if excess == 0 || excess == len {
            return Ok(excess);
        }
        let removed_of_first_block = metadata.removed as usize % BLOCK_ENTRIES;
        Ok(excess.saturating_sub((removed_of_first_block + excess) % BLOCK_ENTRIES))
    }
}

pub(super) fn trim(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut trim = Trim::default();
    if trim.parse(args, 2)? < args.all.len() {
        return Err(ErrorReply::SYNTAX.into());
    }
    trim.check(true)?;
    let mut stream = Stream::open(db, args.key())?;
    let metadata = stream.metadata(db)?;
    let excess = trim.excess(db, &stream, metadata, None)?;
    let removed = remove_oldest(db, &stream, excess, args)?;
    // Another client can delete the key between batches.
    if removed > 0 && stream.exists {
        stream.set_metadata(db, metadata.after_removing(removed))?;
        db.note_modified(&stream.head);
    }
    Ok(Value::Integer(removed))
}

/// Returns the number removed. The caller stores the metadata.
pub(super) fn remove_oldest(
    db: &mut Database<'_>,
    stream: &Stream,
    count: usize,
    args: Arguments<'_>,
) -> Result<i64, Aborted> {
    if count == 0 && args.context.position.is_none() {
        return Ok(0);
    }
    let rank = stream.ranks(db, &Ids::entries())?.take(count).next_back();
    let last = rank.map_or(Ok(Id::MIN), |rank| stream.id_at(db, By::Element, rank))?;
    stream.remove_until(db, &Ids::entries(), last, args)
}

fn non_negative(args: Arguments<'_>, index: usize, option: &str) -> Result<usize, ErrorReply> {
    usize::try_from(args.integer(index)?)
        .map_err(|_| ErrorReply::new(format_args!("The {option} argument must be >= 0.")))
}

fn syntax(problem: &str) -> ErrorReply {
    ErrorReply::new(format_args!("syntax error, {problem}"))
}
