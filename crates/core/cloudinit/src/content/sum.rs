//! Sums up a set of files, so that the result does not depend on how steps divide them among each other.

use std::fmt;
use std::iter::Sum;
use std::ops::Add;

use super::ContentHash;
use crate::Owner;
use crate::fingerprint::Fingerprint;

/// The sum of the hashes of files, each with its path, content, mode and owner. It is no defence against forgery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileSum(u128);

impl FileSum {
    /// `path` is absolute. `mode` and `owner` are those that a step names; a program in a tree has the mode 0755 unless
    /// the tree names another.
    pub fn of_file(path: &[u8], content: ContentHash, mode: Option<u32>, owner: Option<&Owner>) -> Self {
        let print = Fingerprint::new("summed file")
            .bytes("path", path)
            .bytes("content", &content.0)
            .number("mode", mode.map_or(-1, i64::from))
            .optional("owner", owner.map(Owner::to_string).as_deref());
        Self::of_print(print)
    }

    pub fn of_link(path: &[u8], target: &[u8]) -> Self {
        Self::of_print(Fingerprint::new("summed link").bytes("path", path).bytes("target", target))
    }

    pub fn parse(text: &str) -> Option<Self> {
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    fn of_print(print: Fingerprint) -> Self {
        Self::parse(&print.finish().as_str()[..32]).expect("a hash is in hex")
    }
}

impl Add for FileSum {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }
}

impl Sum for FileSum {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}

impl fmt::Display for FileSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
