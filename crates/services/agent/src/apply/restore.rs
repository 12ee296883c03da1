//! Undoes the configuration of an existing host that leaves its cluster. The agent must not run.

use std::path::Path;

use muster_cloudinit::{StepKind, parse_document};
use muster_types::NodeName;

use super::journal::Journal;
use super::steps::Machine;
use super::steps::undo::{self, Restored, SharedFiles};

/// Can be repeated after an error, which is one line with its hint. `None` only for `SharedFiles::Undecided`.
pub async fn restore_host(shared: SharedFiles) -> Result<Option<Restored>, String> {
    let machine = Machine::new("/".into(), NodeName::new("host").expect("it is a valid name"));
    // Without the document, more files count as changed by others, and are kept.
    let text = Journal::open(Path::new("/var/lib/muster/apply")).ok().and_then(|(_, text)| text);
    undo::import(&machine, text.as_deref()).map_err(|error| error.one_line())?;
    let restored = undo::restore(&machine, shared).await;
    let Some(mut restored) = restored.map_err(|error| error.one_line())? else { return Ok(None) };
    crate::certificates::remove_all(Path::new("/var/lib/muster"), Path::new("/")).await?;
    let steps = text.and_then(|text| parse_document(&text).ok()).map(|document| document.steps).unwrap_or_default();
    if steps.iter().any(|step| matches!(step.kind, StepKind::Command(_) | StepKind::Reload(_) | StepKind::Upgrade)) {
        restored.remaining.push("whatever the commands of the configuration have changed".to_owned());
    }
    Ok(Some(restored))
}
