//! The options of string commands.

use polyarch_redis::{Expiry, Operation};

use super::{Arguments, Time, Translated};
use crate::value::Error;

/// The options of `SET` and `GETEX`. An option can be repeated, but not contradicted.
#[derive(Default)]
struct Options {
    if_exists: Option<bool>,
    returns_old: bool,
    /// With the index of the number.
    time: Option<(Time, usize)>,
    /// `KEEPTTL` or `PERSIST`.
    has_ttl_flag: bool,
}

impl Options {
    fn parse(arguments: &Arguments<'_>, first: usize, ttl_flag: &str) -> Result<Self, Error> {
        let (mut options, mut indices) = (Self::default(), first..arguments.all.len());
        while let Some(index) = indices.next() {
            match arguments.keyword(index).as_str() {
                "nx" if options.if_exists != Some(true) => options.if_exists = Some(false),
                "xx" if options.if_exists != Some(false) => options.if_exists = Some(true),
                "get" => options.returns_old = true,
                word if word == ttl_flag && options.time.is_none() => options.has_ttl_flag = true,
                word => {
                    let is_allowed =
                        |time: &Time| !options.has_ttl_flag && options.time.is_none_or(|(held, _)| held == *time);
                    options.time = Some(time_named(word).filter(is_allowed).zip(indices.next()).ok_or(Error::SYNTAX)?);
                }
            }
        }
        Ok(options)
    }

    fn expiry(&self, arguments: &Arguments<'_>) -> Result<Option<Expiry>, Error> {
        self.time.map(|(time, index)| arguments.expiry(index, time, 1)).transpose()
    }
}

pub(crate) fn set(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let options @ Options { if_exists, returns_old, .. } = Options::parse(arguments, 3, "keepttl")?;
    let expiry = options.expiry(arguments)?.or((!options.has_ttl_flag).then_some(Expiry::Never));
    Ok(arguments.on_key(Operation::Set { value: arguments.at(2), expiry, if_exists, returns_old }))
}

pub(crate) fn set_with_time(arguments: &Arguments<'_>, time: Time) -> Result<Translated, Error> {
    let expiry = Some(arguments.expiry(2, time, 1)?);
    Ok(arguments.on_key(Operation::Set { value: arguments.at(3), expiry, if_exists: None, returns_old: false }))
}

pub(crate) fn get_and_set(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let expiry = Some(Expiry::Never);
    Ok(arguments.on_key(Operation::Set { value: arguments.at(2), expiry, if_exists: None, returns_old: true }))
}

pub(crate) fn get_and_expire(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let options @ Options { if_exists: None, returns_old: false, .. } = Options::parse(arguments, 2, "persist")? else {
        return Err(Error::SYNTAX);
    };
    let expiry = options.expiry(arguments)?.or(options.has_ttl_flag.then_some(Expiry::Never));
    Ok(arguments.on_key(expiry.map_or(Operation::Get, Operation::GetAndExpire)))
}

pub(crate) fn decrement(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    let amount = arguments.integer(2)?.checked_neg().ok_or(Error::fixed("ERR decrement would overflow"))?;
    Ok(arguments.on_key(Operation::Increment(amount)))
}

fn time_named(option: &str) -> Option<Time> {
    match option {
        "ex" => Some(Time::Seconds),
        "px" => Some(Time::Milliseconds),
        "exat" => Some(Time::UnixSeconds),
        "pxat" => Some(Time::UnixMilliseconds),
        _ => None,
    }
}
