//! Sends an order to a node's program for backups, and reads its messages.

use std::time::Duration;

use muster_api::StatusReply;
use muster_backup::{Fault, Message, Order, PROGRAM, STATUS_PART, Status};
use muster_types::Redacted;
use serde::Deserialize as _;

use crate::agents::link::{AgentLink, RunEvent};
use crate::agents::script::{NodeScript, RunningScript, ScriptError};

/// A first backup over a slow link takes days.
const ORDER_LIMIT: Duration = Duration::from_hours(30 * 24);

/// An order in progress. Dropping it kills the program, and the same order continues later.
pub struct Call {
    /// `None` after the last message.
    events: Option<Result<RunningScript, ScriptError>>,
    has_failed: bool,
    last_line: String,
}

/// `None` if the node has nothing to do with backups.
pub fn status_of(reply: &StatusReply) -> Option<Status> {
    Status::deserialize(reply.parts.get(STATUS_PART)?).ok()
}

impl Call {
    pub async fn start(link: &dyn AgentLink, order: &Order) -> Self {
        // JSON has no line breaks, and no process gets the passwords as arguments.
        let script = format!("exec {PROGRAM} order <<'END'\n{}\nEND\n", serde_json::json!(order));
        Self {
            events: Some(NodeScript::secret(&Redacted::new(script), ORDER_LIMIT).start(link).await),
            has_failed: false,
            last_line: String::new(),
        }
    }

    /// Each kind of failure gives a `Message::Failed`.
    pub async fn next(&mut self) -> Option<Message> {
        let cause = loop {
            let event = match self.events.as_mut()? {
                Ok(events) => events.next().await,
                Err(error) => Err(error.clone()),
            };
            match event {
                Ok(RunEvent::Output { text, .. }) => match serde_json::from_str(&text) {
                    Ok(message) => {
                        self.has_failed |= matches!(message, Message::Failed { .. });
                        return Some(message);
                    }
                    Err(_) if self.last_line.is_empty() => self.last_line = text,
                    Err(_) => {}
                },
                Ok(RunEvent::Ended { code }) if code == 0 || code == 1 && self.has_failed => break None,
                Ok(RunEvent::Ended { code }) => {
                    break Some(format!("{PROGRAM} has the exit code {code}: {}", self.last_line));
                }
                Err(error) => break Some(error.to_string()),
            }
        };
        self.events = None;
        let remedy = "run the command again after `muster up`";
        cause.map(|cause| Message::Failed { key: None, fault: Fault::new(cause.trim_end_matches([':', ' ']), remedy) })
    }
}
