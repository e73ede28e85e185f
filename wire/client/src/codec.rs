//! Conversions between a program's values and stored bytes.
//!
//! | handle | type | a put accepts | a get returns |
//! |---|---|---|---|
//! | `db.keyspace(name)` | `KeyspaceHandle` | any [`IntoBytes`] | [`Bytes`] |
//! | [`.text()`](crate::KeyspaceHandle::text) | `KeyspaceHandle<Text>` | `&str` or `String` | `String` |
//! | [`.json::<T>()`](crate::KeyspaceHandle::json) | `KeyspaceHandle<Json<T>>` | `&T` or `T` | `T` |
//!
//! The cluster stores only the encoded bytes, so any handle and the command line can read any value. For
//! another format, implement [`Codec`].

use anser_model::Key;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::{Borrow, Cow};
use std::marker::PhantomData;

/// The reason why a value cannot be encoded or decoded.
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// A value type and its stored format.
///
/// ```no_run
/// use anser_client::Bytes;
/// use anser_client::codec::{Codec, CodecError, Encode};
///
/// struct BigEndian;
///
/// impl Codec for BigEndian {
///     type Value = u64;
///
///     fn describe() -> String {
///         "an 8-byte integer".to_owned()
///     }
///     fn encode(value: &u64) -> Result<Bytes, CodecError> {
///         Ok(Bytes::copy_from_slice(&value.to_be_bytes()))
///     }
///     fn decode(bytes: Bytes) -> Result<u64, CodecError> {
///         Ok(u64::from_be_bytes(bytes.as_ref().try_into()?))
///     }
/// }
///
/// impl Encode<BigEndian> for u64 {
///     fn encode(self) -> Result<Bytes, CodecError> {
///         BigEndian::encode(&self)
///     }
/// }
///
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// db.keyspace("scores").codec::<BigEndian>().put("ada", 7).await?;
/// # Ok(()) }
/// ```
pub trait Codec: 'static {
    /// The type that reads return.
    type Value: Send + 'static;

    /// The name of the format in error messages, which completes "the value is not …".
    fn describe() -> String;

    /// Converts a value to its stored form.
    fn encode(value: &Self::Value) -> Result<Bytes, CodecError>;

    /// Converts stored bytes to a value.
    fn decode(bytes: Bytes) -> Result<Self::Value, CodecError>;
}

/// A type that a put accepts as its value, in a handle with the codec `C`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a value of a `KeyspaceHandle<{C}>`",
    note = "to store a serde type, use a handle from `.json::<T>()`"
)]
pub trait Encode<C> {
    /// Converts the value to its stored form.
    fn encode(self) -> Result<Bytes, CodecError>;
}

/// Values as they are stored: arbitrary bytes.
#[derive(Debug)]
pub enum Raw {}

impl Codec for Raw {
    type Value = Bytes;

    fn describe() -> String {
        "bytes".to_owned()
    }

    fn encode(value: &Bytes) -> Result<Bytes, CodecError> {
        Ok(value.clone())
    }

    fn decode(bytes: Bytes) -> Result<Bytes, CodecError> {
        Ok(bytes)
    }
}

impl<B: IntoBytes> Encode<Raw> for B {
    fn encode(self) -> Result<Bytes, CodecError> {
        Ok(self.into_bytes())
    }
}

/// Values as UTF-8 text.
#[derive(Debug)]
pub enum Text {}

impl Codec for Text {
    type Value = String;

    fn describe() -> String {
        "UTF-8 text".to_owned()
    }

    fn encode(value: &String) -> Result<Bytes, CodecError> {
        Ok(Bytes::copy_from_slice(value.as_bytes()))
    }

    fn decode(bytes: Bytes) -> Result<String, CodecError> {
        Ok(String::from_utf8(bytes.into())?)
    }
}

impl<S: AsRef<str> + IntoBytes> Encode<Text> for S {
    fn encode(self) -> Result<Bytes, CodecError> {
        Ok(self.into_bytes())
    }
}

/// Values of the serde type `T`, stored as JSON.
#[derive(Debug)]
pub struct Json<T>(PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned + Send + 'static> Codec for Json<T> {
    type Value = T;

    fn describe() -> String {
        format!("JSON of the type `{}`", std::any::type_name::<T>())
    }

    fn encode(value: &T) -> Result<Bytes, CodecError> {
        Ok(serde_json::to_vec(value)?.into())
    }

    fn decode(bytes: Bytes) -> Result<T, CodecError> {
        Ok(serde_json::from_slice(&bytes)?)
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static, B: Borrow<T>> Encode<Json<T>> for B {
    fn encode(self) -> Result<Bytes, CodecError> {
        <Json<T> as Codec>::encode(self.borrow())
    }
}

/// A key or a raw value: text or bytes. Owned ones are moved without a copy.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither text nor bytes",
    note = "convert a key with `.to_string()`; to store a serde value, use a handle from `.json::<T>()`"
)]
pub trait IntoBytes {
    /// Returns the bytes.
    fn into_bytes(self) -> Bytes;
}

macro_rules! into_bytes {
    (|$from:ident| $convert:expr, for $($type:ty),+) => {$(
        impl IntoBytes for $type {
            fn into_bytes(self) -> Bytes {
                let $from = self;
                $convert
            }
        }
    )+};
}

into_bytes!(|owned| Bytes::from(owned), for String, Vec<u8>, Key);
into_bytes!(|bytes| bytes, for Bytes);
into_bytes!(|shared| Bytes::from(shared.clone()), for &Key);
into_bytes!(|shared| shared.clone(), for &Bytes);
into_bytes!(|text| Bytes::copy_from_slice(text.as_bytes()), for &str, &&str, &String, &&String);
into_bytes!(|text| Bytes::from(text.into_owned()), for Cow<'_, str>);
into_bytes!(|slice| Bytes::copy_from_slice(slice), for &[u8], &&[u8], &Vec<u8>);

impl<const N: usize> IntoBytes for [u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl<const N: usize> IntoBytes for &[u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_floats_are_read_back_exactly() {
        for value in (1..1000).map(|n| f64::from(n).sqrt() / 7.0) {
            let bytes = <Json<f64> as Codec>::encode(&value).unwrap();
            assert_eq!(Json::<f64>::decode(bytes).unwrap().to_bits(), value.to_bits(), "{value}");
        }
    }
}
