//! The contexts of registers, which have more parts than those of the releases.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use polyarch_crdt::Dot;

/// The version and the id of the cluster key.
const HEADER_BYTES: usize = 5;

type Fields = BTreeMap<String, Vec<Dot>>;

/// Whether both texts are contexts of a register, and name the same values and renewals.
pub(crate) fn extends(current: &str, released: &str) -> bool {
    dots(current).is_some_and(|named| Some(named) == dots(released))
}

/// The values and the renewals that the context of a register names.
fn dots(context: &str) -> Option<(Vec<Dot>, Vec<Dot>)> {
    let bytes = BASE64_STANDARD.decode(context).ok()?;
    let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
    let (mut fields, renewals): (Fields, Vec<Dot>) = match header[0] {
        1 => (postcard::from_bytes(body).ok()?, Vec::new()),
        3 => {
            let (fields, _no_hashes, renewals): (Fields, u8, Vec<Dot>) = postcard::from_bytes(body).ok()?;
            (fields, renewals)
        }
        5 => return postcard::from_bytes(body).ok(),
        _ => return None,
    };
    Some((fields.remove("")?, renewals))
}
