//! The values of parameters and of columns.

use std::sync::Arc;

use crate::Error;

/// The parameters of a statement, which may have different types.
#[macro_export]
macro_rules! params {
    ($($value:expr),* $(,)?) => {
        &[$(&$value as &dyn $crate::ToParameter),*]
    };
}

#[derive(Clone, Copy)]
pub enum Parameter<'a> {
    Null,
    Integer(i64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

#[derive(Clone, PartialEq, Eq)]
pub enum Value {
    Null,
    Integer(i64),
    Text(String),
    Bytes(Vec<u8>),
}

pub struct Row(pub(crate) Vec<Value>);

pub trait ToParameter {
    fn to_parameter(&self) -> Parameter<'_>;
}

pub trait FromValue: Sized {
    /// `None` if the value has another type.
    fn from_value(value: &Value) -> Option<Self>;
}

impl Row {
    pub fn get<T: FromValue>(&self, column: usize) -> Result<T, Error> {
        self.0.get(column).and_then(T::from_value).ok_or(Error::Column(column))
    }

    pub fn text(&self, column: usize) -> Result<&str, Error> {
        match self.0.get(column) {
            Some(Value::Text(text)) => Ok(text),
            _ => Err(Error::Column(column)),
        }
    }
}

impl ToParameter for Value {
    fn to_parameter(&self) -> Parameter<'_> {
        match self {
            Self::Null => Parameter::Null,
            Self::Integer(number) => Parameter::Integer(*number),
            Self::Text(text) => Parameter::Text(text),
            Self::Bytes(bytes) => Parameter::Bytes(bytes),
        }
    }
}

impl ToParameter for i64 {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Integer(*self)
    }
}

impl ToParameter for u32 {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Integer(i64::from(*self))
    }
}

/// Both systems have only signed integers, so larger numbers become the largest of those.
impl ToParameter for u64 {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Integer(i64::try_from(*self).unwrap_or(i64::MAX))
    }
}

impl ToParameter for str {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Text(self)
    }
}

impl ToParameter for String {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Text(self)
    }
}

impl ToParameter for Arc<str> {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Text(self)
    }
}

impl ToParameter for [u8] {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Bytes(self)
    }
}

impl ToParameter for Vec<u8> {
    fn to_parameter(&self) -> Parameter<'_> {
        Parameter::Bytes(self)
    }
}

impl<T: ToParameter> ToParameter for Option<T> {
    fn to_parameter(&self) -> Parameter<'_> {
        self.as_ref().map_or(Parameter::Null, T::to_parameter)
    }
}

impl<T: ToParameter + ?Sized> ToParameter for &T {
    fn to_parameter(&self) -> Parameter<'_> {
        T::to_parameter(self)
    }
}

impl FromValue for i64 {
    fn from_value(value: &Value) -> Option<Self> {
        if let Value::Integer(number) = value { Some(*number) } else { None }
    }
}

impl FromValue for u32 {
    fn from_value(value: &Value) -> Option<Self> {
        Self::try_from(i64::from_value(value)?).ok()
    }
}

impl FromValue for bool {
    fn from_value(value: &Value) -> Option<Self> {
        i64::from_value(value).map(|number| number != 0)
    }
}

impl FromValue for String {
    fn from_value(value: &Value) -> Option<Self> {
        if let Value::Text(text) = value { Some(text.clone()) } else { None }
    }
}

impl FromValue for Vec<u8> {
    fn from_value(value: &Value) -> Option<Self> {
        if let Value::Bytes(bytes) = value { Some(bytes.clone()) } else { None }
    }
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: &Value) -> Option<Self> {
        if matches!(value, Value::Null) { Some(None) } else { T::from_value(value).map(Some) }
    }
}
