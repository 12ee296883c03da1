//! Describes a pinned file or commit on a server. A node fetches it with the same script as the owner does in its place.

use muster_types::Redacted;
use sha2::{Digest as _, Sha256};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub url: Redacted<String>,
    pub pin: Pin,
}

/// In lower-case hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pin {
    /// Empty if the file gives none; the step then fails, and names the checksum.
    Sha256(String),
    Commit(String),
}

impl Source {
    pub const SCRIPT: &str = include_str!("source.sh");
    /// The file that the script writes into its folder.
    pub const FILE: &str = "file";
    /// The script's exit code if the file is larger than its limit.
    pub const NO_ROOM: i32 = 73;
    /// The script's exit code if the repository lacks the commit.
    pub const NO_COMMIT: i32 = 65;
    /// The exit code of a step whose node could not fetch its source, so that the owner tries.
    pub const UNREACHABLE: i32 = 69;

    pub fn digits(&self) -> &str {
        let (Pin::Sha256(digits) | Pin::Commit(digits)) = &self.pin;
        digits
    }

    /// Says that the download has another checksum.
    pub fn mismatch(&self, found: &str) -> String {
        let name = Self::short_name(self.url.expose());
        match self.digits() {
            "" => format!("{name} is not pinned; if you trust its server, add `sha256: {found}`"),
            wanted => format!("{name} has the SHA-256 {found}, not {wanted}"),
        }
    }

    /// The name of its file in a node's folder of downloads.
    pub fn file_name(&self) -> String {
        hex::encode(Sha256::digest(self.digits()))
    }

    /// For the script.
    pub fn variables(&self) -> [(&'static str, &str); 2] {
        let commit = if let Pin::Commit(commit) = &self.pin { commit } else { "" };
        [("MUSTER_URL", self.url.expose().trim()), ("MUSTER_COMMIT", commit)]
    }

    /// The last part of the URL's path, which has no secrets.
    pub fn short_name(url: &str) -> &str {
        url.trim()
            .split(['?', '#'])
            .next()
            .and_then(|path| path.trim_end_matches('/').rsplit(['/', '@']).next())
            .unwrap_or_default()
    }
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pin = if matches!(self.pin, Pin::Commit(_)) { "commit" } else { "SHA-256" };
        write!(f, "{}, {pin} {:.12}", Self::short_name(self.url.expose()), self.digits())
    }
}
