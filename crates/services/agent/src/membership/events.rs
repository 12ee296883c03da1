//! Handles gossip events and starts the programs that are registered for them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{Answer, ConfigPhase, ConfigState, StepOutcome};
use muster_gossip::{Event, EventFilter, EventScript, MemberEvent, QueryId, member_event_name};
use muster_gossip_net::{Handlers, LocalMember, Notice, RunLimits};
use muster_pki::SignedCommand;
use muster_stdx::chain;
use muster_types::Timestamp;
use tokio::sync::mpsc;

use super::answers::Reporter;
use super::{Member, Membership};
use crate::membership::signed_commands::{CommandRecipient, Ledger, Refused};

/// Files below this folder are event handlers, such as `/etc/muster/on/group/user:deploy`. Only files of the last applied
/// configuration count.
const FOLDER: &str = "/etc/muster/on/";
/// Time limit for a handler; after that it is killed.
const TIME_MAX: Duration = Duration::from_hours(1);

/// Limit for the output of a handler in the log.
const OUTPUT_BYTES_MAX: usize = 8 * 1024;
/// Limit for the output of a handler in an answer. JSON makes it slightly longer, and a gossip message holds 1 MiB.
const ANSWER_BYTES_MAX: usize = 900 * 1024;

pub(super) struct Watch {
    membership: Membership,
    member: Member,
    reporter: Reporter,
    handlers: Handlers<Reporter>,
    ledger: Ledger,
}

impl Watch {
    pub(super) fn new(membership: Membership, member: Member) -> Self {
        let inner = &membership.0;
        let reporter = Reporter { handle: member.handle.clone(), monitor: inner.monitor.clone() };
        let limits = RunLimits { time: TIME_MAX, output_bytes: OUTPUT_BYTES_MAX, answer_bytes: ANSWER_BYTES_MAX };
        let handlers = Handlers::new(reporter.clone(), limits, inner.node.supervisor.clone());
        let ledger = Ledger::open(inner.node.state_dir.join("orders.json"));
        Self { membership, member, reporter, handlers, ledger }
    }

    pub(super) async fn run(mut self, mut notices: mpsc::Receiver<Notice>) -> Result<(), Infallible> {
        while let Some(notice) = notices.recv().await {
            let monitor = &self.reporter.monitor;
            match notice {
                Notice::Changed { kind, member } => {
                    if kind == MemberEvent::Join && *member.name != *self.membership.0.node.name.as_str() {
                        self.member.company.notify_waiters();
                    }
                    monitor.publish(member_event_name(kind), || format!("{} {}", member.name, member.address.ip()));
                }
                Notice::Warning(warning) => monitor.publish("warning", || chain(&warning)),
                Notice::Snapshot(error) => tracing::warn!(%error, "cannot store the list of known members"),
                Notice::Event(event) => self.handle_event(event).await,
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Event) {
        match event {
            Event::Members { .. } => {
                self.start(event);
            }
            Event::User { time, name, payload, coalesce } => {
                let order = self.take(&payload, "event", &name);
                self.report("user", &name, &order);
                if let Ok(order) = order {
                    self.start(Event::User { time, name, payload: order.payload, coalesce });
                }
            }
            Event::Query { query, name, payload, from, deadline } => {
                let order = self.take(&payload, "query", &name);
                self.report("query", &name, &order);
                let answer = match order {
                    Ok(SignedCommand { payload, .. }) => {
                        let taken = self.start(Event::Query { query, name, payload, from, deadline });
                        (taken == 0).then_some(Answer::Nobody)
                    }
                    Err(Refused::Target) => Some(Answer::Other),
                    Err(error) => Some(Answer::Refused { reason: chain(&error) }),
                };
                self.answer(query, answer).await;
            }
            Event::KeysChanged => self.membership.remember(),
            Event::NameTaken { .. } => {
                tracing::error!("most members know another machine by this node's name: leaving the gossip");
                self.member.stop.cancel();
            }
            _ => {}
        }
    }

    async fn answer(&self, query: QueryId, answer: Option<Answer>) {
        if let Some(answer) = answer {
            self.reporter.answer(query, answer).await;
        }
    }

    fn take(&mut self, signed: &[u8], kind: &'static str, name: &str) -> Result<SignedCommand, Refused> {
        let inner = &self.membership.0;
        let now = Timestamp::now();
        let (order, operator) = SignedCommand::open(signed, &inner.node.identity.trusted(), &inner.node.cluster, now)?;
        let taker = CommandRecipient { node: inner.node.name.as_str(), newest: inner.applier.generation(), now };
        self.ledger.take(&order, kind, name, &taker)?;
        tracing::info!(operator, kind, name, "order");
        Ok(order)
    }

    fn report(&self, kind: &str, name: &str, order: &Result<SignedCommand, Refused>) {
        let text = || match order {
            Ok(order) => format!("for {}", order.targets),
            Err(error) => format!("rejected: {}", chain(error)),
        };
        self.reporter.monitor.publish(&format!("{kind}:{name}"), text);
    }

    /// Returns the number of programs that were started or queued.
    fn start(&self, event: Event) -> usize {
        let inner = &self.membership.0;
        // While a configuration is being applied, the previous handlers stay in effect.
        if let Some(config) = inner.applier.state().filter(|config| config.phase != ConfigPhase::Applying) {
            let entries = entries(&config, &inner.node.root);
            if entries != self.handlers.entries() {
                self.handlers.replace(entries);
            }
        }
        let own = LocalMember { name: inner.node.name.to_string(), tags: Arc::new(self.membership.tags()) };
        let dispatched = self.handlers.dispatch(&Arc::new(event), &own);
        for script in dispatched.lost {
            tracing::warn!(script, "an event was dropped because its handler is too slow");
        }
        dispatched.taken
    }
}

/// The handlers installed by a configuration.
pub(super) fn entries(config: &ConfigState, root: &std::path::Path) -> Vec<EventScript> {
    let done = config.steps.iter().filter(|step| matches!(step.outcome, StepOutcome::Done | StepOutcome::Unchanged));
    let paths = done.filter_map(|step| step.id.strip_prefix("write_files[")?.strip_suffix(']'));
    let handlers = paths.filter_map(|path| {
        let (_, events) = path.strip_prefix(FOLDER)?.split_once('/')?;
        let filters = EventFilter::parse_list(events).ok()?;
        // Run by the shell, so that files without an interpreter line work, too.
        let file = root.join(path.trim_start_matches('/'));
        let script = muster_types::shell::quote(&file.to_string_lossy());
        Some(filters.into_iter().map(move |filter| EventScript { filter, script: script.clone() }))
    });
    handlers.flatten().collect()
}
