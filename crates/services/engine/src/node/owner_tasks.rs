//! Runs what follows the health checks of a node: `once`, `publish` and the hook `join`. Their results are stored in the node's
//! record, and so are lost with its machine.

use futures_util::StreamExt as _;
use muster_api::LogStream;
use muster_types::{Phase, Redacted};

use crate::agents::link::{AgentLink, LinkError, RunEvent};
use crate::compile::{Hook, HookKind, NodeValues, OwnerTask};
use crate::node::drain::Reason;
use crate::node::{NodeRun, new_token};
use crate::run::fault::{Fault, Stop};

/// Enough for keys and chains of certificates.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The result of a command.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) code: i32,
    /// Cut off soon after it is longer than a published value may be.
    pub(crate) stdout: String,
    /// The last line that is not empty, of either stream.
    pub(crate) last_line: String,
    last_error: String,
}

/// Runs a command without logging its output.
pub(crate) async fn output(link: &dyn AgentLink, command: &str) -> Result<Output, LinkError> {
    let mut events = link.run(command).await?;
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

impl NodeRun<'_> {
    /// Gives a new machine its id, before other nodes are rendered with it.
    pub(crate) fn name_machine(&mut self) {
        if self.record.document.is_none() && !self.record.values.contains_key(NodeValues::MACHINE) {
            self.set_value(NodeValues::MACHINE, new_token().to_string());
        }
    }

    pub(crate) async fn run_owner_tasks(&mut self) -> Result<(), Stop> {
        let (run, Some(desired)) = (self.run, self.desired) else { return Ok(()) };
        for task in &desired.recipes.tasks {
            if !task.once {
                let value = self.published(task).await?;
                run.emitter.redactor.add(vec![Redacted::new(value.clone())]);
                self.set_value(&task.key, value);
                continue;
            }
            let _only_one = run.once.lock().await;
            // Every node keeps the record, so that the command runs again only if all their machines are lost.
            if !run.state.any_has(&task.key) {
                let hook = Hook { on: vec![self.name().clone()], command: task.path.clone(), timeout: task.timeout };
                self.run_hook(&task.key, &hook, task.timeout).await?;
            }
            self.set_value(&task.key, String::new());
            self.save().await?;
        }
        if desired.recipes.has_join_hook && !self.record.values.contains_key(NodeValues::JOINED) {
            self.run_hooks(HookKind::Join, Reason::Join).await?;
            self.set_value(NodeValues::JOINED, String::new());
        }
        Ok(())
    }

    fn set_value(&mut self, key: &str, value: String) {
        self.record.values.insert(key.to_owned(), Redacted::new(value));
        self.run.state.set_values(self.name(), NodeValues::of(self.record.values.clone()));
    }

    async fn published(&mut self, task: &OwnerTask) -> Result<String, Stop> {
        self.enter(Phase::Checking, &format!("the value {}", task.key)).await;
        let link = self.link()?;
        let reason = match tokio::time::timeout(task.timeout, output(&*link, &task.path)).await {
            Ok(Ok(Output { code: 0, stdout, .. })) if stdout.len() > VALUE_BYTES_MAX => {
                format!("it has printed more than {} KiB", VALUE_BYTES_MAX >> 10)
            }
            Ok(Ok(Output { code: 0, stdout, .. })) if stdout.trim().is_empty() => "it has printed nothing".to_owned(),
            Ok(Ok(Output { code: 0, stdout, .. })) => return Ok(stdout.trim_end().to_owned()),
            Ok(Ok(Output { code, last_error, .. })) => format!("exit code {code}: {last_error}"),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it did not end within {} s", task.timeout.as_secs()),
        };
        let hint = format!("try it with `muster exec {} -- {}`, then run `muster up` again", self.name(), task.path);
        Err(Fault { step: Some(task.key.clone()), ..Fault::new(format!("{} failed: {reason}", task.key), hint) }.into())
    }
}
