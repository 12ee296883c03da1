//! Runs the contract on a host that has had the same before, as after another tool.

use muster_api::{ApplyRequest, ConfigPhase, Origins, PreviewRequest};
use muster_types::Redacted;

use super::{EMPTY, Host, Tree, chosen_samples, manifests, request, shell};
use crate::apply::steps::kinds::Sample;
use crate::apply::tests::Agent;

/// What these kinds declare becomes the cluster's. The settings of other kinds stay the host's.
pub(super) const KINDS: [&str; 7] = ["AuthorizedKeys", "Checkout", "Copy", "File", "Lines", "Link", "User"];
const FILES_OF_ACCESS: [&str; 3] = ["etc/shadow", "etc/sudoers.d/90-muster-anna", "root/.ssh/authorized_keys"];
const FORGET_MUSTER: &str =
    "find var/lib/muster-host var/backups -mindepth 1 ! -name claim.json -delete; rm -r ../state
    sed -i '/^# muster-config/d' root/.ssh/authorized_keys";

#[tokio::test]
async fn every_kind_keeps_the_contract_if_the_host_had_the_same_before() {
    // A step that runs once cannot tell that another tool has run it.
    for (kind, sample) in chosen_samples().into_iter().filter(|(_, sample)| !sample.by_hand.is_empty()) {
        let host = Host::with_the_same(kind, &sample).await;
        let agent = host.node.agent();
        let document = Redacted::new(host.documents[0].clone());
        let request = PreviewRequest {
            tries_servers: false,
            document,
            origins: Origins::default(),
            manifests: manifests(&host.node.root()),
        };
        let notices = agent.applier.preview(request).await.unwrap().notices;
        let is_announced = notices.iter().any(|notice| notice.effect.contains("takes over"));
        assert!(is_announced || !KINDS.contains(&kind), "{}: {notices:?}", host.name);

        host.apply(&agent, &host.documents[0], "at first").await;
        host.assert_has(&agent, 0, "at first").await;
        if KINDS.contains(&kind) {
            agent.revert_to(EMPTY).await;
            host.assert_as_before("after a revert", &["etc/sudoers.d/90-muster-anna"]);
            for version in [0, 1, 0] {
                host.apply(&agent, &host.documents[version], "in an edit").await;
            }
            host.assert_has(&agent, 0, "after two edits").await;
        }

        host.apply(&agent, EMPTY, "at the end").await;
        let is_unlisted = |path: &String| KINDS.contains(&kind) || host.changed_since_start().contains(path);
        let unlisted: Vec<String> = host.unlisted_paths(&agent).into_iter().filter(is_unlisted).collect();
        assert_eq!(unlisted, [""; 0], "{}: these paths are not as on a new host", host.name);

        if KINDS.contains(&kind) {
            host.leave(&agent, "at the end").await;
        }
        agent.end().await;
    }
}

impl<'a> Host<'a> {
    /// `before` is that of a new host.
    pub(super) async fn with_the_same(kind: &str, sample: &'a Sample) -> Self {
        let host = Self::new(format!("{kind}, of which the host had the same"), sample, "");
        let agent = host.node.agent();
        host.apply(&agent, &host.documents[0], "as another tool").await;
        agent.end().await;
        shell(&host.node, FORGET_MUSTER);
        Self { same: Some(Tree::read(&host.node.root())), ..host }
    }

    pub(super) async fn leave(&self, agent: &Agent, when: &str) {
        agent.leave().await;
        self.assert_as_before(&format!("after it has left, {when}"), &FILES_OF_ACCESS);
    }

    fn assert_as_before(&self, when: &str, exceptions: &[&str]) {
        let mut changed = self.changed_since_start();
        changed.retain(|path| !exceptions.contains(&path.as_str()));
        assert_eq!(changed, [""; 0], "{} {when}: these paths are not as the host had them", self.name);
    }

    fn changed_since_start(&self) -> Vec<String> {
        self.same.as_ref().unwrap().changed_paths(&Tree::read(&self.node.root()))
    }

    /// Law 1: the differences from a new host, as far as they are not listed. The folders of the host stay, and so does a
    /// file of keys without any.
    fn unlisted_paths(&self, agent: &Agent) -> Vec<String> {
        let (root, kept) = (self.node.root(), agent.applier.kept());
        let is_listed = |path: &str| {
            let is_of_accounts = ["etc/passwd", "etc/group", "etc/shadow"].contains(&path);
            is_of_accounts || kept.iter().any(|kept| kept.item.split(':').nth(1) == Some(&format!("/{path}")))
        };
        let has_content =
            |path: &str| !root.join(path).is_dir() && fs_err::read(root.join(path)).ok() != Some(Vec::new());
        let mut changed = self.before.changed_paths(&Tree::read(&root));
        changed.retain(|path| !is_listed(path) && has_content(path));
        changed
    }
}

impl Agent {
    /// As after a trial that has failed.
    pub(in crate::apply::tests) async fn revert_to(&self, document: &str) {
        let former = request(1, document);
        let former = ApplyRequest { origins: Origins { is_revert: true, ..former.origins }, ..former };
        let revert = self.applier.shared.return_to(former, Vec::new()).await.unwrap();
        revert.finished().await;
        assert_eq!(revert.config_state().phase, ConfigPhase::Done, "{}", self.outcomes());
    }
}
