use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// Appends a value in postcard. (Rejected: `postcard::to_extend`, which copies byte by byte.)
///
/// # Panics
/// If postcard cannot encode the value, such as a sequence of unknown length.
pub fn append_encoded(value: &(impl Serialize + ?Sized), buffer: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appended(buffer)).expect("a Vec takes all that is written");
}

struct Appended<'a>(&'a mut Vec<u8>);

impl Flavor for Appended<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> postcard::Result<()> {
        match data {
            // Most numbers are one byte, for which a call to copy a slice is expensive.
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(data),
        }
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> postcard::Result<()> {
        self.0.push(data);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
