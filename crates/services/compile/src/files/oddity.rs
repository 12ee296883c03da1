//! Recognises the beginnings of files that may be a mistake, so that objections need not read copied files again.

use serde::{Deserialize, Serialize};

const ANSIBLE_VAULT: &[u8] = b"$ANSIBLE_VAULT;";
const GIT_LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/";
const SHELLS: [&str; 5] = ["sh", "bash", "dash", "ksh", "zsh"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Oddity {
    AnsibleVault,
    GitLfsPointer,
    /// A byte order mark precedes `#!`.
    MarkedScript,
    /// The first line ends with CRLF, and names a shell.
    CrlfShellScript,
    /// The same with another interpreter.
    CrlfScript,
    /// The same without an interpreter.
    CrlfText,
}

impl Oddity {
    pub const ALL: [Self; 6] = [
        Self::AnsibleVault,
        Self::GitLfsPointer,
        Self::MarkedScript,
        Self::CrlfShellScript,
        Self::CrlfScript,
        Self::CrlfText,
    ];

    pub fn of(start: &[u8]) -> Option<Self> {
        if start.starts_with(ANSIBLE_VAULT) {
            return Some(Self::AnsibleVault);
        }
        if start.starts_with(GIT_LFS_POINTER) {
            return Some(Self::GitLfsPointer);
        }
        if !start.starts_with(b"#!") && muster_types::text::without_mark(start).starts_with(b"#!") {
            return Some(Self::MarkedScript);
        }

        let first_line = start.split(|byte| *byte == b'\n').next().filter(|line| line.ends_with(b"\r"))?;
        let Some(interpreter) = first_line.strip_prefix(b"#!") else { return Some(Self::CrlfText) };
        let is_shell = String::from_utf8_lossy(interpreter).split(['/', ' ', '\r']).any(|word| SHELLS.contains(&word));
        Some(if is_shell { Self::CrlfShellScript } else { Self::CrlfScript })
    }
}
