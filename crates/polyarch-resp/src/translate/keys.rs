//! The options of `EXPIRE` and `FLUSHDB`.

use polyarch_redis::{Command, ExpireIf, Operation};

use super::{Arguments, Time, Translated};
use crate::value::{Error, echoed};

pub(crate) fn expire(arguments: &Arguments<'_>, time: Time) -> Result<Translated, Error> {
    let mut flags = [false; 4];
    for option in &arguments.all[3..] {
        let known = [b"nx", b"xx", b"gt", b"lt"].iter().position(|flag| option.eq_ignore_ascii_case(*flag));
        flags[known.ok_or_else(|| Error::new(format_args!("Unsupported option {}", echoed(option))))?] = true;
    }
    let [nx, xx, gt, lt] = flags;
    if nx && (xx || gt || lt) {
        return Err(Error::new("NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(Error::new("GT and LT options at the same time are not compatible"));
    }
    let condition = ExpireIf { has_deadline: (nx || xx).then_some(xx), is_later: (gt || lt).then_some(gt) };
    Ok(arguments.on_key(Operation::Expire(arguments.expiry(2, time, i64::MIN)?, condition)))
}

pub(crate) fn flush(arguments: &Arguments<'_>) -> Result<Translated, Error> {
    match (arguments.all.len(), arguments.keyword(1).as_str()) {
        (1, _) | (2, "sync" | "async") => Ok(Command::Flush { after: None }.into()),
        _ => Err(Error::SYNTAX),
    }
}
