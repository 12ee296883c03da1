//! A shell on a host that runs one script after the other. A new one costs several processes and two round trips.

use std::io;

use muster_types::shell::quote;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;

use crate::output::KEPT_MAX;
use crate::script::framed;
use crate::session::Raw;

/// Ends when it is dropped, after the script that it is running.
pub(crate) struct Shell {
    pub(crate) process: Child,
    pub(crate) has_sudo: bool,
}

impl Shell {
    /// Also returns the shell, unless it has ended.
    pub(crate) async fn run(mut self, script: &str) -> io::Result<(Raw, Option<Self>)> {
        let mut random = [0; 16];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| io::Error::other("there are no random numbers"))?;
        let mark = hex::encode(random);
        // In quotes, a script with a syntax error cannot make the shell wait for more.
        let line = format!("(eval {}); printf {mark}; printf {mark} >&2\n", quote(&framed(script)));
        let Child { stdin: Some(stdin), stdout: Some(stdout), stderr: Some(stderr), .. } = &mut self.process else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        // A shell that stops reading says why.
        let (_, stdout, stderr) =
            tokio::join!(stdin.write_all(line.as_bytes()), read_to(stdout, &mark), read_to(stderr, &mark));
        let ((stdout, has_output), (stderr, has_errors)) = (stdout?, stderr?);
        let is_open = has_output && has_errors;
        let code = if is_open { None } else { self.process.wait().await?.code() };
        Ok((Raw { code, stdout, stderr: String::from_utf8_lossy(&stderr).into_owned() }, is_open.then_some(self)))
    }

    /// Returns when sshd no longer counts it.
    pub(crate) async fn close(mut self) {
        self.process.wait().await.ok();
    }
}

/// Returns what precedes the mark, and whether that has come.
async fn read_to(stream: &mut (impl AsyncRead + Unpin), mark: &str) -> io::Result<(Vec<u8>, bool)> {
    let (mut kept, mut recent) = (Vec::new(), Vec::with_capacity(16 << 10));
    loop {
        let has_ended = stream.read_buf(&mut recent).await? == 0;
        let found = recent.windows(mark.len()).position(|window| window == mark.as_bytes());
        let undecided = if has_ended { 0 } else { mark.len() };
        let before = recent.drain(..found.unwrap_or(recent.len().saturating_sub(undecided)));
        if (kept.len() as u64) < KEPT_MAX {
            kept.extend(before);
        }
        if has_ended || found.is_some() {
            return Ok((kept, found.is_some()));
        }
    }
}
