//! The channels `__keyspace@N__:KEY` and `__keyevent@N__:EVENT`.

use bytes::Bytes;

use super::{EventFlags, KeyEvent};
use crate::ChannelMessage;

/// A channel that carries events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventChannel<'a> {
    /// The number of the database.
    pub database: u8,
    /// The key of a keyspace channel. A keyevent channel has its keys in its messages.
    pub key: Option<&'a [u8]>,
}

impl<'a> EventChannel<'a> {
    /// What the names of all these channels start with.
    pub const PREFIX: &'static [u8] = b"__key";

    /// Returns `None` for any other channel.
    pub fn parse(channel: &'a [u8]) -> Option<Self> {
        let rest = channel.strip_prefix(Self::PREFIX)?;
        let of_keyspace = rest.strip_prefix(b"space@");
        let rest = of_keyspace.or_else(|| rest.strip_prefix(b"event@"))?;
        let (number, rest) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        let key = rest.strip_prefix(b"__:")?;
        let database = str::from_utf8(number).ok()?.parse().ok()?;
        Some(Self { database, key: of_keyspace.and(Some(key)) })
    }

    /// The number of bytes before a pattern's first wildcard, unless they show that it matches no such channel.
    pub fn literal_start(pattern: &[u8]) -> Option<usize> {
        let literal = pattern.iter().take_while(|byte| !matches!(byte, b'*' | b'?' | b'[' | b'\\')).count();
        let (start, rest) = pattern.split_at(literal);
        (start.starts_with(Self::PREFIX) || (Self::PREFIX.starts_with(start) && !rest.is_empty())).then_some(literal)
    }
}

impl KeyEvent {
    /// The messages that announce the event.
    pub fn messages(&self, flags: EventFlags) -> impl Iterator<Item = ChannelMessage> {
        let is_enabled = flags.has(self.class);
        let message = |kind: &str, suffix: &[u8], payload: &[u8]| {
            let channel = [format!("__{kind}@{}__:", self.database).as_bytes(), suffix].concat().into();
            // The key can be a slice of a large write set, which an unread message must not keep in memory.
            ChannelMessage { is_sharded: false, channel, payload: Bytes::copy_from_slice(payload) }
        };
        let name = self.name.as_bytes();
        let keyspace = (is_enabled && flags.has_keyspace()).then(|| message("keyspace", &self.key, name));
        let keyevent = (is_enabled && flags.has_keyevent()).then(|| message("keyevent", name, &self.key));
        keyspace.into_iter().chain(keyevent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_channels_of_an_event_name_its_database_and_its_key() {
        let event = KeyEvent::new(12, KeyEvent::DEL, "a__:b".into());
        let messages: Vec<_> = event.messages("KEg".parse().unwrap()).collect();
        let channels: Vec<_> = messages.iter().map(|message| EventChannel::parse(&message.channel).unwrap()).collect();
        assert_eq!(channels, [Some(&b"a__:b"[..]), None].map(|key| EventChannel { database: 12, key }));
        assert_eq!([&messages[0].payload, &messages[1].payload], ["del", "a__:b"]);
        assert_eq!(event.messages("KEx".parse().unwrap()).count(), 0);
        for other in ["__keyspace@__:a", "__keyspace@0:a", "__keys@0__:a", "news"] {
            assert_eq!(EventChannel::parse(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn only_a_pattern_that_starts_like_the_channels_may_match_them() {
        for pattern in ["*", "__key*__:*", "__keyspace*:a*", "_?keyevent@0__:set", "[_]*", "__keyevent@0__:del"] {
            assert!(EventChannel::literal_start(pattern.as_bytes()).is_some(), "{pattern}");
        }
        for pattern in ["news.*", "__", "__other*", ""] {
            assert_eq!(EventChannel::literal_start(pattern.as_bytes()), None, "{pattern}");
        }
    }
}
