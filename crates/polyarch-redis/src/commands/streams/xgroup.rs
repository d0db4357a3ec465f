//! `XGROUP`: the creation and removal of groups and consumers.

use super::group::Group;
use super::stream::Stream;
use super::{Subcommand, help, no_such_group, subcommand, subcommand_syntax};
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::stream::Kind;
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, ErrorReply, Value};

const SUBCOMMANDS: &[Subcommand] = &[
    ("create", -5, " key group id|$ [MKSTREAM] [ENTRIESREAD count]"),
    ("createconsumer", 5, " key group consumer"),
    ("delconsumer", 5, " key group consumer"),
    ("destroy", 4, " key group"),
    ("help", 2, ""),
    ("setid", -5, " key group id|$ [ENTRIESREAD count]"),
];

const NO_KEY: ErrorReply = ErrorReply::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

#[derive(Default)]
struct Options {
    creates_stream: bool,
    read: Option<i64>,
}

impl Options {
    fn parse(args: Arguments<'_>, subcommand: &str) -> Result<Self, ErrorReply> {
        let mut options = Self::default();
        let mut index = 5;
        while index < args.all.len() {
            match args.keyword(index).as_str() {
                "mkstream" if subcommand == "create" => options.creates_stream = true,
                "entriesread" if index + 1 < args.all.len() => {
                    index += 1;
                    options.read = match args.integer(index)? {
                        -1 => None,
                        read @ 0.. => Some(read),
                        _ => return Err(ErrorReply::fixed("ERR value for ENTRIESREAD must be positive or -1")),
                    };
                }
                _ => return Err(subcommand_syntax(args)),
            }
            index += 1;
        }
        Ok(options)
    }
}

pub(super) fn run(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let subcommand = subcommand(args, SUBCOMMANDS)?;
    if subcommand == "help" {
        return Ok(help(args, SUBCOMMANDS));
    }
    let options = Options::parse(args, subcommand)?;
    let mut stream = Stream::open(db, &args.all[2])?;
    if !stream.exists && !options.creates_stream {
        return Err(NO_KEY.into());
    }
    if subcommand == "create" {
        return create(db, args, stream, options.read);
    }
    match (subcommand, Group::find(db, &mut stream, &args.all[3])?) {
        ("destroy", None) => Ok(Value::Integer(0)),
        (_, None) => Err(no_such_group(args).into()),
        ("destroy", Some(group)) => destroy(db, &group),
        ("setid", Some(mut group)) => set_id(db, args, &mut group, options.read),
        ("createconsumer", Some(group)) => create_consumer(db, group, &args.all[4]),
        (_, Some(group)) => delete_consumer(db, args, &group),
    }
}

fn create(db: &mut Database<'_>, args: Arguments<'_>, mut stream: Stream, read: Option<i64>) -> Outcome<Value> {
    let name = &args.all[3];
    let floor = if args.all[4] == "$" { stream.metadata(db)?.last } else { Id::parse(&args.all[4])? };
    if Group::find(db, &mut stream, name)?.is_some() {
        return Err(ErrorReply::fixed("BUSYGROUP Consumer Group name already exists").into());
    }
    stream.create_if_absent(db)?;
    // Reads that were concurrent with the end of an earlier group can have left some.
    remove_consumers(db, &stream, name)?;
    Group::start(db, &mut stream, name, floor, read)?;
    Ok(Value::OK)
}

fn set_id(db: &mut Database<'_>, args: Arguments<'_>, group: &mut Group<'_>, read: Option<i64>) -> Outcome<Value> {
    let floor = if args.all[4] == "$" { group.stream.metadata(db)?.last } else { Id::parse_bound(&args.all[4], 0)? };
    Group::start(db, group.stream, group.name, floor, read)?;
    Ok(Value::OK)
}

/// If it takes several batches, the group exists until the last.
fn destroy(db: &mut Database<'_>, group: &Group<'_>) -> Outcome<Value> {
    remove_consumers(db, group.stream, group.name)?;
    db.remove_element(&group.stream.head, &Kind::Progress.key(&[group.name], b""))?;
    db.remove_element(&group.stream.head, &Kind::Group.key(&[], group.name))?;
    Ok(Value::Integer(1))
}

/// Also removes their pending entries.
fn remove_consumers(db: &mut Database<'_>, stream: &Stream, group: &[u8]) -> Result<(), Aborted> {
    for kind in [Kind::Pending, Kind::Consumer] {
        let prefix = kind.key(&[group], b"");
        let order = db.order(&stream.head, By::Element)?;
        if let Some(last) = order.with_prefix(&prefix).next_back().and_then(|rank| order.get(rank)) {
            db.remove_between(&stream.head, By::Element, &prefix, &last, None)?;
        }
    }
    Ok(())
}

fn create_consumer(db: &mut Database<'_>, mut group: Group<'_>, name: &[u8]) -> Outcome<Value> {
    let is_new = group.consumer(db, name)?.is_none();
    if is_new {
        group.note_seen(db, name, false)?;
    }
    Ok(Value::count(is_new))
}

/// Returns the number of its pending entries.
fn delete_consumer(db: &mut Database<'_>, args: Arguments<'_>, group: &Group<'_>) -> Outcome<Value> {
    let removed = group.stream.remove_until(db, &group.pending(Some(&args.all[4])), Id::MAX, args)?;
    db.remove_element(&group.stream.head, &group.consumer_element(&args.all[4]))?;
    Ok(Value::Integer(removed))
}
