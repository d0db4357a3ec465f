//! The options of `KEYS`, `SCAN`, `HSCAN` and `SSCAN`.

use polyarch_redis::{Command, KeyFilter, Operation, Page, Type};

use super::{Arguments, Shape, Translated};
use crate::value::{Error, echoed};

pub(crate) fn all_keys(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    Ok(Command::Keys(KeyFilter { pattern: Some(arguments.at(1)), ..KeyFilter::default() }).into())
}

pub(crate) fn keys(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let after = arguments.cursors.position(&arguments.all[1])?;
    let (filter, count, _) = options(arguments, 2)?;
    Ok(Command::Scan(Box::new(filter), Page { after, count }).into())
}

pub(crate) fn elements(arguments: &Arguments<'_>, of: Type) -> Result<Translated, Error> {
    let after = arguments.cursors.position(&arguments.all[2])?;
    let scan = if of == Type::Hash { Operation::ScanFields } else { Operation::ScanMembers };
    Ok(match options(arguments, 3) {
        Ok((filter, count, shape)) => arguments.on_key(scan(filter.pattern, Page { after, count })).shaped(shape),
        Err(error) => arguments.on_key(Operation::Type).shaped(Shape::InvalidScan(of, error)),
    })
}

/// The filter, the count and the shape of the reply.
fn options(arguments: &Arguments<'_>, first: usize) -> Result<(KeyFilter, u32, Shape), Error> {
    let (mut filter, mut count, mut shape) = (KeyFilter::default(), 10, Shape::Unchanged);
    let mut indices = first..arguments.all.len();
    while let Some(option) = indices.next().map(|index| arguments.keyword(index)) {
        if (arguments.name, option.as_str()) == ("hscan", "novalues") {
            shape = Shape::WithoutValues;
            continue;
        }
        let index = indices.next().ok_or(Error::SYNTAX)?;
        match option.as_str() {
            "match" => filter.pattern = Some(arguments.at(index)),
            "count" if arguments.integer(index)? > 0 => {
                count = arguments.integer(index)?.try_into().unwrap_or(u32::MAX);
            }
            "type" if arguments.name == "scan" => match arguments.keyword(index).as_str() {
                "string" => filter.of = Some(Type::String),
                "hash" => filter.of = Some(Type::Hash),
                "set" => filter.of = Some(Type::Set),
                "list" | "zset" | "stream" => filter.prefixes = Some(Vec::new()),
                _ => return Err(Error::new(format_args!("unknown type name '{}'", echoed(&arguments.all[index])))),
            },
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok((filter, count, shape))
}
