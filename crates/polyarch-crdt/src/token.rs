use serde::{Deserialize, Serialize};

use crate::{AppliedSet, Dot, append_encoded};

const TOKEN_VERSION: u8 = 1;
/// Enough capacity for a token with a few origins.
const TOKEN_BYTES: usize = 48;

/// The writes that a session has seen. A node responds to the session only from a state that includes them.
///
/// Opaque to clients. It is an applied-set and carries no MAC: a forged one can only make its own sender wait. A
/// write's token is the write's own GTID, because a node that has applied it has also applied its dependencies.
///
/// Its bytes are a version (1 byte) and the set in postcard. Like the dependencies of an epoch's first write set, the
/// set omits the contents of the issuing node's base.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionToken {
    /// The write sets that a response must include.
    pub seen: AppliedSet,
}

/// The bytes are not a token this version can read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid session token, or a token of an unsupported version; start a new session")]
pub struct TokenError;

impl SessionToken {
    /// Version (1), then the applied-set in postcard.
    pub fn to_bytes(&self) -> Vec<u8> {
        encoded(&self.seen)
    }

    /// [`SessionToken::to_bytes`] of the token of one write, without building the token.
    pub fn bytes_of_write(dot: Dot) -> Vec<u8> {
        encoded(&[dot][..])
    }

    /// Reads what [`SessionToken::to_bytes`] wrote.
    ///
    /// # Errors
    /// If the bytes have another version, are truncated, have trailing data, or are not in order.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TokenError> {
        match bytes {
            [TOKEN_VERSION, body @ ..] => match postcard::take_from_bytes(body) {
                Ok((seen, [])) => Ok(Self { seen }),
                _ => Err(TokenError),
            },
            _ => Err(TokenError),
        }
    }
}

fn encoded(dots: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(TOKEN_BYTES);
    bytes.push(TOKEN_VERSION);
    append_encoded(dots, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    #[test]
    fn the_token_of_a_write_has_that_write_and_what_its_origin_wrote_before() {
        let dot = Dot::new(Origin::new(3, u32::MAX), 300);
        let token = SessionToken::from_bytes(&SessionToken::bytes_of_write(dot)).unwrap();
        assert_eq!((token.seen.seq(dot.origin), token.to_bytes()), (300, SessionToken::bytes_of_write(dot)));
    }
}
