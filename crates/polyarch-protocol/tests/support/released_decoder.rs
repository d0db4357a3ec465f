//! The response decoders of released clients, independent of the current types.
//!
//! A fixture lists the types in a `ClientResponse` as the source of that release declares them. Each line is a struct or
//! an enum variant, followed by the types of its fields. `T?` is an option, and `T*` a sequence. Never change a fixture.

use serde::de::DeserializeOwned;

pub(crate) const OF_0_2: Decoder = Decoder(include_str!("../fixtures/response_layout.0.2.0.txt"));
pub(crate) const OF_0_3: Decoder = Decoder(include_str!("../fixtures/response_layout.0.3.0.txt"));
pub(crate) const OF_0_4: Decoder = Decoder(include_str!("../fixtures/response_layout.0.4.0.txt"));

#[derive(Clone, Copy)]
pub(crate) struct Decoder(&'static str);

impl Decoder {
    /// Whether the release can decode a node's frame.
    pub(crate) fn accepts(self, frame: &[u8]) -> bool {
        let Some(mut body) = frame.strip_prefix(b"A\x01") else { return false };
        self.read("ClientResponse", &mut body).is_some() && body.is_empty()
    }

    /// The number of variants that an enum has in the release.
    pub(crate) fn variants(self, name: &str) -> usize {
        self.lines_of(name).count()
    }

    fn lines_of(self, name: &str) -> impl Iterator<Item = &'static str> {
        self.0.lines().filter(move |line| line.split([' ', ':']).next() == Some(name))
    }

    fn read(self, name: &str, input: &mut &[u8]) -> Option<()> {
        if let Some(item) = name.strip_suffix('?') {
            return if take::<bool>(input)? { self.read(item, input) } else { Some(()) };
        }
        if let Some(item) = name.strip_suffix('*') {
            return (0..take::<u64>(input)?).try_for_each(|_| self.read(item, input));
        }
        match name {
            "bool" => take::<bool>(input).map(drop),
            "u16" => take::<u16>(input).map(drop),
            "u32" => take::<u32>(input).map(drop),
            "u64" => take::<u64>(input).map(drop),
            "u128" => take::<u128>(input).map(drop),
            "i64" => take::<i64>(input).map(drop),
            "[u8;16]" => take::<[u8; 16]>(input).map(drop),
            "[u8;32]" => take::<[u8; 32]>(input).map(drop),
            "Bytes" => take::<Vec<u8>>(input).map(drop),
            "String" => take::<String>(input).map(drop),
            _ => {
                let is_enum = self.lines_of(name).next().expect("the fixture has every type").contains("::");
                let variant = if is_enum { take::<usize>(input)? } else { 0 };
                self.lines_of(name).nth(variant)?.split(' ').skip(1).try_for_each(|field| self.read(field, input))
            }
        }
    }
}

fn take<T: DeserializeOwned>(input: &mut &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(input).ok()?;
    *input = rest;
    Some(value)
}
