//! The value of `notify-keyspace-events`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The letter of each flag, in the order of their bits. The first ones are those of [`EventClass`].
const LETTERS: &str = "g$lshzxetdnKE";
/// The flags that `A` stands for: all classes except `n`.
const ALL: u16 = (1 << 10) - 1;
const CLASSES: u16 = (1 << 11) - 1;
const KEYSPACE: u16 = 1 << 11;
const KEYEVENT: u16 = 1 << 12;

/// A group of events that one flag enables. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventClass {
    /// `g`: commands on keys of any type.
    Generic,
    /// `$`
    String,
    /// `l`
    List,
    /// `s`
    Set,
    /// `h`
    Hash,
    /// `z`
    SortedSet,
    /// `x`
    Expired,
    /// `e`
    Evicted,
    /// `t`
    Stream,
    /// `d`: the types of Redis modules, which have no events here.
    Module,
    /// `n`
    New,
}

/// The events that a node announces, and on which channels. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFlags(u16);

impl EventFlags {
    /// The flags as a number, which [`from_bits`](Self::from_bits) reverses.
    pub fn bits(self) -> u16 {
        self.0
    }

    /// See [`bits`](Self::bits).
    pub fn from_bits(bits: u16) -> Self {
        Self(bits)
    }

    /// Whether any event is announced. That needs a class and a kind of channel.
    pub fn announces_any(self) -> bool {
        self.0 & CLASSES != 0 && (self.has_keyspace() || self.has_keyevent())
    }

    /// Whether the events of a class are enabled.
    pub fn has(self, class: EventClass) -> bool {
        self.0 & (1 << class as u16) != 0
    }

    pub(super) fn has_keyspace(self) -> bool {
        self.0 & KEYSPACE != 0
    }

    pub(super) fn has_keyevent(self) -> bool {
        self.0 & KEYEVENT != 0
    }
}

impl FromStr for EventFlags {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bits_of = |letter: char| match (letter, LETTERS.find(letter)) {
            ('A', _) => Ok(ALL),
            (_, Some(position)) => Ok(1 << position),
            ('m', _) => Err("the flag 'm' is not supported, because reads announce nothing".to_owned()),
            _ => Err(format!("{letter:?} is not a flag; use letters of \"A{LETTERS}\"")),
        };
        text.chars().try_fold(Self::default(), |flags, letter| Ok(Self(flags.0 | bits_of(letter)?)))
    }
}

impl fmt::Display for EventFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bits = self.0;
        if bits & ALL == ALL {
            f.write_str("A")?;
            bits &= !ALL;
        }
        let mut letters = LETTERS.char_indices().filter(|(position, _)| bits & (1 << position) != 0);
        letters.try_for_each(|(_, letter)| write!(f, "{letter}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(text: &str) -> EventFlags {
        text.parse().unwrap()
    }

    #[test]
    fn flags_are_printed_in_the_order_of_redis() {
        for (text, printed) in [("", ""), ("KEA", "AKE"), ("Egx", "gxE"), ("dtexzhsl$gK", "AK"), ("nAE", "AnE")] {
            assert_eq!(flags(text).to_string(), printed);
        }
        assert!("Kq".parse::<EventFlags>().unwrap_err().contains("'q' is not a flag"));
        assert!("Em".parse::<EventFlags>().unwrap_err().contains("not supported"));
    }

    #[test]
    fn an_event_needs_its_class_and_a_kind_of_channel() {
        assert_eq!(["A", "KE", "Kx"].map(|text| flags(text).announces_any()), [false, false, true]);
        assert!(flags("A").has(EventClass::Stream) && !flags("A").has(EventClass::New));
        assert!(flags("xn").has(EventClass::Expired) && flags("xn").has(EventClass::New));
    }
}
