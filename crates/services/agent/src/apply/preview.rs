//! Predicts what a document would do on this node, with the code that applies it. Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::{Preview, PreviewRequest, StepRefusal};
use muster_cloudinit::{Grant, Step, StepKind, parse_document};
use muster_stdx::chain;

use super::journal::Done;
use super::request::blocking;
use super::step_runner::Mode;
use super::{Applier, ApplyRefusal, Shared, plan, steps};

impl Applier {
    pub async fn preview(&self, request: PreviewRequest) -> Result<Preview, ApplyRefusal> {
        let shared = Arc::clone(&self.shared);
        blocking(move || shared.preview(request.document.expose())).await?
    }
}

impl Shared {
    fn preview(&self, text: &str) -> Result<Preview, ApplyRefusal> {
        let document = parse_document(text)
            .map_err(|findings| ApplyRefusal::Invalid { findings: plan::messages(text, &findings) })?;
        let (facts, slots) = self.progress();
        let carried = plan::carry(&facts, &slots, &document)?;
        let carried: BTreeMap<&str, &Done> = carried.iter().map(|done| (done.id.as_str(), done)).collect();
        let machine = self.machine.without_cache();

        let mut preview = Preview { abandoned: plan::abandoned(&facts, &slots, &document), ..Preview::default() };
        let mut running: Vec<&Step> = Vec::new();
        for step in &document.steps {
            let earlier = carried.get(step.id.as_str());
            let done = earlier.filter(|done| done.hash == step.hash.as_str());
            let runs = done.is_none_or(|done| self.has_to_be_done(step, done, Mode::Ask))
                || running.iter().any(|before| causes(before, step));
            if !runs {
                continue;
            }

            // A repair that fails on one node must not keep other nodes from their changes.
            if done.is_none()
                && let Some(error) = steps::refusal(&machine, step, &running)
            {
                let message = format!("{}: {}", step.id, chain(&error));
                let is_mount_in_use = matches!(error, steps::StepError::MountInUse { .. });
                preview.refusals.push(StepRefusal { message, hint: error.hint().to_owned(), is_mount_in_use });
            }
            if let StepKind::File(file) = &step.kind
                && file.append
                && let old = earlier.and_then(|done| done.memo.appended.as_ref())
                && let Ok(Some(addition)) = steps::earlier_addition(&machine, file, old)
            {
                preview.additions.insert(step.id.to_string(), addition);
            }
            running.push(step);
        }

        preview.steps = running.iter().map(|step| step.id.to_string()).collect();
        let ending = self.grants().ending(&document.steps).map_err(std::io::Error::other);
        preview.revoked = ending.map_err(ApplyRefusal::Journal)?.iter().map(Grant::line).collect();
        Ok(preview)
    }
}

/// Whether a step that is done has to run again after another one.
fn causes(before: &Step, step: &Step) -> bool {
    match (&before.kind, &step.kind) {
        (_, StepKind::Reload(reload)) => reload.watches(&before.kind),
        (StepKind::File(first), StepKind::File(second)) => !first.append && first.path == second.path,
        _ => false,
    }
}
