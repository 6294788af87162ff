//! The binary encoding of everything that is stored or sent between nodes. It is forward and
//! backward compatible across minor versions.
//!
//! - A **numbered** value ([`Numbered`]: frames, commands, queries, answers, events) consists of a
//!   kind, flags, a length and its fields. A reader preserves a kind that it does not recognize
//!   ([`Unknown`]).
//! - A **record** ([`record!`](crate::record): drafts, actors, views, rows) consists of a length
//!   and its fields.
//! - Fields are encoded in order with postcard, and new fields are only ever appended. A reader
//!   skips trailing fields that it does not recognize. A field that the writer omitted takes its
//!   default: mark it `#[serde(default)]` in a record, or read it with [`Reader::optional`] in a
//!   numbered value.
//!
//! Messages and drafts keep unrecognized fields when they are re-encoded ([`UnknownFields`]).
//! Changes are never re-encoded; their original bytes are forwarded
//! ([`Recorded`](crate::change::Recorded)).
//!
//! Frames between nodes carry no length because the mesh delimits them.

use bytes::Bytes;
use serde::de::{self, DeserializeSeed, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Flag for a kind that a reader may ignore if it does not recognize it.
pub const SKIPPABLE: u8 = 1;

/// Initial size of the temporary buffer for a nested value. Most messages fit.
pub const SCRATCH_BYTES: usize = 512;

/// A decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is too short to contain a kind and flags.
    #[error("frame is shorter than its header")]
    Short,
    /// A required field is missing or malformed.
    #[error("malformed fields: {0}")]
    Fields(String),
}

/// A numbered value from a newer version, preserved so that it can be forwarded byte for byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// The number that identifies the variant.
    pub kind: u16,
    /// See [`SKIPPABLE`].
    pub flags: u8,
    /// The encoded fields.
    pub fields: Bytes,
}

impl Unknown {
    /// Creates a value with no flags set.
    #[must_use]
    pub fn new(kind: u16, fields: impl Into<Bytes>) -> Self {
        Self { kind, flags: 0, fields: fields.into() }
    }

    /// Returns whether a reader that does not recognize the kind may ignore it.
    #[must_use]
    pub fn is_skippable(&self) -> bool {
        self.flags & SKIPPABLE != 0
    }

    /// Appends the original field bytes to `out`.
    pub fn pack(&self, out: &mut Vec<u8>) -> Head {
        out.extend_from_slice(&self.fields);
        Head { kind: self.kind, flags: self.flags }
    }
}

/// The header that precedes the fields of a numbered value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The number that identifies the variant.
    pub kind: u16,
    /// See [`SKIPPABLE`].
    pub flags: u8,
}

/// Appends `fields` to `out` and returns their header.
pub fn pack<T: Serialize + ?Sized>(kind: u16, fields: &T, out: &mut Vec<u8>) -> Head {
    write(fields, out);
    Head { kind, flags: 0 }
}

/// Like [`pack`], for a kind whose fields are those of a record.
pub fn pack_record<T: Record>(kind: u16, record: &T, out: &mut Vec<u8>) -> Head {
    record.write_fields(out);
    Head { kind, flags: 0 }
}

/// An enum whose variants are identified by stable numbers.
pub trait Numbered: Sized {
    /// Appends the variant's fields to `out` and returns their header.
    fn pack(&self, out: &mut Vec<u8>) -> Head;

    /// Decodes the fields of `kind`. Returns `None` if this version does not recognize the kind.
    ///
    /// # Errors
    /// Fails if a field is missing or malformed.
    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError>;

    /// Wraps a kind that this version does not recognize.
    fn unknown(unknown: Unknown) -> Self;

    /// Decodes a value of a known or unknown kind.
    ///
    /// # Errors
    /// Fails if a field of a known kind is missing or malformed.
    fn read(Head { kind, flags }: Head, fields: &[u8]) -> Result<Self, CodecError> {
        let known = Self::unpack(kind, &mut Reader::new(fields))?;
        Ok(known.unwrap_or_else(|| {
            Self::unknown(Unknown { kind, flags, fields: Bytes::copy_from_slice(fields) })
        }))
    }
}

/// Reads fields in order. Any remaining bytes belong to a newer version.
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader over encoded fields.
    #[must_use]
    pub fn new(fields: &'a [u8]) -> Self {
        Self { rest: fields }
    }

    /// Reads fields that every version writes.
    ///
    /// # Errors
    /// Fails if they are missing or malformed.
    pub fn fields<T: Deserialize<'a>>(&mut self) -> Result<T, CodecError> {
        let (value, rest) =
            postcard::take_from_bytes(self.rest).map_err(|error| malformed(&error))?;
        self.rest = rest;
        Ok(value)
    }

    /// Reads all remaining bytes as the fields of a record.
    ///
    /// # Errors
    /// See [`read`].
    pub fn record<T: Record>(&mut self) -> Result<T, CodecError> {
        T::read_fields(std::mem::take(&mut self.rest))
    }

    /// Reads a field that was added in a later version, or returns its default if the writer
    /// omitted it.
    ///
    /// # Errors
    /// Fails if the field is present but malformed.
    pub fn optional<T: Deserialize<'a> + Default>(&mut self) -> Result<T, CodecError> {
        if self.rest.is_empty() { Ok(T::default()) } else { self.fields() }
    }
}

fn malformed(error: &postcard::Error) -> CodecError {
    CodecError::Fields(error.to_string())
}

/// Appends `fields` to `out`.
pub fn write<T: Serialize + ?Sized>(fields: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(fields, Append(out))
        .expect("serializing to memory cannot fail");
}

/// Appends to a vector, leaving spare capacity whenever it grows. `Vec` alone would grow to fit a
/// message body exactly, and copy it again for the next small field.
struct Append<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Append<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        const SPARE_BYTES: usize = 32;
        if self.0.capacity() - self.0.len() < bytes.len() {
            self.0.reserve(bytes.len() + SPARE_BYTES);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Returns the number of bytes that [`write()`] appends for `fields`.
#[must_use]
pub fn size<T: Serialize + ?Sized>(fields: &T) -> usize {
    let size = postcard::serialize_with_flavor(fields, postcard::ser_flavors::Size::default());
    size.expect("counting bytes cannot fail")
}

/// Decodes the fields of a struct. Trailing fields from a newer version are skipped, and missing
/// fields marked `#[serde(default)]` take their default.
///
/// # Errors
/// Fails if a required field is missing or any field is malformed.
pub fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    T::deserialize(Fields { rest: bytes }).map_err(|error| malformed(&error))
}

/// A struct that is stored or sent on its own or nested in another value. Implement it with
/// [`record!`](crate::record).
pub trait Record: Sized {
    /// Appends the fields to `out`, without a length prefix.
    fn write_fields(&self, out: &mut Vec<u8>);

    /// Decodes the output of `write_fields`.
    ///
    /// # Errors
    /// See [`read`].
    fn read_fields(bytes: &[u8]) -> Result<Self, CodecError>;
}

/// The trailing fields of a record that this version does not recognize. To preserve them when the
/// record is re-encoded, make this its last field and mark it `#[serde(default)]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownFields(Bytes);

impl UnknownFields {
    /// Returns the original bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for UnknownFields {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut bytes = to.serialize_tuple(self.0.len())?;
        self.0.iter().try_for_each(|byte| bytes.serialize_element(byte))?;
        bytes.end()
    }
}

impl<'de> Deserialize<'de> for UnknownFields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Rest;
        impl<'de> Visitor<'de> for Rest {
            type Value = UnknownFields;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("the trailing fields of a record")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<UnknownFields, A::Error> {
                let mut rest = Vec::new();
                // Reading a `u8` fails only at the end of the input.
                while let Ok(Some(byte)) = bytes.next_element::<u8>() {
                    rest.push(byte);
                }
                Ok(UnknownFields(rest.into()))
            }
        }
        from.deserialize_tuple(usize::MAX, Rest)
    }
}

/// Implements [`Record`] for structs that derive serde's traits with `#[serde(remote = "Self")]`.
/// See [`codec`](crate::codec).
#[macro_export]
macro_rules! record {
    ($($type:ident),+ $(,)?) => {$(
        const _: () = {
            struct Written<'a>(&'a $type);
            impl serde::Serialize for Written<'_> {
                fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    // Calls the inherent function generated by `remote`, not the trait method.
                    $type::serialize(self.0, to)
                }
            }
            struct Read($type);
            impl<'de> serde::Deserialize<'de> for Read {
                fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    $type::deserialize(from).map(Self)
                }
            }
            impl $crate::codec::Record for $type {
                fn write_fields(&self, out: &mut Vec<u8>) {
                    $crate::codec::write(&Written(self), out);
                }
                fn read_fields(bytes: &[u8]) -> Result<Self, $crate::codec::CodecError> {
                    $crate::codec::read::<Read>(bytes).map(|read| read.0)
                }
            }
            impl serde::Serialize for $type {
                fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    let mut fields = Vec::with_capacity($crate::codec::SCRATCH_BYTES);
                    $crate::codec::Record::write_fields(self, &mut fields);
                    to.serialize_bytes(&fields)
                }
            }
            impl<'de> serde::Deserialize<'de> for $type {
                fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    let fields = <&'de [u8] as serde::Deserialize>::deserialize(from)?;
                    $crate::codec::Record::read_fields(fields).map_err(serde::de::Error::custom)
                }
            }
        };
    )+};
}

/// Implements serde's traits for numbered values, encoded as kind, flags, length and fields.
macro_rules! numbered {
    ($($type:ident),+ $(,)?) => {$(
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                $crate::codec::serialize_numbered(self, to)
            }
        }
        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::codec::deserialize_numbered(from)
            }
        }
    )+};
}
pub(crate) use numbered;

/// Implements [`Numbered`] for an enum with an `Unknown` variant, from a table of its kinds.
///
/// Each row is `kind => Variant`, `kind => Variant(value)` or `kind => Variant { a, b; c }`. Fields
/// are encoded in the order listed, so a row's order must never change. Fields after the semicolon
/// were added in a later version and are read with [`Reader::optional`].
macro_rules! kinds {
    ($type:ident: $(
        $kind:tt => $variant:ident
            $(($value:ident))?
            $({ $($field:ident),* $(; $($added:ident),+)? })?,
    )+) => {
        impl $crate::codec::Numbered for $type {
            fn pack(&self, out: &mut Vec<u8>) -> $crate::codec::Head {
                match self {
                    $(Self::$variant $(($value))? $({ $($field,)* $($($added,)+)? })? => {
                        let fields = &($($value,)? $($($field,)* $($($added,)+)?)?);
                        $crate::codec::pack($kind, fields, out)
                    })+
                    Self::Unknown(unknown) => unknown.pack(out),
                }
            }

            fn unpack(
                kind: u16,
                fields: &mut $crate::codec::Reader<'_>,
            ) -> Result<Option<Self>, $crate::codec::CodecError> {
                Ok(Some(match kind {
                    $($kind => {
                        $(let $value = fields.fields()?;)?
                        $(
                            $(let $field = fields.fields()?;)*
                            $($(let $added = fields.optional()?;)+)?
                        )?
                        Self::$variant $(($value))? $({ $($field,)* $($($added,)+)? })?
                    })+
                    _ => return Ok(None),
                }))
            }

            fn unknown(unknown: $crate::codec::Unknown) -> Self {
                Self::Unknown(unknown)
            }
        }
    };
}
pub(crate) use kinds;

pub(crate) fn serialize_numbered<T: Numbered, S: Serializer>(
    value: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    let mut fields = Vec::with_capacity(SCRATCH_BYTES);
    let Head { kind, flags } = value.pack(&mut fields);
    (kind, flags, AsBytes(&fields)).serialize(to)
}

pub(crate) fn deserialize_numbered<'de, T: Numbered, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    let (kind, flags, fields) = <(u16, u8, &'de [u8])>::deserialize(from)?;
    T::read(Head { kind, flags }, fields).map_err(de::Error::custom)
}

/// Encodes like a slice of `u8`, but with one copy instead of a call for each byte.
pub(crate) struct AsBytes<'a>(pub(crate) &'a [u8]);

impl Serialize for AsBytes<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.0)
    }
}

/// Encodes a top-level frame as its header followed by its fields.
pub(crate) fn to_frame<T: Numbered>(value: &T) -> Bytes {
    let mut frame = Vec::with_capacity(128);
    frame.extend_from_slice(&[0; 3]);
    let Head { kind, flags } = value.pack(&mut frame);
    frame[..2].copy_from_slice(&kind.to_be_bytes());
    frame[2] = flags;
    frame.into()
}

/// Decodes the output of [`to_frame`].
pub(crate) fn from_frame<T: Numbered>(frame: &[u8]) -> Result<T, CodecError> {
    let ([high, low, flags], fields) = frame.split_first_chunk().ok_or(CodecError::Short)?;
    T::read(Head { kind: u16::from_be_bytes([*high, *low]), flags: *flags }, fields)
}

/// Deserializes a struct field by field, so that serde applies defaults when the input ends early.
struct Fields<'de> {
    rest: &'de [u8],
}

impl<'de> Deserializer<'de> for Fields<'de> {
    type Error = postcard::Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, postcard::Error> {
        visitor.visit_seq(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier
        ignored_any
    }
}

impl<'de> SeqAccess<'de> for Fields<'de> {
    type Error = postcard::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, postcard::Error> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let mut field = postcard::Deserializer::from_bytes(self.rest);
        let value = seed.deserialize(&mut field)?;
        self.rest = field.finalize()?;
        Ok(Some(value))
    }
}
