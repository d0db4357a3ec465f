//! The size limits of Redis keys, fields and members.

use polyarch_model::api::Refusal;
use polyarch_model::limits::{Limits, wire};
use polyarch_redis::{NAME_BYTES_MAX, Place, is_long_name};

/// Checks the key and the element in a record key. Returns the name of the element if the limit of values applies to it,
/// or else an empty one. A name that fits within the limit of keys is always accepted.
pub(super) fn check<'a>(limits: &Limits, record_key: &'a [u8]) -> Result<&'a [u8], Refusal> {
    let key_max = limits.redis_key_bytes_max();
    let Some(Place { key, element }) = Some(record_key).filter(|key| key.len() > key_max).and_then(Place::parse) else {
        return Ok(b"");
    };
    if key.len() > key_max {
        return Err(Refusal::KeyTooLong { len: key.len() as u64, max: key_max as u64 });
    }
    let Some((of, name)) = element.filter(|(_, name)| key.len() + name.len() > key_max) else { return Ok(b"") };
    let len = key.len() + name.len();
    if record_key.len() > wire::KEY_BYTES_MAX || (len > NAME_BYTES_MAX && !is_long_name(&key, of, name)) {
        return Err(Refusal::ElementTooLong { len: len as u64, max: NAME_BYTES_MAX as u64 });
    }
    // The record of a long name has all of it.
    Ok(if len > NAME_BYTES_MAX { b"" } else { name })
}

#[cfg(test)]
mod tests {
    use polyarch_redis::{SET, STREAM};

    use super::*;

    #[test]
    fn a_redis_key_has_16_kib_unless_the_limit_is_lowered_or_raised_beyond_that() {
        for (key_bytes_max, max) in [(100, 100), (4_096, 16_384), (8_000, 16_384), (20_000, 20_000), (65_536, 32_766)] {
            let limits = Limits { key_bytes_max, ..Limits::default() };
            assert!(check(&limits, &Place::head(&vec![0; max])).is_ok());
            assert!(check(&limits, &Place::element(&vec![0; max], SET, b"")).is_ok());
            let error = Refusal::KeyTooLong { len: max as u64 + 1, max: max as u64 };
            assert_eq!(check(&limits, &Place::element(&vec![0; max + 1], SET, b"")), Err(error));
        }
    }

    #[test]
    fn no_accepted_record_key_exceeds_the_wire_format() {
        let limits = Limits { key_bytes_max: wire::KEY_BYTES_MAX, ..Limits::default() };
        let is_accepted = |key: &[u8], of, len| check(&limits, &Place::element(key, of, &vec![b'n'; len])).is_ok();
        assert!(is_accepted(&[b'k'; NAME_BYTES_MAX], SET, 65));
        assert!(!is_accepted(&[0; NAME_BYTES_MAX], SET, 65));
        assert!(is_accepted(b"k", STREAM, NAME_BYTES_MAX - 1));
        assert!(!is_accepted(b"k", STREAM, NAME_BYTES_MAX));
    }
}
