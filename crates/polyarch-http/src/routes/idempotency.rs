//! The headers that make a write safe to retry.

use std::num::NonZeroU32;

use polyarch_model::api::Refusal;
use polyarch_model::api::commit::Idempotency;

use crate::call::{Call, invalid, parse};
use crate::openapi::{DECIDING_MEMBER, FIRST_ATTEMPT, IDEMPOTENCY};
use crate::problem::Problem;

pub(super) fn of(call: &Call) -> Result<Option<Idempotency>, Problem> {
    let member = call.header(DECIDING_MEMBER)?.map(|text| parse::<NonZeroU32>(DECIDING_MEMBER, text.as_bytes()));
    let home = member.transpose()?.map(NonZeroU32::get);
    let is_first = call.header(FIRST_ATTEMPT)?.map(|text| parse::<bool>(FIRST_ATTEMPT, text.as_bytes()));
    let is_first = is_first.transpose()?.unwrap_or(false);
    // Only a confirmed member knows that it still has the lowest server id.
    if is_first && home.is_none() {
        return Err(invalid(FIRST_ATTEMPT, format!("it needs an `{IDEMPOTENCY}` and a `{DECIDING_MEMBER}`")));
    }
    let Some(text) = call.header(IDEMPOTENCY)? else {
        if home.is_some() {
            return Err(invalid(DECIDING_MEMBER, format!("it needs an `{IDEMPOTENCY}`")));
        }
        return Ok(None);
    };
    let key = uuid::Uuid::try_parse(text.trim_matches('"')).ok().filter(|key| key.get_version_num() == 7);
    let key = key.ok_or_else(|| {
        invalid(IDEMPOTENCY, "expected a UUID of version 7; `polyarch id next --scheme uuid7` prints one")
    })?;
    // Only the client can know that no earlier attempt went to any node.
    Ok(Some(Idempotency { key: key.as_u128(), home, is_retry: !is_first }))
}

/// The problem of a rejected write. With an idempotency key, the member that it needs may own no range.
pub(super) fn explain(call: &Call, refusal: Refusal) -> Problem {
    let cause = match &refusal {
        _ if !call.headers().contains_key(IDEMPOTENCY) => return refusal.into(),
        Refusal::Unconfirmed { .. } if !call.headers().contains_key(FIRST_ATTEMPT) => {
            let hint = format!("if this `{IDEMPOTENCY}` was never sent before, send `{FIRST_ATTEMPT}: true`");
            return Problem::from(refusal).with_hint(&hint);
        }
        Refusal::OwnerUnreachable { owner } => format!("member {owner} decides this write and is unreachable"),
        Refusal::OwnerUnavailable { owner, reason } => {
            format!("member {owner} decides this write and rejected it ({reason})")
        }
        _ => return refusal.into(),
    };
    Problem::from(refusal).with_detail(format!(
        "{cause}, so this attempt wrote nothing. Retry later with the same headers. With a new `{IDEMPOTENCY}`, \
         `{DECIDING_MEMBER}` selects another member for keys without an owner. To save a stored read at \
         another member, read the document again"
    ))
}
