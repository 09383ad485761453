//! Writes fastjson's dialect of JSON, see [`crate::json`].

use bytes::BufMut;
use serde::ser::{self, Serialize, Serializer as _};

use super::JsonError;

/// Writes a value as JSON in RocketMQ's dialect.
///
/// # Errors
/// Only those that the value's own `Serialize` implementation raises.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, JsonError> {
    write(value, true)
}

/// As [`to_vec`], but with numeric keys without quotes (`{0:"a"}`). That is not valid JSON, but the only form
/// that some older clients read.
///
/// # Errors
/// Only those that the value's own `Serialize` implementation raises.
pub fn to_vec_bare_numbers<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, JsonError> {
    write(value, false)
}

fn write<T: Serialize + ?Sized>(value: &T, quotes_numbers: bool) -> Result<Vec<u8>, JsonError> {
    let mut writer = Writer {
        out: Vec::with_capacity(256),
        quotes_numbers,
        is_key: false,
    };
    if value.serialize(&mut writer)? == Written::Nothing {
        writer.out.extend_from_slice(b"null");
    }
    Ok(writer.out)
}

/// Appends a quoted and escaped string.
pub(crate) fn write_string(out: &mut impl BufMut, text: &str) {
    out.put_u8(b'"');
    let mut rest = text.as_bytes();
    while let Some(len) = rest.iter().position(|&b| needs_escape(b)) {
        let (plain, special) = rest.split_at(len);
        out.put_slice(plain);
        let Some((&byte, after)) = special.split_first() else {
            break;
        };
        match byte {
            b'"' => out.put_slice(b"\\\""),
            b'\\' => out.put_slice(b"\\\\"),
            b'\n' => out.put_slice(b"\\n"),
            b'\r' => out.put_slice(b"\\r"),
            b'\t' => out.put_slice(b"\\t"),
            _ => {
                const HEX: &[u8; 16] = b"0123456789ABCDEF";
                let digit = |nibble: u8| HEX.get(usize::from(nibble)).copied().unwrap_or(b'0');
                out.put_slice(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
        }
        rest = after;
    }
    out.put_slice(rest);
    out.put_u8(b'"');
}

/// Whether a byte of a string is written as an escape sequence.
pub(crate) fn needs_escape(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\')
}

/// Appends a decimal integer.
pub(crate) fn write_i64(out: &mut impl BufMut, value: i64) {
    let mut digits = [0u8; 20];
    let mut left = value.unsigned_abs();
    let mut at = digits.len();
    for slot in digits.iter_mut().rev() {
        *slot = b'0' + u8::try_from(left % 10).unwrap_or(0);
        left /= 10;
        at -= 1;
        if left == 0 {
            break;
        }
    }
    if value < 0 {
        out.put_u8(b'-');
    }
    out.put_slice(digits.get(at..).unwrap_or_default());
}

/// Whether serializing put anything out: a member whose value is `None` is left out whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    Value,
    Nothing,
}

struct Writer {
    out: Vec<u8>,
    /// Whether a number that is a key stands in quotes.
    quotes_numbers: bool,
    /// Whether the next value is a key.
    is_key: bool,
}

impl Writer {
    fn number(&mut self, value: impl std::fmt::Display) -> Result<Written, JsonError> {
        let text = value.to_string();
        if self.is_key && self.quotes_numbers {
            return self.serialize_str(&text);
        }
        self.out.extend_from_slice(text.as_bytes());
        Ok(Written::Value)
    }

    /// Writes a value that has no content. A key cannot be left out, and is its name.
    fn nothing(&mut self, name: &str) -> Result<Written, JsonError> {
        if self.is_key {
            return self.serialize_str(name);
        }
        Ok(Written::Nothing)
    }

    fn begin<'a>(&'a mut self, open: &[u8], close: &'static [u8]) -> Compound<'a> {
        // The parts of a key are written as those of any value.
        self.is_key = false;
        self.out.extend_from_slice(open);
        Compound {
            writer: self,
            close,
            first: true,
            member: 0,
        }
    }
}

/// An array or object that is being written.
struct Compound<'a> {
    writer: &'a mut Writer,
    close: &'static [u8],
    first: bool,
    /// Length of the output before the current member: it is cut back to this if the member has no value.
    member: usize,
}

impl Compound<'_> {
    fn comma(&mut self) {
        if !self.first {
            self.writer.out.push(b',');
        }
    }

    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), JsonError> {
        self.comma();
        if value.serialize(&mut *self.writer)? == Written::Nothing {
            self.writer.out.extend_from_slice(b"null");
        }
        self.first = false;
        Ok(())
    }

    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), JsonError> {
        self.member = self.writer.out.len();
        self.comma();
        self.writer.is_key = true;
        key.serialize(&mut *self.writer)?;
        self.writer.is_key = false;
        self.writer.out.push(b':');
        Ok(())
    }

    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), JsonError> {
        match value.serialize(&mut *self.writer)? {
            Written::Value => self.first = false,
            Written::Nothing => self.writer.out.truncate(self.member),
        }
        Ok(())
    }

    fn finish(self) -> Result<Written, JsonError> {
        self.writer.out.extend_from_slice(self.close);
        Ok(Written::Value)
    }
}

macro_rules! numbers {
    ($($name:ident: $type:ty),*) => {
        $(fn $name(self, value: $type) -> Result<Written, JsonError> { self.number(value) })*
    };
}

impl<'a> ser::Serializer for &'a mut Writer {
    type Ok = Written;
    type Error = JsonError;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    numbers!(serialize_i8: i8, serialize_i16: i16, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_bool(self, value: bool) -> Result<Written, JsonError> {
        let text = if value { "true" } else { "false" };
        if self.is_key {
            return self.serialize_str(text);
        }
        self.out.extend_from_slice(text.as_bytes());
        Ok(Written::Value)
    }

    fn serialize_i32(self, value: i32) -> Result<Written, JsonError> {
        self.serialize_i64(value.into())
    }

    fn serialize_i64(self, value: i64) -> Result<Written, JsonError> {
        if self.is_key {
            return self.number(value);
        }
        write_i64(&mut self.out, value);
        Ok(Written::Value)
    }

    fn serialize_f32(self, value: f32) -> Result<Written, JsonError> {
        if self.is_key {
            return self.number(value);
        }
        self.serialize_f64(value.into())
    }

    /// Whole numbers are written as in Java (`0.0`). Infinity and NaN count as absent, as JSON cannot express
    /// them.
    fn serialize_f64(self, value: f64) -> Result<Written, JsonError> {
        if self.is_key {
            return self.number(value);
        }
        if !value.is_finite() {
            return Ok(Written::Nothing);
        }
        self.number(format_args!("{value:?}"))
    }

    fn serialize_char(self, value: char) -> Result<Written, JsonError> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<Written, JsonError> {
        write_string(&mut self.out, value);
        Ok(Written::Value)
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Written, JsonError> {
        value.serialize(self)
    }

    fn serialize_none(self) -> Result<Written, JsonError> {
        self.nothing("")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Written, JsonError> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<Written, JsonError> {
        self.nothing("")
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<Written, JsonError> {
        self.nothing(name)
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Result<Written, JsonError> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Written, JsonError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Written, JsonError> {
        let mut object = self.begin(b"{", b"}");
        object.key(variant)?;
        object.value(value)?;
        object.finish()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a>, JsonError> {
        Ok(self.begin(b"[", b"]"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound<'a>, JsonError> {
        Ok(self.begin(b"[", b"]"))
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Compound<'a>, JsonError> {
        Ok(self.begin(b"[", b"]"))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Compound<'a>, JsonError> {
        self.out.push(b'{');
        write_string(&mut self.out, variant);
        Ok(self.begin(b":[", b"]}"))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Compound<'a>, JsonError> {
        Ok(self.begin(b"{", b"}"))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Compound<'a>, JsonError> {
        Ok(self.begin(b"{", b"}"))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Compound<'a>, JsonError> {
        self.out.push(b'{');
        write_string(&mut self.out, variant);
        Ok(self.begin(b":{", b"}}"))
    }
}

macro_rules! sequences {
    ($($trait:ident :: $method:ident),*) => {
        $(impl ser::$trait for Compound<'_> {
            type Ok = Written;
            type Error = JsonError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), JsonError> {
                self.element(value)
            }

            fn end(self) -> Result<Written, JsonError> {
                self.finish()
            }
        })*
    };
}

sequences!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

macro_rules! structs {
    ($($trait:ident),*) => {
        $(impl ser::$trait for Compound<'_> {
            type Ok = Written;
            type Error = JsonError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                key: &'static str,
                value: &T,
            ) -> Result<(), JsonError> {
                self.key(key)?;
                self.value(value)
            }

            fn end(self) -> Result<Written, JsonError> {
                self.finish()
            }
        })*
    };
}

structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Compound<'_> {
    type Ok = Written;
    type Error = JsonError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), JsonError> {
        self.key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), JsonError> {
        self.value(value)
    }

    fn end(self) -> Result<Written, JsonError> {
        self.finish()
    }
}
