use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use polyarch_crdt::{SessionToken, TokenError};

use crate::client::Client;

/// A [`Client`] that guarantees read-your-writes and monotonic reads, also after a failover. Created by
/// [`Client::session`].
///
/// A session dereferences to [`Client`]. Its clones, keyspace handles, scans and batches all belong to the same
/// session, and can be used concurrently.
///
/// Each request carries a token of the writes that the session has made or read. A node that is missing some of them
/// waits for them, and then the client tries the other nodes. If no node catches up before the deadline, the call fails
/// with [`Refusal::Behind`](crate::Refusal::Behind) instead of returning stale data.
#[derive(Debug, Clone)]
pub struct Session {
    client: Client,
    seen: Arc<Seen>,
}

impl Session {
    pub(crate) fn new(client: &Client, seen: Arc<Seen>) -> Self {
        Self { client: client.clone().within(Arc::clone(&seen)), seen }
    }

    /// The session's opaque token. Pass it to [`Client::resume`] to continue the session, in this process or another.
    pub fn token(&self) -> Bytes {
        self.seen.token().unwrap_or_else(|| SessionToken::default().to_bytes().into())
    }

    /// Merges the token of another session into this session, whose later reads then include that session's writes.
    ///
    /// # Errors
    /// [`TokenError`] if the bytes are not a session token.
    pub fn join(&self, token: &[u8]) -> Result<(), TokenError> {
        self.seen.join(token)
    }

    /// Forgets the writes that the session has made or read, so that its handles continue at a node that is missing
    /// them. Later reads can return older values than earlier ones.
    pub fn reset(&self) {
        *self.seen.state.lock().unwrap_or_else(PoisonError::into_inner) = State::default();
    }
}

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// The writes that a session has made or read. Shared by all of its handles.
#[derive(Default)]
pub(crate) struct Seen {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: SessionToken,
    /// The encoded token, or `None` while it is empty.
    bytes: Option<Bytes>,
}

impl Seen {
    pub(crate) fn resumed(token: &[u8]) -> Result<Self, TokenError> {
        let seen = Self::default();
        seen.join(token)?;
        Ok(seen)
    }

    pub(crate) fn token(&self) -> Option<Bytes> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).bytes.clone()
    }

    pub(crate) fn join(&self, token: &[u8]) -> Result<(), TokenError> {
        let token = SessionToken::from_bytes(token)?;
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.token.seen.includes_all(&token.seen) {
            state.token.seen.join(&token.seen);
            state.bytes = Some(state.token.to_bytes().into());
        }
        Ok(())
    }

    /// Records the token of a response to a request that carried the token `carried`.
    ///
    /// The node applied everything in `carried` before it responded, so the new token implies `carried`. Only entries
    /// added since the request are kept in addition. This keeps the token small, however long the session lives.
    pub(crate) fn answered(&self, carried: Option<&[u8]>, token: &[u8]) -> Result<(), TokenError> {
        let carried = carried.map(SessionToken::from_bytes).transpose()?.unwrap_or_default();
        let mut seen = SessionToken::from_bytes(token)?.seen;
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        seen.join(&state.token.seen.since(&carried.seen));
        if seen != state.token.seen {
            state.token.seen = seen;
            state.bytes = Some(state.token.to_bytes().into());
        }
        Ok(())
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        fmt::Debug::fmt(&state.token.seen, f)
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Origin};

    use super::*;

    fn token(dots: &[(u32, u64)]) -> Vec<u8> {
        let seen = dots.iter().map(|(server_id, seq)| Dot::new(Origin::new(*server_id, 1), *seq)).collect();
        SessionToken { seen }.to_bytes()
    }

    #[test]
    fn a_response_replaces_the_carried_token_and_keeps_later_entries() {
        let seen = Seen::resumed(&token(&[(1, 5), (2, 7)])).expect("it is a token");
        let carried = seen.token().expect("it has seen something");
        // The response to another call arrives first.
        seen.answered(Some(&carried), &token(&[(3, 1)])).expect("it is a token");
        assert_eq!(seen.token().expect("it has").to_vec(), token(&[(3, 1)]));
        seen.join(&token(&[(1, 9)])).expect("it is a token");
        seen.answered(Some(&carried), &token(&[(4, 2)])).expect("it is a token");
        assert_eq!(seen.token().expect("it has").to_vec(), token(&[(1, 9), (3, 1), (4, 2)]));
    }
}
