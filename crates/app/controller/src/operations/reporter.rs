//! Turns what a command reports into the events and questions of its operation.

use std::sync::Arc;

use async_trait::async_trait;
use muster_api::{Event, EventBody, StepOutcome};
use muster_app::error::Failure;
use muster_app::interrupt::Interrupt;
use muster_app::paths::Paths;
use muster_app::question::Question;
use muster_app::report::{Report, Reporter};
use muster_client::operation::{EventKind, OperationEvent};
use muster_stdx::Supervisor;
use muster_types::Redacted;
use tokio::sync::mpsc;

use super::runner::Runner;

#[derive(Debug)]
struct EventReporter {
    runner: Runner,
    wants_details: bool,
}

impl Runner {
    pub fn reporter(&self) -> Arc<dyn Reporter> {
        Arc::new(EventReporter { runner: self.clone(), wants_details: true })
    }
}

#[async_trait]
impl Reporter for EventReporter {
    fn report(&self, report: Report<'_>) {
        if report.is_detail() && !self.wants_details {
            return;
        }
        let add = |kind, text: &str| {
            if !text.is_empty() {
                self.runner.add(OperationEvent::new(kind, text));
            }
        };
        match report {
            Report::Notice(text) | Report::Detail(text) => add(EventKind::Notice, text),
            Report::Warning(text) | Report::Advice(text) => add(EventKind::Warning, text),
            Report::Problem { message, hint } => {
                add(EventKind::Warning, message);
                add(EventKind::Hint, hint);
            }
            Report::Hint(text) => add(EventKind::Hint, text),
            Report::Failed(failure) => add(EventKind::Warning, &failure.message()),
            Report::Progress { state, .. } => add(EventKind::Progress, state),
            Report::Diagnostics { diagnostics, sources } => {
                for diagnostic in diagnostics {
                    add(EventKind::Warning, &diagnostic.explained(sources));
                }
            }
            Report::Planned { plan, .. } => {
                self.runner.set_cluster(plan.cluster());
                let document = self.runner.for_client(&serde_json::json!(plan).to_string());
                let mut new = OperationEvent::new(EventKind::Plan, plan.to_string().trim_end());
                new.plan = serde_json::from_str(&document).ok();
                self.runner.add(new);
            }
            // The command returns the outcome as its result, and clients get the phases themselves.
            Report::RunEnded { .. } | Report::OnHosts(_) => {}
        }
    }

    fn wants_details(&self) -> bool {
        self.wants_details
    }

    async fn follow(&self, mut events: mpsc::Receiver<Event>, _paths: &Paths) -> Result<(), Failure> {
        self.runner.note_beginning();
        while let Some(run) = events.recv().await {
            let mut new = OperationEvent::new(EventKind::Run, sentence(&run.body));
            new.run = Some(run);
            self.runner.add(new);
        }
        Ok(())
    }

    fn is_interactive(&self) -> bool {
        false
    }

    fn confirm(&self, question: &Question) -> Result<bool, Failure> {
        self.runner.ask(question)
    }

    fn password(&self, prompt: &str) -> Result<Redacted<String>, Failure> {
        Err(Failure::usage(
            format!("an operation cannot ask for a password: {prompt}"),
            "give it as a secret of the cluster file",
        ))
    }

    fn interrupt(&self, _reaction: String) -> Result<Interrupt, Failure> {
        Ok(Interrupt::new(self.runner.cancellation(), Supervisor::new()))
    }

    fn quiet(&self) -> Arc<dyn Reporter> {
        Arc::new(Self { runner: self.runner.clone(), wants_details: false })
    }
}

/// Empty for events that only programs need.
fn sentence(body: &EventBody) -> String {
    let joined = |parts: &[&str]| parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ");
    match body {
        EventBody::Phase { node, phase, waiting_for, reason } => {
            joined(&[node.as_str(), phase.as_str(), reason, waiting_for])
        }
        EventBody::Step { node, step, outcome: StepOutcome::Running, index, total, .. } => {
            format!("{node}: step {} of {total}: {step}", index + 1)
        }
        EventBody::Checked { provider, topic, found } => joined(&[provider, topic, found]),
        EventBody::Image { image, step, detail } if !step.is_empty() => joined(&[image, step, detail]),
        EventBody::Warning { node, message } => {
            joined(&["warning", node.as_ref().map_or("", |node| node.as_str()), message])
        }
        EventBody::Failed { node, step, message, log, .. } => {
            let node = node.as_ref().map_or("", |node| node.as_str());
            let lines = log.iter().map(|line| format!("    {line}"));
            let first = joined(&["failed", node, step.as_deref().unwrap_or_default(), message]);
            std::iter::once(first).chain(lines).collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}
