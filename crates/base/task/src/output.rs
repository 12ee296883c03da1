//! Output of a program as bytes; in JSON, a string if it is text.

use std::fmt;

use base64::Engine as _;
use schemars::JsonSchema;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Bytes that are usually text. In JSON: `"text"`, or `{"base64": "…"}` if they are not UTF-8.
#[derive(Clone, Default, PartialEq, Eq, JsonSchema)]
#[schemars(from = "Written<'static>", into = "Written<'static>")]
pub struct Output(pub Vec<u8>);

#[derive(JsonSchema, Serialize)]
#[serde(untagged)]
enum Written<'a> {
    Text(&'a str),
    Bytes { base64: String },
}

impl Output {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The last line with any text, shortened for a table. A progress bar ends its lines with carriage returns.
    pub fn last_line(bytes: &[u8]) -> Option<String> {
        const CHARS_MAX: usize = 300;
        let line =
            bytes.trim_ascii_end().rsplit(|byte| b"\n\r".contains(byte)).next().filter(|line| !line.is_empty())?;
        Some(String::from_utf8_lossy(line).trim().chars().take(CHARS_MAX).collect())
    }

    /// The number of bytes at the end that begin an incomplete UTF-8 character. 0 if the output is not text.
    pub fn bytes_of_cut_letter(&self) -> usize {
        match std::str::from_utf8(&self.0) {
            Err(error) if error.error_len().is_none() => self.0.len() - error.valid_up_to(),
            _ => 0,
        }
    }

    /// For network messages, which only programs read: uses base64 also for text that is mostly control characters, such as
    /// zeros, which take six bytes each in JSON.
    pub fn serialize_short<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let controls = self.0.iter().filter(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()).count();
        if controls * 4 > self.0.len() {
            return self.as_base64().serialize(serializer);
        }
        self.serialize(serializer)
    }

    fn as_base64(&self) -> Written<'static> {
        Written::Bytes { base64: base64::prelude::BASE64_STANDARD.encode(&self.0) }
    }
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Output({:?})", String::from_utf8_lossy(&self.0))
    }
}

impl Serialize for Output {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = match std::str::from_utf8(&self.0) {
            Ok(text) => Written::Text(text),
            Err(_) => self.as_base64(),
        };
        written.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Output {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl<'de> Visitor<'de> for Bytes {
            type Value = Output;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or {\"base64\": …}")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Output, E> {
                Ok(Output(text.as_bytes().to_owned()))
            }

            fn visit_string<E: de::Error>(self, text: String) -> Result<Output, E> {
                Ok(Output(text.into_bytes()))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Output, A::Error> {
                let Some((key, text)) = map.next_entry::<String, String>()? else {
                    return Err(de::Error::missing_field("base64"));
                };
                if key != "base64" {
                    return Err(de::Error::unknown_field(&key, &["base64"]));
                }
                base64::prelude::BASE64_STANDARD.decode(text).map(Output).map_err(de::Error::custom)
            }
        }

        deserializer.deserialize_any(Bytes)
    }
}
