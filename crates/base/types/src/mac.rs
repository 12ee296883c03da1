//! Parses and prints the addresses of network cards.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::OneLine;

/// The address of one card: neither zero nor multicast. Printed in lower case with colons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mac([u8; 6]);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MacError {
    #[error("`{}` is not a MAC address", OneLine(text))]
    Spelling { text: String },
    #[error("a MAC address of zeros belongs to no network card")]
    Zero,
    #[error("{text} is a multicast address, which belongs to no network card: its first byte is odd")]
    Multicast { text: String },
}

impl Mac {
    pub const HINT: &str = "write six pairs of hexadecimal digits, as in \"52:54:00:12:34:56\"";

    pub fn new(bytes: [u8; 6]) -> Result<Self, MacError> {
        if bytes == [0; 6] {
            Err(MacError::Zero)
        } else if bytes[0] & 1 == 1 {
            Err(MacError::Multicast { text: Self(bytes).to_string() })
        } else {
            Ok(Self(bytes))
        }
    }

    pub fn bytes(self) -> [u8; 6] {
        self.0
    }
}

impl FromStr for Mac {
    type Err = MacError;

    /// Takes six, three, two or one group of digits. Groups of two and of four may lack their leading zeros.
    fn from_str(text: &str) -> Result<Self, MacError> {
        let wrong = || MacError::Spelling { text: text.chars().take(60).collect() };
        // Word processors turn hyphens into dashes.
        let is_separator =
            |letter: char| letter.is_whitespace() || matches!(letter, ':' | '-' | '.' | '\u{2010}'..='\u{2015}');
        let bare = text.trim();
        let bare = bare.strip_prefix("0x").or(bare.strip_prefix("0X")).unwrap_or(bare);
        let groups: Vec<&str> = bare.split(is_separator).filter(|group| !group.is_empty()).collect();
        let widths = match groups.len() {
            6 => 1..=2,
            3 => 1..=4,
            2 => 6..=6,
            1 => 12..=12,
            _ => return Err(wrong()),
        };
        // Three short groups are more likely half an address, or a date.
        let is_short = groups.len() == 3 && groups.iter().all(|group| group.len() < 3);
        if is_short || !groups.iter().all(|group| widths.contains(&group.len())) {
            return Err(wrong());
        }
        let digits: Vec<String> =
            groups.iter().map(|group| format!("{group:0>width$}", width = widths.end())).collect();
        let mut bytes = [0; 6];
        hex::decode_to_slice(digits.concat(), &mut bytes).map_err(|_| wrong())?;
        Self::new(bytes)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TryFrom<String> for Mac {
    type Error = MacError;

    fn try_from(text: String) -> Result<Self, MacError> {
        text.parse()
    }
}

impl From<Mac> for String {
    fn from(mac: Mac) -> Self {
        mac.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spellings_are_read() {
        for text in [
            "00:1b:0c:0a:bc:de",
            "00-1B-0C-0A-BC-DE",
            "001b.0c0a.bcde",
            "1b.c0a.bcde",
            "001b-0c0a-bcde",
            "001b0c-0abcde",
            "001B0C0ABCDE",
            "0x001b0c0abcde",
            "00 1b 0c 0a bc de",
            "0:1b:c:a:bc:de",
            "00\u{2013}1b\u{2013}0c\u{2013}0a\u{2013}bc\u{2013}de",
            " 00:1b:0c:0a:bc:de\u{a0}\r\n",
        ] {
            assert_eq!(text.parse::<Mac>().unwrap().to_string(), "00:1b:0c:0a:bc:de", "{text}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "52:54:00",
            "52:54:00:00:01",
            "52540000001",
            "5.254E+11",
            "10.0.0.1",
            "52:54:00:00:00:0g",
            "é:1:2:3:4:5",
        ] {
            assert!(matches!(text.parse::<Mac>(), Err(MacError::Spelling { .. })), "{text}");
        }
        assert_eq!("0:0:0:0:0:0".parse::<Mac>(), Err(MacError::Zero));
        assert!(matches!("ff:ff:ff:ff:ff:ff".parse::<Mac>(), Err(MacError::Multicast { .. })));
    }
}
