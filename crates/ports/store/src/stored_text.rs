//! Holds the stored text of a node's document, and the result of parsing it.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// It may contain secrets, so `Debug` does not show it. Clones share the text and its parsed form.
#[derive(Clone)]
pub struct StoredText(Arc<Forms>);

struct Forms {
    text: String,
    /// Stores do not know the format, so the type is that of the one reader.
    parsed: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl StoredText {
    pub fn new(text: String) -> Self {
        Self(Arc::new(Forms { text, parsed: OnceLock::new() }))
    }

    pub fn expose(&self) -> &String {
        &self.0.text
    }

    /// Calls `parse` the first time, and returns the same result afterwards. Panics if an earlier call had another type.
    pub fn parsed<T: Any + Send + Sync>(&self, parse: impl FnOnce(&str) -> T) -> &T {
        let parsed = self.0.parsed.get_or_init(|| Box::new(parse(&self.0.text)));
        parsed.downcast_ref().expect("stored documents have one reader")
    }
}

impl PartialEq for StoredText {
    fn eq(&self, other: &Self) -> bool {
        self.expose() == other.expose()
    }
}

impl fmt::Debug for StoredText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[redacted]")
    }
}

impl Serialize for StoredText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.expose())
    }
}

impl<'de> Deserialize<'de> for StoredText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_stored_as_a_string_and_parsed_once_for_all_clones() {
        let text: StoredText = serde_json::from_str(r#""hunter2""#).unwrap();
        let clone = text.clone();
        assert_eq!(*text.parsed(str::len), 7);
        assert_eq!(*clone.parsed(|_| 0_usize), 7);
        assert_eq!(serde_json::to_string(&clone).unwrap(), r#""hunter2""#);
        assert_eq!(format!("{clone:?}"), "[redacted]");
    }
}
