//! Exit codes, as `docs/reference/commands.md` lists them.

use std::process::ExitCode;

/// 128 + SIGPIPE: the exit code of a program whose output is closed by the reader.
pub const CODE_BROKEN_PIPE: i32 = 141;

/// The exit code of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExitStatus(pub u8);

impl ExitStatus {
    pub const DONE: Self = Self(0);
    pub const FAILED: Self = Self(1);
    /// Changes are pending; only with `--detailed-exitcode`.
    pub const PENDING: Self = Self(2);
    pub const PARTLY: Self = Self(3);
    pub const TIMED_OUT: Self = Self(4);
    pub const LOCKED: Self = Self(5);
    pub const USAGE: Self = Self(64);
    pub const BAD_FILE: Self = Self(65);
    pub const UNREACHABLE: Self = Self(69);
    pub const NO_PERMISSION: Self = Self(77);
    pub const INTERRUPTED: Self = Self(130);
}

/// A result that decides the exit code of its command.
pub trait HasStatus {
    fn status(&self) -> ExitStatus;
}

impl HasStatus for ExitStatus {
    fn status(&self) -> ExitStatus {
        *self
    }
}

impl From<ExitStatus> for ExitCode {
    fn from(status: ExitStatus) -> Self {
        Self::from(status.0)
    }
}
