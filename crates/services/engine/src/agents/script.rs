//! Runs a shell script as root on a node, through its agent or a log-in, within a time limit.
//!
//! Agents of all releases accept scripts, because their route belongs to the bootstrap of upgrades.

use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_api::LogStream;
use muster_doc::Tree;
use muster_provider::ExistingHosts;
use muster_types::Redacted;
use tokio::time::{Instant, timeout};

use crate::agents::link::{AgentLink, LinkError, LinkStream, RunEvent, RunInput};

/// Enough for keys and chains of certificates.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;
/// Larger than dpkg's list of packages on any node.
const STDOUT_BYTES_MAX: usize = 64 << 20;

/// How scripts reach a machine.
#[derive(Clone, Copy)]
pub enum Access<'a> {
    Agent(&'a dyn AgentLink),
    /// With the settings of the host.
    Login(&'a dyn ExistingHosts, &'a Tree),
}

/// A script with its time limit, which includes the time to connect. When the limit passes, or the caller stops waiting, an
/// agent kills the script with its child processes.
#[derive(Clone, Copy)]
pub struct NodeScript<'a> {
    text: Text<'a>,
    limit: Duration,
}

#[derive(Clone, Copy)]
enum Text<'a> {
    Public(&'a str),
    Secret(&'a Redacted<String>),
}

/// A script that an agent has started.
pub struct RunningScript {
    events: LinkStream<RunEvent>,
    begun: Instant,
    limit: Duration,
}

/// The result of a script that has ended, with any exit code.
#[derive(Default)]
pub struct Output {
    pub code: i32,
    /// Cut off soon after it is longer than a published value may be.
    pub stdout: String,
    /// The last line that is not empty, of either stream.
    pub last_line: String,
    pub(crate) last_error: String,
}

/// Why a script has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScriptError {
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The log-in has failed, or the script that it ran.
    #[error("{message}")]
    Login { message: String },
    #[error("no answer in time")]
    TimedOut,
    /// Only `NodeScript::stdout` returns this error and the next one.
    #[error("{reason}")]
    Failed { reason: String },
    #[error("it has printed more than {} MiB", STDOUT_BYTES_MAX >> 20)]
    TooMuchOutput,
}

impl<'a> NodeScript<'a> {
    /// Other users of the node can see the text among the arguments of processes.
    pub fn new(text: &'a str, limit: Duration) -> Self {
        Self { text: Text::Public(text), limit }
    }

    /// For a script that may be long or contain secrets. The shell gets it as its input.
    pub fn secret(text: &'a Redacted<String>, limit: Duration) -> Self {
        Self { text: Text::Secret(text), limit }
    }

    /// Fails unless the script exits with 0, and returns its whole standard output.
    pub async fn stdout(self, access: Access<'_>) -> Result<String, ScriptError> {
        match access {
            Access::Agent(link) => self.start(link).await?.stdout().await,
            Access::Login(hosts, host) => self.run_by_login(hosts, host).await,
        }
    }

    /// For a caller that tells exit codes apart, or needs only the end of the output.
    pub async fn output(self, link: &dyn AgentLink) -> Result<Output, ScriptError> {
        self.start(link).await?.output().await
    }

    /// For a caller that passes the output on as it arrives.
    pub async fn start(self, link: &dyn AgentLink) -> Result<RunningScript, ScriptError> {
        match self.text {
            Text::Public(text) => RunningScript::start(link, text, RunInput::Nothing, self.limit).await,
            Text::Secret(text) => {
                RunningScript::start(link, "exec /bin/sh -s", RunInput::Secret(text), self.limit).await
            }
        }
    }

    /// Runs a script without secrets that has a file of this machine as its input.
    pub async fn feed(link: &dyn AgentLink, text: &str, input: &Path, limit: Duration) -> Result<Output, ScriptError> {
        RunningScript::start(link, text, RunInput::File(input), limit).await?.output().await
    }

    #[expect(clippy::disallowed_methods, reason = "this is the one caller")]
    async fn run_by_login(self, hosts: &dyn ExistingHosts, host: &Tree) -> Result<String, ScriptError> {
        let text = match self.text {
            Text::Public(text) => text,
            Text::Secret(text) => text.expose(),
        };
        let result = timeout(self.limit, hosts.run(host, text)).await.map_err(|_| ScriptError::TimedOut)?;
        result.map_err(|error| ScriptError::Login { message: error.message })
    }
}

impl RunningScript {
    #[expect(clippy::disallowed_methods, reason = "this is the one caller")]
    async fn start(
        link: &dyn AgentLink,
        text: &str,
        input: RunInput<'_>,
        limit: Duration,
    ) -> Result<Self, ScriptError> {
        let begun = Instant::now();
        let events = timeout(limit, link.run(text, input)).await.map_err(|_| ScriptError::TimedOut)??;
        Ok(Self { events, begun, limit })
    }

    /// The last result is `Ended` or an error.
    pub async fn next(&mut self) -> Result<RunEvent, ScriptError> {
        // A script that prints without pause never lets the timer below expire.
        let left = self.limit.checked_sub(self.begun.elapsed()).ok_or(ScriptError::TimedOut)?;
        let event = timeout(left, self.events.next()).await.map_err(|_| ScriptError::TimedOut)?;
        let closed =
            || LinkError::Unreachable { reason: "the connection was closed before the command finished".to_owned() };
        Ok(event.ok_or_else(closed)??)
    }

    pub async fn output(self) -> Result<Output, ScriptError> {
        self.collect(VALUE_BYTES_MAX).await
    }

    async fn stdout(self) -> Result<String, ScriptError> {
        let Output { code, stdout, last_error, .. } = self.collect(STDOUT_BYTES_MAX).await?;
        match code {
            0 if stdout.len() > STDOUT_BYTES_MAX => Err(ScriptError::TooMuchOutput),
            0 => Ok(stdout),
            _ if last_error.is_empty() => Err(ScriptError::Failed { reason: format!("exit code {code}") }),
            _ => Err(ScriptError::Failed { reason: last_error }),
        }
    }

    async fn collect(mut self, stdout_bytes_max: usize) -> Result<Output, ScriptError> {
        let mut output = Output::default();
        loop {
            let (stream, text) = match self.next().await? {
                RunEvent::Ended { code } => return Ok(Output { code, ..output }),
                RunEvent::Output { stream, text } => (stream, text),
            };
            if stream != LogStream::Stdout {
                output.last_error.clone_from(&text);
            } else if output.stdout.len() <= stdout_bytes_max {
                output.stdout.extend([text.as_str(), "\n"]);
            }
            if !text.trim().is_empty() {
                output.last_line = text;
            }
        }
    }
}

impl From<ScriptError> for LinkError {
    /// For callers that treat a script like other requests to an agent.
    fn from(error: ScriptError) -> Self {
        match error {
            ScriptError::Link(error) => error,
            ScriptError::TimedOut | ScriptError::Login { .. } => Self::Unreachable { reason: error.to_string() },
            ScriptError::Failed { .. } | ScriptError::TooMuchOutput => Self::Untrusted { reason: error.to_string() },
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn line(stream: LogStream, text: &str) -> RunEvent {
        RunEvent::Output { stream, text: text.to_owned() }
    }

    fn running(events: impl futures_util::Stream<Item = RunEvent> + Send + 'static, limit: Duration) -> RunningScript {
        RunningScript { events: Box::pin(events.map(Ok)), begun: Instant::now(), limit }
    }

    async fn stdout_of(events: Vec<RunEvent>) -> Result<String, ScriptError> {
        running(stream::iter(events), Duration::from_mins(1)).stdout().await
    }

    #[tokio::test]
    async fn only_a_script_that_has_succeeded_has_an_answer() {
        let answer = || line(LogStream::Stdout, "yes");
        assert_eq!(stdout_of(vec![answer(), RunEvent::Ended { code: 0 }]).await, Ok("yes\n".to_owned()));

        let failed = stdout_of(vec![line(LogStream::Stderr, "no disk"), answer(), RunEvent::Ended { code: 1 }]).await;
        assert_eq!(failed, Err(ScriptError::Failed { reason: "no disk".to_owned() }));

        let interrupted = stdout_of(vec![answer()]).await;
        assert!(matches!(interrupted, Err(ScriptError::Link(LinkError::Unreachable { .. }))));
    }

    #[tokio::test]
    async fn the_limit_holds_for_silence_and_for_endless_output() {
        let limit = Duration::from_millis(20);
        assert_eq!(running(stream::pending(), limit).output().await.err(), Some(ScriptError::TimedOut));
        let endless = stream::repeat(line(LogStream::Stdout, "y"));
        assert_eq!(running(endless, limit).output().await.err(), Some(ScriptError::TimedOut));
    }
}
