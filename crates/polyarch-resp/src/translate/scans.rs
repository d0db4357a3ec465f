//! The options of `KEYS`, `SCAN`, `HSCAN` and `SSCAN`.

use polyarch_crdt::redis::{Command, KeyFilter, Operation, Page, Type};

use super::{Arguments, Shape, Translated};
use crate::value::{Error, echoed};

pub(crate) fn all_keys(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    Ok(Command::Keys(KeyFilter { pattern: Some(arguments.at(1)), ..KeyFilter::default() }).into())
}

pub(crate) fn keys(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let after = arguments.cursors.position(&arguments.all[1])?;
    let (filter, count) = options(arguments, 2, true)?;
    Ok(Command::Scan(Box::new(filter), Page { after, count }).into())
}

pub(crate) fn elements(arguments: &Arguments<'_>, of: Type) -> Result<Translated, Error> {
    let after = arguments.cursors.position(&arguments.all[2])?;
    let scan = if of == Type::Hash { Operation::ScanFields } else { Operation::ScanMembers };
    Ok(match options(arguments, 3, false) {
        Ok((filter, count)) => arguments.on_key(scan(filter.pattern, Page { after, count })),
        Err(error) => arguments.on_key(Operation::Type).shaped(Shape::InvalidScan(of, error)),
    })
}

/// The filter and the count.
fn options(arguments: &Arguments<'_>, first: usize, accepts_type: bool) -> Result<(KeyFilter, u32), Error> {
    let (mut filter, mut count) = (KeyFilter::default(), 10);
    for index in (first + 1..=arguments.all.len()).step_by(2) {
        match arguments.keyword(index - 1).as_str() {
            _ if index == arguments.all.len() => return Err(Error::SYNTAX),
            "match" => filter.pattern = Some(arguments.at(index)),
            "count" if arguments.integer(index)? > 0 => {
                count = arguments.integer(index)?.try_into().unwrap_or(u32::MAX);
            }
            "type" if accepts_type => match arguments.keyword(index).as_str() {
                "string" => filter.of = Some(Type::String),
                "hash" => filter.of = Some(Type::Hash),
                "set" => filter.of = Some(Type::Set),
                "list" | "zset" | "stream" => filter.prefixes = Some(Vec::new()),
                _ => return Err(Error::new(format_args!("unknown type name '{}'", echoed(&arguments.all[index])))),
            },
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok((filter, count))
}
