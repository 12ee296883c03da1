//! The output and exit code of a command on a host.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{Problem, SshError};

/// The maximum size kept of each stream; the rest is read and dropped, so that the command does not block.
pub(crate) const KEPT_MAX: u64 = 8 << 20;

/// The result of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    pub host: String,
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Output {
    /// Returns its standard output if it succeeded.
    pub fn text(self) -> Result<String, SshError> {
        if self.code == 0 {
            return Ok(String::from_utf8_lossy(&self.stdout).into_owned());
        }
        let (problem, line) = Problem::of_command(&self.stderr);
        let detail = if line.is_empty() { format!("exit code {}", self.code) } else { line };
        Err(SshError::new(self.host, problem, detail))
    }
}

pub(crate) async fn read_bounded(stream: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let Some(mut stream) = stream else { return Ok(Vec::new()) };
    let mut kept = Vec::new();
    (&mut stream).take(KEPT_MAX).read_to_end(&mut kept).await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    Ok(kept)
}
