//! Previews a document on an existing host whose agent does not answer, or that has none yet. Changes nothing.

use std::path::Path;
use std::sync::Arc;

use muster_api::ObserveRequest;
use muster_api::host_preview::{HostReply, HostRequest};
use muster_cloudinit::parse_document;
use muster_stdx::{Supervisor, chain};
use muster_types::NodeName;

use super::journal::Journal;
use super::progress::Run;
use super::{Applier, ApplierConfig, Shared};
use crate::migrations;
use crate::resources::memory_kills::MemoryKills;

/// Needs a tokio runtime. The error is one line for the user.
pub async fn preview_host(root: &Path, request: HostRequest) -> Result<HostReply, String> {
    let state_dir = root.join("var/lib/muster");
    // This program must neither convert the records of an earlier agent, nor take them for damaged ones.
    let is_current = !migrations::are_due(&state_dir).map_err(|error| chain(&error))?;
    let config = ApplierConfig {
        state_dir: if is_current { state_dir } else { state_dir.join("none") },
        root: root.to_owned(),
        node: NodeName::new("host").expect("it is a valid name"),
        boot_id: muster_sys::process::boot_id().map_err(|error| chain(&error))?,
        rebooted_from_inside: false,
        memory_kills: MemoryKills::find(root),
    };
    let applier = read_only(config)?;

    let mut reply = HostReply::default();
    if let Some(request) = request.preview.filter(|_| is_current) {
        reply.preview = Some(applier.preview(request).await.map_err(|refusal| chain(&refusal))?);
    }
    for request in request.observations {
        let request = ObserveRequest { document: request.document.filter(|_| is_current), ..request };
        reply.observations.push(applier.observe(request).await.map_err(|refusal| chain(&refusal))?);
    }
    Ok(reply)
}

/// An applier that knows what an agent has done here, but continues nothing.
fn read_only(config: ApplierConfig) -> Result<Applier, String> {
    let (journal, text) = Journal::read(&config.state_dir.join("apply")).map_err(|error| chain(&error))?;
    let facts = journal.facts().clone();
    let mut shared = Shared::new(config, Supervisor::new(), journal);
    shared.machine.is_without_agent = true;
    shared.read_barred();
    if let Some(text) = text {
        let document = parse_document(&text).map_err(|_| "the document that its agent has stored is invalid")?;
        let run = Run::new(facts.hash.clone(), &document, Vec::new(), facts.step_timeout);
        shared.restore(&run, &document, &facts);
        shared.lock().run = Some(Arc::new(run));
    }
    Ok(Applier { shared: Arc::new(shared) })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use muster_api::PreviewRequest;
    use serde_json::json;

    use super::*;

    const DOCUMENT: &str = "write_files: [{path: /srv/a, content: ours}, {path: /srv, content: ours}]\n\
                            muster: {version: 2, steps: [{kind: ensure, name: a, test: touch srv/tested, command: id}]}";

    /// Also checks that no file of the host is created or changed.
    async fn preview(setup: &str) -> HostReply {
        let root = tempfile::tempdir().unwrap();
        let run = |script: &str| Command::new("sh").args(["-ec", script]).current_dir(&root).output().unwrap().stdout;
        run(&format!("mkdir srv etc; touch etc/passwd etc/group etc/shadow; printf theirs > srv/a; {setup}"));
        let list = "find . -printf '%p %s %T@\\n'";
        let before = run(list);

        let preview: PreviewRequest = serde_json::from_value(json!({ "document": DOCUMENT })).unwrap();
        let observation = serde_json::from_value(json!({ "document": DOCUMENT, "paths": ["/srv/a"] })).unwrap();
        let request = HostRequest { preview: Some(preview), observations: vec![observation] };
        let reply = preview_host(root.path(), request).await.unwrap();
        assert_eq!(String::from_utf8(run(list)), String::from_utf8(before));
        assert_eq!(reply.observations[0].files[0].as_ref().unwrap().content.expose(), "dGhlaXJz");
        reply
    }

    #[tokio::test]
    async fn a_host_without_an_agent_names_its_steps_and_refusals() {
        let preview = preview("").await.preview.unwrap();
        assert_eq!(preview.steps, ["write_files[/srv/a]", "write_files[/srv]", "ensure[a]"]);
        assert!(preview.refusals[0].message.starts_with("write_files[/srv]: "), "{preview:?}");
    }

    #[tokio::test]
    async fn the_records_of_an_earlier_agent_are_left_alone() {
        let reply =
            preview("mkdir -p var/lib/muster/apply; cd var/lib/muster/apply; echo old | tee journal > grants").await;
        assert_eq!(reply.preview, None);
        assert!(reply.observations[0].steps.is_empty());
    }
}
