//! Runs a plug-in for one call, so that none of its processes outlives the call or this program.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

const OUTPUT_BYTES_MAX: u64 = 32 << 20;
/// How much of the end of standard error is kept.
const MESSAGES_BYTES_MAX: usize = 4 << 10;
/// Passes the first line on, and kills its process group when its standard input is closed, as the kernel does if this program dies.
/// Otherwise a plug-in could create a machine after the next command has concluded that there is none.
const WATCHDOG: &str = r#"IFS= read -r request || exit 1
exec 3<&0
{ read -r _ <&3; kill -s KILL 0; } >/dev/null 2>&1 &
printf '%s\n' "$request" | "$@" 3<&-"#;

/// The result of a plug-in's process.
#[derive(Debug, Default)]
pub struct Ended {
    /// 128 and its number for a signal.
    pub code: i32,
    pub output: Vec<u8>,
    /// The end of standard error.
    pub messages: Vec<u8>,
}

/// Carries a request to a plug-in; tests have one without processes. Dropping the call ends the plug-in.
#[async_trait]
pub trait Transport: Send + Sync {
    /// `request` is one line of JSON.
    async fn run(&self, operation: &str, request: &str) -> io::Result<Ended>;
}

pub(crate) struct Process {
    pub(crate) program: PathBuf,
    /// The beginnings of the variables that it does not get.
    pub(crate) withheld: Vec<String>,
}

#[async_trait]
impl Transport for Process {
    async fn run(&self, operation: &str, request: &str) -> io::Result<Ended> {
        let mut command = tokio::process::Command::new("/bin/sh");
        command.args(["-c", WATCHDOG, "sh"]).arg(&self.program).arg(operation).process_group(0);
        for (name, _) in std::env::vars_os() {
            if self.withheld.iter().any(|start| name.to_string_lossy().to_uppercase().starts_with(start)) {
                command.env_remove(name);
            }
        }
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are pipes");
        };
        let ended = async move {
            stdin.write_all(format!("{request}\n").as_bytes()).await?;
            let status = child.wait().await;
            // Processes that it has left behind may hold its output open.
            drop(stdin);
            status
        };
        let (status, output, messages) = tokio::try_join!(ended, read_output(stdout), read_end(stderr))?;
        Ok(Ended { code: status.code().unwrap_or(128 + 9), output, messages })
    }
}

async fn read_output(stream: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let (mut stream, mut bytes) = (stream.take(OUTPUT_BYTES_MAX), Vec::new());
    stream.read_to_end(&mut bytes).await?;
    if stream.limit() == 0 {
        return Err(io::Error::other(format!("it prints more than {} MiB", OUTPUT_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

async fn read_end(mut stream: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(2 * MESSAGES_BYTES_MAX);
    while stream.read_buf(&mut bytes).await? > 0 {
        bytes.drain(..bytes.len().saturating_sub(MESSAGES_BYTES_MAX));
    }
    Ok(bytes)
}
