//! Prints what operations report, and passes their questions to the terminal.

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::Event;
use muster_api::sentences::Prompt;
use muster_app::error::Failure;
use muster_app::interrupt::Interrupt;
use muster_app::paths::Paths;
use muster_app::question::Question;
use muster_app::report::{Report, Reporter};
use muster_app::units::duration;
use muster_plan::{Action, Plan};
use muster_types::Redacted;
use tokio::sync::mpsc;

use crate::confirm::{ask_unseen, confirm};
use crate::interrupt;
use crate::output::outcome::{operation_summary, summary};
use crate::output::printer::Tone;
use crate::output::{Format, Printer, events};

#[async_trait]
impl Reporter for Printer {
    fn report(&self, report: Report<'_>) {
        if report.is_detail() && !self.is_text() {
            return;
        }
        match report {
            Report::Notice(text) | Report::Detail(text) => self.note(text),
            Report::Warning(text) => self.note(&format!("warning: {text}")),
            Report::Advice(message) => self.report(Report::Problem { message, hint: "" }),
            Report::Problem { message, hint } => {
                self.note(&format!("{} {message}", self.tone("warning:", Tone::Busy)));
                self.hint(hint);
            }
            Report::Hint(text) => self.hint(text),
            Report::Failed(failure) => self.failure(failure),
            Report::Progress { elapsed, state } => self.note(&format!("{:>7}  {state}", duration(elapsed.as_millis()))),
            Report::Diagnostics { diagnostics, sources } => self.diagnostics(diagnostics, sources),
            Report::Planned { plan, has_question, usually } => {
                self.plan(plan, has_question);
                self.usual_duration(usually);
            }
            Report::OnHosts(hosts) => self.set_on_hosts(hosts),
            Report::RunEnded { end, operation } => {
                let printed = match operation {
                    Some(operation) => operation_summary(end, operation, self),
                    None => summary(end, self),
                };
                printed.unwrap_or_else(|failure| self.failure(&failure));
            }
        }
    }

    fn wants_details(&self) -> bool {
        self.is_text()
    }

    async fn follow(&self, events: mpsc::Receiver<Event>, paths: &Paths) -> Result<(), Failure> {
        events::show(events, self, paths).await
    }

    fn is_interactive(&self) -> bool {
        std::io::stdin().is_terminal()
    }

    fn confirm(&self, question: &Question) -> Result<bool, Failure> {
        confirm(&question.text)
    }

    fn password(&self, prompt: &str) -> Result<Redacted<String>, Failure> {
        let mut line = String::new();
        ask_unseen(&format!("{prompt}{}", Prompt::Hidden.mark()), &mut line)?;
        Ok(Redacted::new(line.trim_end_matches(['\r', '\n']).to_owned()))
    }

    fn interrupt(&self, reaction: String) -> Result<Interrupt, Failure> {
        interrupt::listen(self, reaction)
    }

    fn quiet(&self) -> Arc<dyn Reporter> {
        Arc::new(Self::new(Format::Json))
    }
}

impl Printer {
    /// Prints a plan completely if it needs confirmation, if nothing is to be done or if there are problems, else with one
    /// line for all nodes.
    fn plan(&self, plan: &Plan, has_question: bool) {
        let is_notable = |action: &Action| action.protected || !action.failing.is_empty();
        if has_question || plan.is_empty() || plan.actions().iter().any(is_notable) {
            return self.note(plan.to_string().trim_end());
        }
        self.note(&format!("{}: {}", plan.cluster(), plan.counts()));
        for cloud in plan.clouds() {
            self.note(&cloud.to_string());
        }
        for image in plan.images() {
            self.note(&format!("image {image} will be built first"));
        }
        for (_, change) in plan.folded_changes() {
            self.note(&change);
        }
        for port in plan.new_ports() {
            self.note(&format!("without a login: {port}"));
        }
        if let Some(kept) = plan.newly_kept() {
            self.note(&kept);
        }
    }

    fn usual_duration(&self, usually: Option<Duration>) {
        if let Some(time) = usually {
            self.note(&format!("This usually takes {}.", duration(time.as_millis())));
        }
    }
}
