//! A link of an older version carries only frames that its release knows: any other would close the link.
//!
//! Source: rolling upgrade. The frames of 0.1.0 and 0.2.0 are recognized by their bytes, which are frozen, and not
//! by the code that decides what is sent.

use polyarch_protocol::peer::{PeerMessage, PeerVersion};

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "older_links_stay_as_they_were";

/// The number of message variants in 0.1.0, which are numbered from 0.
const VARIANTS_V1: u8 = 7;
/// The same for 0.2.0.
const VARIANTS_V2: u8 = 13;

/// Checks a frame that a node received on the control stream of a link, or on a snapshot stream.
pub fn check(server_id: u32, version: PeerVersion, frame: &[u8]) -> Checked {
    let is_known = match version {
        PeerVersion::V1 => matches!(frame, [b'P', 1, 0..VARIANTS_V1, ..]),
        PeerVersion::V2 => matches!(frame, [b'P', 1, 0..VARIANTS_V2, ..] | [b'R' | b'N', 1, ..]),
        PeerVersion::V3 | PeerVersion::V4 | PeerVersion::V5 | PeerVersion::V6 | PeerVersion::V7 | PeerVersion::V8 => {
            !PeerMessage::decode(frame).is_ok_and(|message| message.since() > version)
        }
        PeerVersion::V9 => true,
    };
    match is_known {
        true => Ok(()),
        false => {
            let begins: Vec<u8> = frame.iter().take(3).copied().collect();
            Err(Violation::new(NAME, format!("node {server_id} was sent {begins:?} on a link of {version:?}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_unknown_to_0_1_0_are_allowed_only_on_newer_links() {
        assert_eq!(check(1, PeerVersion::V1, &[b'P', 1, 6, 0]), Ok(()));
        assert_eq!(check(1, PeerVersion::V2, &[b'P', 1, 7, 0]), Ok(()));
        assert!(check(1, PeerVersion::V1, &[b'P', 1, 7, 0]).is_err());
        assert!(check(1, PeerVersion::V1, &[b'P', 2, 1, 0]).is_err());
    }

    #[test]
    fn frames_unknown_to_0_2_0_are_allowed_only_on_newer_links() {
        for frame in [[b'P', 1, 12], [b'R', 1, 0], [b'N', 1, 0]] {
            assert_eq!(check(1, PeerVersion::V2, &frame), Ok(()));
        }
        for frame in [[b'P', 1, 13], [b'G', 1, 0], [b'Y', 1, 0]] {
            assert!(check(1, PeerVersion::V2, &frame).is_err());
            assert_eq!(check(1, PeerVersion::V3, &frame), Ok(()));
        }
    }
}
