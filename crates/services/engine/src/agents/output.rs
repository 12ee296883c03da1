//! Runs a command on a node and collects what it prints.

use futures_util::StreamExt as _;
use muster_api::LogStream;

use crate::agents::link::{AgentLink, LinkError, LinkStream, RunEvent};

/// Enough for keys and chains of certificates.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;

/// The result of a command.
#[derive(Default)]
pub struct Output {
    pub code: i32,
    /// Cut off soon after it is longer than a published value may be.
    pub stdout: String,
    /// The last line that is not empty, of either stream.
    pub last_line: String,
    pub(crate) last_error: String,
}

/// Runs a command without logging its output.
pub async fn output(link: &dyn AgentLink, command: &str) -> Result<Output, LinkError> {
    collect(link.run(command).await?).await
}

pub(crate) async fn collect(mut events: LinkStream<RunEvent>) -> Result<Output, LinkError> {
    let mut output = Output::default();
    while let Some(event) = events.next().await {
        let (stream, text) = match event? {
            RunEvent::Ended { code } => return Ok(Output { code, ..output }),
            RunEvent::Output { stream, text } => (stream, text),
        };
        if stream != LogStream::Stdout {
            output.last_error.clone_from(&text);
        } else if output.stdout.len() <= VALUE_BYTES_MAX {
            output.stdout.extend([text.as_str(), "\n"]);
        }
        if !text.trim().is_empty() {
            output.last_line = text;
        }
    }
    Err(LinkError::Unreachable { reason: "the connection was closed before the command finished".to_owned() })
}
