//! Replaces what names one machine in a text, so that the files of several machines can be compared.

use std::borrow::Cow;

const PLACEHOLDER: u8 = 0;
/// `x` stands for a hexadecimal digit.
const SHAPES: [&[u8]; 2] = [b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx", b"xx:xx:xx:xx:xx:xx"];

/// The names, addresses and ids of a machine. All UUIDs and MAC addresses count as its own.
#[derive(Debug, Clone)]
pub struct OwnNames(Vec<String>);

impl OwnNames {
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let mut names: Vec<String> = names.into_iter().filter(|name| !name.is_empty()).collect();
        names.sort_by_key(|name| std::cmp::Reverse(name.len()));
        Self(names)
    }

    /// Only whole words are replaced.
    pub(crate) fn masked<'a>(&self, text: &'a [u8]) -> Cow<'a, [u8]> {
        let mut masked = Vec::new();
        let mut copied = 0;
        for start in 0..text.len() {
            if start < copied || start > 0 && text[start - 1].is_ascii_alphanumeric() {
                continue;
            }
            if let Some(length) = self.length_of_name(&text[start..]) {
                masked.extend(&text[copied..start]);
                masked.push(PLACEHOLDER);
                copied = start + length;
            }
        }
        if copied == 0 {
            return Cow::Borrowed(text);
        }
        masked.extend(&text[copied..]);
        Cow::Owned(masked)
    }

    /// `None` if the text has none of the names.
    pub(crate) fn masked_text(&self, text: &str) -> Option<String> {
        match self.masked(text.as_bytes()) {
            Cow::Borrowed(_) => None,
            Cow::Owned(masked) => Some(String::from_utf8_lossy(&masked).into_owned()),
        }
    }

    fn length_of_name(&self, text: &[u8]) -> Option<usize> {
        let fits =
            |(wanted, found): (&u8, &u8)| if *wanted == b'x' { found.is_ascii_hexdigit() } else { wanted == found };
        let has_shape = |shape: &&[u8]| text.len() >= shape.len() && shape.iter().zip(text).all(fits);
        let names = self.0.iter().map(String::as_bytes).filter(|name| text.starts_with(name));
        let mut lengths = names.chain(SHAPES.into_iter().filter(has_shape)).map(<[u8]>::len);
        lengths.find(|length| !text.get(*length).is_some_and(u8::is_ascii_alphanumeric))
    }
}
