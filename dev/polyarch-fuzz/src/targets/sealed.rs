//! Bytes that a node produces and later reads back: contexts with their MAC, session tokens and checkpoint metadata.

use polyarch_crdt::{CausalContext, ClusterKey, ClusterKeys, ContextError, SealedContext, SessionToken};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_store::state::Checkpoint;

use crate::script::Script;

const SCOPE: [&[u8]; 2] = [b"cluster", b"key"];

/// An input is a client's context or token, or a checkpoint from a disk. A decoded value survives encoding and decoding
/// again. A context is accepted only if it was sealed for exactly that key.
pub fn contexts_and_tokens(data: &[u8]) {
    let mut script = Script::new(data);
    match script.below(4) {
        0 => unsealed(script.rest()),
        1 => sealed(&mut script),
        2 => token(script.rest()),
        _ => checkpoint(script.rest()),
    }
}

fn keys() -> (ClusterKeys, ClusterKey) {
    let key = ClusterKey { id: 2, secret: [7; 32] };
    let mut keys = ClusterKeys::default();
    keys.insert(ClusterKey { id: 1, secret: [6; 32] });
    keys.insert(key.clone());
    (keys, key)
}

/// Any bytes that were not sealed are rejected.
fn unsealed(bytes: &[u8]) {
    let (keys, _) = keys();
    let shown = SealedContext::from_bytes(bytes.to_vec());
    let refusal = shown.open(&keys, &SCOPE).expect_err("nobody sealed it");
    match (refusal, bytes) {
        (ContextError::UnknownVersion { version }, [first, ..]) => {
            assert!(version == *first && !matches!(version, 1..=5));
        }
        (ContextError::UnknownKey { key_id }, [1..=5, id, ..]) => assert!(key_id != 1 && key_id as u8 == *id),
        (refusal, _) => assert_eq!(refusal, ContextError::NotIssued),
    }
}

/// A sealed context opens, unless a byte of it or of its scope has changed.
fn sealed(script: &mut Script<'_>) {
    let (keys, key) = keys();
    let (at, flip) = (script.number(), script.byte());
    let other_scope = script.chunk(8);
    let Ok((context, [])) = postcard::take_from_bytes::<CausalContext>(script.rest()) else { return };
    let sealed = context.seal(&key, &SCOPE);
    assert_eq!(sealed.open(&keys, &SCOPE), Ok(context));
    if other_scope != SCOPE[1] {
        assert_eq!(sealed.open(&keys, &[SCOPE[0], other_scope]), Err(ContextError::NotIssued));
    }
    let mut altered = sealed.as_bytes().to_vec();
    let at = at % altered.len();
    altered[at] ^= flip;
    let altered = SealedContext::from_bytes(altered);
    assert_eq!(altered.open(&keys, &SCOPE).is_ok(), flip == 0);
}

fn token(bytes: &[u8]) {
    let Ok(token) = SessionToken::from_bytes(bytes) else { return };
    assert_eq!(SessionToken::from_bytes(&token.to_bytes()).as_ref(), Ok(&token));
    assert!(token.seen.iter().all(|dot| dot.seq > 0));
}

fn checkpoint(bytes: &[u8]) {
    let Ok(checkpoint) = Checkpoint::decode(bytes) else { return };
    assert_eq!(Checkpoint::decode(&checkpoint.encode()).expect("it was written so"), checkpoint);
    assert!(checkpoint.absorbing.iter().all(|key| key.keyspace() >= KeyspaceId::SYSTEM));
}
