//! Runs one sequence for every kind of step, on a folder in place of an existing host: predict, apply, repeat, edit, change
//! by hand, revert and remove. Small scripts stand in for systemd, apt and pip; `ssh_hosts` has tests with the real ones.

mod kills;
mod migrations;
mod software;
mod taken_over;
mod tree;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::content::Piece;
use muster_api::{ConfigPhase, ObserveRequest, Origins, PreviewRequest, StepOutcome};
use muster_cloudinit::content::Content;
use muster_types::Redacted;

use self::tree::Tree;
use super::{Agent, Node, last, reported, request};
use crate::apply::steps::kinds::{Sample, samples};

const EMPTY: &str = "muster: {prune: true}";
const SETUP: &str = r#"mkdir -p bin root srv var/lib/muster-host var/backups; echo {} > var/lib/muster-host/claim.json
echo "root:x:$(id -u):$(id -g)::/root:/bin/sh" > etc/passwd; echo "root:x:$(id -g):" > etc/group
echo 'root:*:19000:0:99999:7:::' > etc/shadow
real() { for name; do ln -s "$(command -v "$name")" bin; done; }
stand_in() { install "$STAND_INS/$1.sh" "bin/$1"; }"#;

struct Host<'a> {
    name: String,
    sample: &'a Sample,
    node: Node,
    documents: [String; 2],
    before: Tree,
    /// What another tool has left, if that is the result of the first document.
    same: Option<Tree>,
}

#[tokio::test]
async fn every_kind_keeps_the_contract() {
    for (kind, sample) in chosen_samples() {
        for host in Host::both(kind, &sample) {
            let agent = host.node.agent();
            host.change_to(&agent, 0).await;
            let done = agent.applier.shared.facts(|facts| facts.done.values().cloned().collect());
            host.change_to(&agent, 1).await;

            if !sample.by_hand.is_empty() {
                shell(&host.node, sample.by_hand);
                assert_ne!(agent.applier.drifted().await, [""; 0], "{}: a change by hand", host.name);
                host.change_to(&agent, 1).await;
            }

            send_content(&agent, &host.node.root()).await;
            let revert = agent.applier.shared.return_to(request(1, &host.documents[0]), done).await.unwrap();
            revert.finished().await;
            assert_eq!(revert.config_state().phase, ConfigPhase::Done, "{}: {}", host.name, agent.outcomes());
            // A revert does not reboot again.
            if kind != "PowerState" {
                host.assert_has(&agent, 0, "after a revert").await;
            }

            host.remove(&agent, "at the end").await;
            agent.end().await;
        }
    }
}

#[tokio::test]
async fn keys_leave_the_former_home_of_an_account() {
    let sample = <muster_cloudinit::User as crate::apply::steps::kinds::Applies>::sample();
    let host = Host::new(String::new(), &sample, "");
    let agent = host.node.agent();
    for (setting, home) in [("", "root"), ("homedir: /srv/moved", "srv/moved"), ("", "root")] {
        let user = format!("{{name: root, ssh_authorized_keys: [ssh-rsa AAAAkey], {setting}}}");
        host.apply(&agent, &format!("{EMPTY}\nusers: [{user}]"), setting).await;
        assert_eq!(shell(&host.node, "grep -rl AAAAkey root srv"), format!("{home}/.ssh/authorized_keys"));
    }
}

/// `MUSTER_KIND=Unit` chooses one kind.
fn chosen_samples() -> Vec<(&'static str, Sample)> {
    let mut all = samples();
    all.retain(|(kind, _)| std::env::var("MUSTER_KIND").ok().is_none_or(|chosen| chosen == *kind));
    assert!(!all.is_empty(), "MUSTER_KIND names no kind");
    all
}

impl<'a> Host<'a> {
    /// A host without the thing, and one that has it already.
    fn both(kind: &str, sample: &'a Sample) -> Vec<Self> {
        let mut hosts = vec![Self::new(kind.to_owned(), sample, "")];
        if !sample.existing.is_empty() {
            hosts.push(Self::new(format!("{kind}, which the host had"), sample, sample.existing));
        }
        hosts
    }

    fn new(name: String, sample: &'a Sample, existing: &str) -> Self {
        let node = Node::new();
        let output = shell(&node, &format!("set -e; {SETUP}\n(:; {}); (:; {existing}); echo ready", sample.setup));
        assert_eq!(output, "ready", "{name}");
        let documents = sample.documents.map(|text| {
            let text =
                if text.contains("$(") { shell(&node, &format!("cat <<END\n{text}\nEND")) } else { text.to_owned() };
            let at = ["steps:", "reload:", "absent:"].iter().find_map(|key| text.find(key)).unwrap_or(text.len());
            format!("{{muster: {{prune: true, version: 2, {}}}, {}}}", &text[at..], &text[..at])
        });
        Self { name, sample, before: Tree::read(&node.root()), same: None, node, documents }
    }

    async fn change_to(&self, agent: &Agent, version: usize) {
        let name = &self.name;
        let text = &self.documents[version];
        let document = || Redacted::new(text.clone());
        let manifests = || manifests(&self.node.root());
        let preview = async || {
            agent
                .applier
                .preview(PreviewRequest {
                    tries_servers: false,
                    document: document(),
                    origins: Origins::default(),
                    manifests: manifests(),
                })
                .await
                .unwrap()
        };
        let differences = async || {
            let observed = agent
                .applier
                .observe(ObserveRequest { document: Some(document()), paths: Vec::new(), manifests: manifests() })
                .await;
            observed.unwrap().steps.into_values().flatten().collect::<Vec<_>>()
        };

        let before = Tree::read(self.node.folder.path());
        let predicted = preview().await;
        let is_shown = !differences().await.is_empty();
        assert!(before == Tree::read(self.node.folder.path()), "{name}: a plan has changed the node");
        assert_eq!(predicted.refusals, [], "{name}");

        self.apply(agent, text, "").await;
        let mut steps = agent.applier.state().unwrap().steps;
        steps.retain(|step| step.outcome == StepOutcome::Done);
        for step in &steps {
            let is_removal = predicted.removals.iter().any(|removal| step.id == format!("remove[{}]", removal.item));
            assert!(is_removal || predicted.steps.contains(&step.id), "{name}: {} is not in {predicted:?}", step.id);
        }
        assert!(
            self.sample.by_hand.is_empty() || is_shown != steps.is_empty(),
            "{name}: the differences, and {steps:?}"
        );
        self.assert_has(agent, version, "after a run").await;

        assert_eq!(preview().await.steps, [""; 0], "{name}");
        assert_eq!(differences().await, [], "{name}");
        let before = Tree::read(&self.node.root());
        assert!(last(&agent.apply(text).await).starts_with("Done 0/"), "{name}: {}", agent.outcomes());
        assert!(before == Tree::read(&self.node.root()), "{name}: a repetition has changed the node");
    }

    async fn apply(&self, agent: &Agent, document: &str, when: &str) {
        send_content(agent, &self.node.root()).await;
        let mut order = request(1, document);
        // Otherwise root would keep the keys that the host has given it.
        order.origins.login_account = Some("ops".to_owned());
        let events = reported(agent.applier.apply(order).await.unwrap()).await;
        assert!(last(&events).starts_with("Done"), "{} {when}: {events:#?}", self.name);
    }

    async fn assert_has(&self, agent: &Agent, version: usize, when: &str) {
        assert_eq!(shell(&self.node, self.sample.probe), self.sample.shows[version], "{} {when}", self.name);
        assert_eq!(agent.applier.drifted().await, [""; 0], "{} {when}", self.name);
    }

    async fn remove(&self, agent: &Agent, when: &str) {
        self.apply(agent, EMPTY, when).await;
        let kept = agent.applier.kept();
        assert!(
            kept.iter().all(|kept| self.sample.kept.contains(&kept.item.as_str())),
            "{} {when}: {kept:?}",
            self.name
        );

        let mut changed = self.before.changed_paths(&Tree::read(&self.node.root()));
        for item in self.sample.kept {
            let files: &[&str] = match item.split(':').next() {
                Some("package" | "package_file") => &["var/lib/dpkg/status"],
                Some("user" | "group") => &["etc/passwd", "etc/group", "etc/shadow"],
                Some("hostname") => &["etc/hostname"],
                _ => &[],
            };
            changed.retain(|path| !files.contains(&path.as_str()));
        }
        assert_eq!(changed, [""; 0], "{} {when}: these paths are not as before", self.name);
    }
}

/// The files that a sample has put into the folder `content`.
fn content(root: &Path) -> Vec<Piece> {
    let piece = |bytes: Vec<u8>| {
        let Content { hash, size } = Content::of(&bytes);
        Piece { hash: hash.to_string(), size, offset: 0, bytes }
    };
    let files = fs_err::read_dir(root.join("content")).into_iter().flatten();
    files.map(|file| piece(fs_err::read(file.unwrap().path()).unwrap())).collect()
}

fn manifests(root: &Path) -> BTreeMap<String, String> {
    let pieces = content(root).into_iter().filter(|piece| piece.bytes.starts_with(b"muster-tree"));
    pieces.map(|piece| (piece.hash, STANDARD.encode(piece.bytes))).collect()
}

/// As the owner does before each document.
async fn send_content(agent: &Agent, root: &Path) {
    agent.applier.put_content(content(root)).await.unwrap();
}

/// Returns the words of the output.
pub(super) fn shell(node: &Node, script: &str) -> String {
    let stand_ins = concat!(env!("CARGO_MANIFEST_DIR"), "/src/apply/tests/contract/stand_ins");
    let output = Command::new("sh").args(["-c", script]).current_dir(node.root()).env("STAND_INS", stand_ins).output();
    String::from_utf8_lossy(&output.unwrap().stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}
