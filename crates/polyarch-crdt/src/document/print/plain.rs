//! The text of the commonest documents, which follows from the differences between adjacent paths.

use std::collections::BTreeSet;

use super::{Leaf, Printed};
use crate::document::DOCUMENT_DEPTH_MAX;
use crate::document::text::is_normal;
use crate::encoded::EncodedRecord;

/// `None` unless each field has one value in its normal spelling, no field is below another, and no name needs an escape or
/// sorts otherwise than its path.
pub(super) fn print<'a>(record: &EncodedRecord<'a>) -> Option<Printed<'a>> {
    let lens = record.fields.iter().map(|field| field.path.len() + field.value.map_or(0, <[u8]>::len) + 4);
    let mut text = Vec::with_capacity(lens.sum::<usize>() + 2);
    let mut leaves = Vec::with_capacity(record.fields.len());
    // The path of the innermost open object, with a final separator.
    let mut object: &[u8] = b"/";
    let mut previous: Option<&[u8]> = None;
    text.push(b'{');
    for field in &record.fields {
        let path = field.path;
        let value = field.value.filter(|value| is_normal(value))?;
        let is_below_previous =
            previous.is_some_and(|above| path.get(above.len()) == Some(&b'/') && path.starts_with(above));
        if path.first() != Some(&b'/') || path.len() >= DOCUMENT_DEPTH_MAX || is_below_previous {
            return None;
        }
        while object.len() > 1 && !path.starts_with(object) {
            object = &object[..=object[..object.len() - 1].iter().rposition(|byte| *byte == b'/')?];
            text.push(b'}');
        }
        if previous.is_some() {
            text.push(b',');
        }
        text.push(b'"');
        while let Some(len) = path[object.len()..].iter().position(|byte| matches!(byte, 0..=b'/' | b'~' | b'\\')) {
            text.extend_from_slice(path[object.len()..][..=len].strip_suffix(b"/")?);
            text.extend_from_slice(b"\":{\"");
            object = &path[..=object.len() + len];
        }
        text.extend_from_slice(&path[object.len()..]);
        text.extend_from_slice(b"\":");
        let range = Some(text.len()..text.len() + value.len());
        text.extend_from_slice(value);
        leaves.push(Leaf { path: str::from_utf8(path).ok()?, rank: 0, range, is_normal: true, form: None });
        previous = Some(path);
    }
    text.extend(object.iter().filter(|byte| **byte == b'/').map(|_| b'}'));
    Some(Printed { text, last: record.last_stamp()?, leaves, mixed: BTreeSet::new() })
}
