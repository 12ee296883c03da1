//! Plans, stores and observes the section `notify` of a cluster file. The controller sends to the stored targets.

pub mod stored;

use async_trait::async_trait;
use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::notify::Notify;
use muster_engine::{Extent, Resource};
use muster_plan::{ResourceChange, ResourceVerb};
use muster_store::Documents;
use muster_types::ResourceKind;

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use super::schedules::has_controller;
use crate::context::Context;
use stored::{Setting, Settings};

const START_CONTROLLER: &str = "put one on a host with `muster state move ssh://HOST`, or run `muster serve`";

pub(super) struct Notifications;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Notifications {
    type Seen = Notify;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        Ok(stored::section(&inputs.context.documents_of(&inputs.cluster.opened.name))?)
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, former: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        if !inputs.applies_edits() {
            return Ok(ResourcePlan::default());
        }
        let new = inputs.cluster.compiled.spec.section::<Notify>();
        if inputs.extent == Extent::Everything && new != Notify::default() {
            warn_without_controller(inputs.context);
            warn_without_heartbeat(&new, inputs.context);
        }
        let changes = changes(&stored::by_name(&former), &stored::by_name(&new));
        let documents = inputs.context.documents_of(&inputs.cluster.opened.name);
        Ok(ResourcePlan::of(changes).with_orders(Storing { documents, former, new }))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        // The entry for the saved file covers settings that cannot be read.
        let applied = stored::settings(&inputs.context.documents_of(&inputs.opened.name)).unwrap_or_default();
        ResourcePlan::of(changes(&applied, &Settings::new()))
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let documents = inputs.context.documents_of(&inputs.opened.name);
        let settings = stored::settings(&documents)?;
        if settings.is_empty() {
            return Ok(());
        }
        let failures = stored::failures(&documents)?;
        let is_served = has_controller(inputs.context);
        for (name, setting) in &settings {
            inputs.status.conditions.push(condition(name, setting, failures.get(name).map(String::as_str), is_served));
        }
        Ok(())
    }
}

struct Storing {
    documents: Documents,
    former: Notify,
    new: Notify,
}

#[async_trait]
impl Orders for Storing {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if execution.has_stopped {
            stored::store(&self.documents, &self.former)?;
        } else if stage == Stage::BeforeNodes {
            stored::store(&self.documents, &self.new)?;
        }
        Ok(())
    }
}

pub fn warn_without_controller(context: &Context) {
    if !has_controller(context) {
        context.reporter.problem("no controller runs, so nothing sends the notifications", START_CONTROLLER);
    }
}

fn warn_without_heartbeat(section: &Notify, context: &Context) {
    if section.heartbeat.is_none() {
        context.reporter.problem(
            "`notify` has no `heartbeat`, so nobody is told if the controller or its host fails",
            "add the URL of a service that alerts when requests stop arriving",
        );
    }
}

fn changes(old: &Settings, new: &Settings) -> Vec<ResourceChange> {
    let changed = new.iter().filter(|(name, setting)| old.get(*name) != Some(*setting)).map(|(name, setting)| {
        let verb = if old.contains_key(name) { ResourceVerb::Update } else { ResourceVerb::Add };
        let reason = format!("the controller sends {}", setting.description());
        ResourceChange::new(verb, ResourceKind::File, name, reason).with_digest_of(setting)
    });
    let removed = old.iter().filter(|(name, _)| !new.contains_key(*name)).map(|(name, setting)| {
        let reason = format!("the controller no longer sends {}", setting.description());
        ResourceChange::new(ResourceVerb::Remove, ResourceKind::File, name, reason)
    });
    changed.chain(removed).collect()
}

fn condition(name: &str, setting: &Setting, failure: Option<&str>, is_served: bool) -> Condition {
    let description = setting.description();
    let new = |state, cause: String| Condition::new(ResourceKind::File, name, state, cause);
    match failure {
        Some(problem) => new(HealthState::Warning, format!("{description}; the last attempt has failed: {problem}"))
            .with_remedy("check the server, and `notify` in the file; then run `muster notify test`"),
        None if is_served => new(HealthState::Healthy, description),
        None => new(HealthState::Warning, format!("{description}; no controller runs")).with_remedy(START_CONTROLLER),
    }
}
