//! Converts values to and from the binary format of the protocol, and encrypts those of the type `bytea`.

use bytes::BytesMut;
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, to_sql_checked};

use crate::{Error, Key, Parameter, Row, Value};

const PURPOSE: &[u8] = b"muster column 1";
/// The last byte of what is encrypted, so that a value returns with the type that it had.
const BYTES: u8 = 0;
const TEXT: u8 = 1;
const INTEGER: u8 = 2;

type BoxError = Box<dyn std::error::Error + Sync + Send>;

/// A value in the binary format; `None` is NULL.
pub(super) struct Encoded(Option<Vec<u8>>);

struct Raw<'a>(&'a [u8]);

impl Encoded {
    pub(super) fn new(parameter: Parameter<'_>, kind: &Type, key: &Key) -> Option<Self> {
        let encrypt = |content: &[u8], tag: u8| key.encrypt(PURPOSE, [content, &[tag]].concat());
        Some(Self(Some(match parameter {
            Parameter::Null => return Some(Self(None)),
            Parameter::Bytes(bytes) if *kind == Type::BYTEA => encrypt(bytes, BYTES),
            Parameter::Text(text) if *kind == Type::BYTEA => encrypt(text.as_bytes(), TEXT),
            Parameter::Integer(number) if *kind == Type::BYTEA => encrypt(&number.to_be_bytes(), INTEGER),
            // The type `text` cannot hold the character 0. The replacements keep prefixes and the order.
            Parameter::Text(text) if *kind == Type::TEXT => {
                text.replace('\u{1}', "\u{1}\u{3}").replace('\0', "\u{1}\u{2}").into_bytes()
            }
            Parameter::Integer(number) if *kind == Type::INT8 => number.to_be_bytes().to_vec(),
            _ => return None,
        })))
    }

    pub(super) fn array<'a>(kind: &Type, items: impl ExactSizeIterator<Item = &'a Self>) -> Self {
        let length = |length: usize| i32::try_from(length).expect("batches are smaller than 2 GiB");
        // One dimension, perhaps with NULL, and counted from 1.
        let mut bytes = [1, 1, kind.oid().cast_signed(), length(items.len()), 1].map(i32::to_be_bytes).concat();
        for Self(item) in items {
            bytes.extend(item.as_ref().map_or(-1, |item| length(item.len())).to_be_bytes());
            bytes.extend_from_slice(item.as_deref().unwrap_or_default());
        }
        Self(Some(bytes))
    }

    pub(super) fn size(&self) -> usize {
        self.0.as_ref().map_or(0, Vec::len)
    }
}

pub(super) fn decode(row: &tokio_postgres::Row, key: &Key) -> Result<Row, Error> {
    let mut values = Vec::with_capacity(row.len());
    for (index, column) in row.columns().iter().enumerate() {
        let raw: Option<Raw<'_>> = row.try_get(index).map_err(|_| Error::Column(index))?;
        values.push(match raw {
            None => Value::Null,
            Some(Raw(bytes)) if *column.type_() == Type::BYTEA => decrypt(bytes, key).ok_or(Error::Undecryptable)?,
            Some(Raw(bytes)) => plain(bytes, column.type_()).ok_or(Error::Column(index))?,
        });
    }
    Ok(Row(values))
}

fn decrypt(encrypted: &[u8], key: &Key) -> Option<Value> {
    let mut content = key.decrypt(PURPOSE, encrypted)?;
    match content.pop()? {
        BYTES => Some(Value::Bytes(content)),
        TEXT => String::from_utf8(content).ok().map(Value::Text),
        INTEGER => plain(&content, &Type::INT8),
        _ => None,
    }
}

fn plain(bytes: &[u8], kind: &Type) -> Option<Value> {
    Some(if *kind == Type::TEXT {
        Value::Text(std::str::from_utf8(bytes).ok()?.replace("\u{1}\u{2}", "\0").replace("\u{1}\u{3}", "\u{1}"))
    } else if *kind == Type::INT8 {
        Value::Integer(i64::from_be_bytes(bytes.try_into().ok()?))
    } else if *kind == Type::INT4 {
        Value::Integer(i32::from_be_bytes(bytes.try_into().ok()?).into())
    } else if *kind == Type::BOOL {
        Value::Integer((*bytes.first()?).into())
    } else if *kind == Type::VOID {
        Value::Null
    } else {
        return None;
    })
}

impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.size())
    }
}

impl ToSql for Encoded {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, BoxError> {
        let Some(bytes) = &self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl<'a> FromSql<'a> for Raw<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, BoxError> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ToParameter as _;

    #[test]
    fn values_return_unchanged() {
        let key = Key::new(b"key");
        let encode = |value: &Value, kind: &Type| Encoded::new(value.to_parameter(), kind, &key).unwrap().0.unwrap();
        let text = Value::Text("a\0\u{1}\u{2}\u{1}\u{3}\u{1}\0ü".to_owned());
        assert!(!encode(&text, &Type::TEXT).contains(&0));
        assert!(plain(&encode(&text, &Type::TEXT), &Type::TEXT) == Some(text.clone()));
        for value in [text, Value::Integer(-7), Value::Bytes(Vec::new()), Value::Bytes(vec![0, 255])] {
            assert!(decrypt(&encode(&value, &Type::BYTEA), &key) == Some(value));
        }
    }
}
