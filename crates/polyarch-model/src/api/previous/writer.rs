//! Writes postcard without the added fields, and without the variant numbers of causes.

use polyarch_crdt::append_encoded;
use serde::ser::{
    Error as _, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant,
};
use serde::{Serialize, Serializer};

use super::{CAUSES, added_fields};

type Error = serde::de::value::Error;

/// A value in the previous layout.
pub(in crate::api) struct Encoded {
    pub(in crate::api) bytes: Vec<u8>,
    /// Whether each omitted field had its default.
    pub(in crate::api) is_complete: bool,
}

/// Encodes a value after a header.
pub(in crate::api) fn encode(header: &[u8], value: &impl Serialize) -> Encoded {
    let mut encoded = Encoded { bytes: header.to_vec(), is_complete: true };
    value.serialize(&mut encoded).expect("the lists of messages know their lengths");
    encoded
}

impl Encoded {
    fn append(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        append_encoded(value, &mut self.bytes);
        Ok(())
    }

    fn begin_list(&mut self, len: Option<usize>) -> Result<&mut Self, Error> {
        self.append(&len.ok_or_else(|| Error::custom("the length is unknown"))?)?;
        Ok(self)
    }
}

macro_rules! serialize_as_postcard {
    ($($method:ident($type:ty),)*) => {$(
        fn $method(self, value: $type) -> Result<(), Error> {
            self.append(&value)
        }
    )*};
}

impl<'a> Serializer for &'a mut Encoded {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    serialize_as_postcard! {
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_f32(f32), serialize_f64(f64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        self.append(&bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.append(&false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.append(&true)?;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &str, index: u32, _: &str) -> Result<(), Error> {
        self.append(&index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T>(self, name: &str, index: u32, _: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        if !CAUSES.contains(&name) {
            self.append(&index)?;
        }
        value.serialize(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Error> {
        self.begin_list(len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self, Error> {
        self.begin_list(len)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(self, _: &str, index: u32, _: &str, _: usize) -> Result<Self, Error> {
        self.append(&index)?;
        Ok(self)
    }

    fn serialize_struct(self, name: &str, _: usize) -> Result<Fields<'a>, Error> {
        Ok(Fields { encoded: self, added: added_fields(name) })
    }

    fn serialize_struct_variant(self, _: &str, index: u32, variant: &str, _: usize) -> Result<Fields<'a>, Error> {
        self.append(&index)?;
        Ok(Fields { encoded: self, added: added_fields(variant) })
    }
}

macro_rules! serialize_items {
    ($($compound:ident { $($method:ident),* })*) => {$(
        impl $compound for &mut Encoded {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
                item.serialize(&mut **self)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

serialize_items! {
    SerializeSeq { serialize_element }
    SerializeTuple { serialize_element }
    SerializeTupleStruct { serialize_field }
    SerializeTupleVariant { serialize_field }
    SerializeMap { serialize_key, serialize_value }
}

/// The fields of one struct.
pub(in crate::api) struct Fields<'a> {
    encoded: &'a mut Encoded,
    added: &'static [&'static str],
}

impl SerializeStruct for Fields<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        let start = self.encoded.bytes.len();
        value.serialize(&mut *self.encoded)?;
        if self.added.contains(&name) {
            self.encoded.is_complete &= self.encoded.bytes.drain(start..).all(|byte| byte == 0);
        }
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

impl SerializeStructVariant for Fields<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        SerializeStruct::serialize_field(self, name, value)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}
