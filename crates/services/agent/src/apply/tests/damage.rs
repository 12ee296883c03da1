//! Damages the records of a node in each way, and checks what becomes of access and of the next edit.

use std::path::{Path, PathBuf};

use muster_api::machine::MachineFault;
use muster_api::{
    ApplyRequest, ConfigPhase, OwnerLogin, RevokeRequest, TrialOrder, TrialRequest, TrialStage, TrialTerms,
};
use muster_cloudinit::document_hash;
use muster_types::{Generation, Redacted};

use super::{Agent, Node, last, reported, request, until};
use crate::apply::ApplyRefusal;

const GIVEN: &str = "users: [{name: anna, groups: [adm], sudo: ALL=(ALL) ALL, ssh_authorized_keys: [ssh-rsa AAAA]}]\n";
const ENDED: &str = "muster: {prune: true}\nusers: [{name: anna}]\n";
const NOTHING: &str = "muster: {prune: true}\n";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Damage {
    Empty,
    Half,
    /// Only the first line stays. A record of one line loses its last character.
    LineEnd,
    Garbage,
}

const DAMAGES: [Damage; 4] = [Damage::Empty, Damage::Half, Damage::LineEnd, Damage::Garbage];

impl Damage {
    fn apply(self, path: &Path) {
        let mut content = fs_err::read(path).unwrap();
        match self {
            Self::Empty => content.clear(),
            Self::Half => content.truncate(content.len() / 2),
            Self::LineEnd => {
                content.truncate(content.iter().position(|byte| *byte == b'\n').map_or(content.len() - 1, |at| at + 1));
            }
            Self::Garbage => content = content.iter().map(|byte| !byte).collect(),
        }
        fs_err::write(path, content).unwrap();
    }
}

impl Node {
    fn with_anna() -> Self {
        let node = Self::new();
        node.write("etc/passwd", "anna:x:1000:1000::/home/anna:/bin/sh\n");
        node.write("etc/shadow", "anna:!:19000::::::\n");
        node.write("etc/group", "adm:x:4:\nanna:x:1000:\n");
        node
    }

    fn record(&self, name: &str) -> PathBuf {
        self.state_dir().join("apply").join(name)
    }

    /// The record of the ledger that has this text.
    fn change(&self, folder: &str, text: &str) -> PathBuf {
        let mut paths = fs_err::read_dir(self.root().join(folder)).unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| fs_err::read_to_string(path).is_ok_and(|found| found.contains(text))).unwrap()
    }

    /// The membership, the sudo rule and the key.
    fn access(&self) -> [bool; 3] {
        [
            self.read("etc/group").contains("adm:x:4:anna"),
            self.read("etc/sudoers.d/90-muster-anna").contains("ALL"),
            self.read("home/anna/.ssh/authorized_keys").contains("AAAA"),
        ]
    }
}

impl Agent {
    async fn succeeds(&self, document: &str) {
        let events = self.apply(document).await;
        assert!(last(&events).starts_with("Done"), "{events:#?}");
    }

    async fn fails(&self, request: ApplyRequest, cause: &str) {
        let events = reported(self.applier.apply(request).await.unwrap()).await;
        assert!(last(&events).starts_with("Failed") && events.concat().contains(cause), "{events:#?}");
    }

    /// Returns the problems.
    async fn revoke_early(&self, document: &str) -> Vec<String> {
        let request = RevokeRequest {
            generation: Generation(1),
            hash: document_hash(document),
            document: Redacted::new(document.to_owned()),
            login: OwnerLogin::None,
        };
        self.applier.revoke(request).await.unwrap().problems
    }

    /// The names in the node's status, and whether they may hide access.
    fn damaged(&self) -> (String, bool) {
        match self.applier.damaged_records().unwrap() {
            Some(MachineFault::DamagedRecords { names, may_hide_access, .. }) => (names.join(" "), may_hide_access),
            _ => (String::new(), false),
        }
    }

    fn follow_remedy(&self) {
        let Some(MachineFault::DamagedRecords { folders, .. }) = self.applier.damaged_records().unwrap() else {
            panic!("no record is damaged");
        };
        folders.iter().try_for_each(fs_err::remove_dir_all).unwrap();
    }

    pub(super) async fn order(&self, order: TrialOrder) -> TrialStage {
        self.applier.order_trial(TrialRequest { generation: Generation(1), order }).await.unwrap()
    }

    pub(super) async fn begin_trial(&self) {
        let terms = TrialTerms {
            confirm_within_ms: 600_000,
            continues: true,
            obstacle: None,
            checks: Vec::new(),
            access_programs: Vec::new(),
            login: OwnerLogin::None,
            is_first: false,
            sudo_account: None,
        };
        assert_eq!(self.order(TrialOrder::Begin(Box::new(terms))).await, TrialStage::Open);
    }

    pub(super) async fn revert(&self) -> TrialStage {
        until(async || self.order(TrialOrder::Revert).await != TrialStage::Reverting).await;
        self.order(TrialOrder::Extend).await
    }
}

fn password(hash: &str) -> String {
    format!("users: [{{name: anna, hashed_passwd: $6$salt${hash}, lock_passwd: false}}]")
}

fn motd(text: &str) -> String {
    format!("write_files: [{{path: /etc/motd, content: {text}}}]\n")
}

#[tokio::test]
async fn the_list_of_access_is_rebuilt_from_the_former_document() {
    for (damage, restarts) in DAMAGES.into_iter().flat_map(|damage| [(damage, false), (damage, true)]) {
        let node = Node::with_anna();
        let mut agent = node.agent();
        agent.succeeds(GIVEN).await;
        assert_eq!(node.access(), [true; 3]);
        damage.apply(&node.record("grants"));
        if restarts {
            agent.end().await;
            agent = node.agent();
        }

        agent.succeeds(NOTHING).await;
        assert_eq!(node.access(), [false; 3], "{damage:?}");
        assert_eq!(agent.damaged(), (String::new(), false));
    }
}

#[tokio::test]
async fn an_early_revocation_rebuilds_the_list_and_a_damaged_mark_is_not_complete() {
    for damage in DAMAGES {
        let node = Node::with_anna();
        let agent = node.agent();
        agent.succeeds(GIVEN).await;
        damage.apply(&node.record("grants"));
        assert_eq!(agent.revoke_early(ENDED).await, [""; 0]);
        assert_eq!(node.access(), [false; 3], "{damage:?}");
        assert_eq!(agent.applier.revoked(), Some(document_hash(ENDED).into()));

        damage.apply(&node.record("revoked.json"));
        assert_eq!(agent.applier.revoked(), Some(serde_json::Value::Null));
        assert_eq!(agent.damaged(), ("revoked.json".to_owned(), false));
    }
}

#[tokio::test]
async fn a_list_of_the_former_format_gets_its_checksum_and_its_lost_end() {
    let lines = "anna keys\nanna sudo\nanna group adm\nanna account\n";
    for length in [lines.len(), "anna keys\nanna sudo\nanna group a".len(), "anna keys\n".len(), 0] {
        let node = Node::with_anna();
        let agent = node.agent();
        agent.succeeds(GIVEN).await;
        agent.end().await;
        fs_err::write(node.record("grants"), &lines[..length]).unwrap();
        fs_err::remove_file(node.state_dir().join("migrated")).unwrap();

        let agent = node.agent();
        let original = fs_err::read_to_string(node.state_dir().join("before-migration/apply/grants")).unwrap();
        assert_eq!(original, lines[..length]);
        agent.succeeds(NOTHING).await;
        assert_eq!(node.access(), [false; 3], "{length}");
    }
}

#[tokio::test]
async fn after_a_failed_edit_a_damaged_list_fails_each_revocation_until_somebody_has_checked() {
    for (damage, name) in DAMAGES.into_iter().flat_map(|damage| [(damage, "grants"), (damage, "removed.json")]) {
        let node = Node::with_anna();
        let agent = node.agent();
        agent.succeeds(GIVEN).await;
        agent.fails(request(1, &format!("{GIVEN}runcmd: ['false']")), "runcmd").await;
        damage.apply(&node.record(name));

        agent.fails(request(1, ENDED), &format!("{name} was damaged")).await;
        assert_eq!(node.access(), [false; 3], "what is known ends");
        assert_eq!(agent.damaged(), (name.to_owned(), true));
        assert!(agent.revoke_early(NOTHING).await.concat().contains("may remain"));
        assert_eq!(agent.applier.revoked(), Some(serde_json::Value::Null));

        agent.follow_remedy();
        agent.succeeds(ENDED).await;
    }
}

#[tokio::test]
async fn an_edit_and_its_revert_succeed_without_the_list_of_removals() {
    for damage in DAMAGES {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(&motd("one")).await;
        damage.apply(&node.record("removed.json"));

        agent.begin_trial().await;
        let edit = ApplyRequest { is_on_trial: true, ..request(1, NOTHING) };
        assert!(last(&reported(agent.applier.apply(edit).await.unwrap()).await).starts_with("Done"));
        assert_eq!(node.read("etc/motd"), "");
        assert_eq!(agent.revert().await, TrialStage::Reverted);
        assert_eq!(node.read("etc/motd"), "one");
        assert_eq!(agent.damaged(), ("removed.json".to_owned(), false));
    }
}

#[tokio::test]
async fn a_damaged_change_stops_no_other_step_and_its_file_is_listed_as_kept() {
    for damage in DAMAGES {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(&motd("one")).await;
        agent.end().await;
        damage.apply(&node.change("var/lib/muster/apply/changes", "motd"));

        let agent = node.agent();
        agent.succeeds(&format!("{NOTHING}write_files: [{{path: /etc/other, content: two}}]")).await;
        assert_eq!(node.read("etc/motd") + &node.read("etc/other"), "onetwo");
        assert_eq!(agent.applier.kept()[0].item, "file:/etc/motd");
        assert!(agent.damaged().0.contains(".json"));
    }
}

#[tokio::test]
async fn a_damaged_backup_does_not_replace_a_file() {
    for damage in DAMAGES {
        let node = Node::new();
        node.write("etc/motd", "of the\nimage\n");
        let agent = node.agent();
        agent.succeeds(&motd("one")).await;
        damage.apply(&node.change("var/lib/muster/apply/changes", "of the\nimage"));

        agent.succeeds(NOTHING).await;
        assert_eq!(node.read("etc/motd"), "one");
        assert!(format!("{:?}", agent.applier.kept()).contains("is damaged"), "{:?}", agent.applier.kept());
    }
}

#[tokio::test]
async fn a_password_whose_record_is_damaged_is_locked_also_after_the_remedy() {
    for (damage, is_early) in DAMAGES.into_iter().flat_map(|damage| [(damage, false), (damage, true)]) {
        let node = Node::with_anna();
        node.write("var/lib/muster-host/claim.json", "{}");
        let agent = node.agent();
        agent.succeeds(&password("first")).await;
        damage.apply(&node.change("var/lib/muster-host/changes", r#""name":"anna","index":1"#));
        // The new record takes the first password for the host's own.
        agent.succeeds(&password("second")).await;
        agent.follow_remedy();

        if is_early {
            assert_eq!(agent.revoke_early(ENDED).await, [""; 0]);
        } else {
            agent.succeeds(ENDED).await;
        }
        assert!(node.read("etc/shadow").starts_with("anna:!$6$salt$second:"), "{}", node.read("etc/shadow"));
    }
}

#[tokio::test]
async fn a_sudo_rule_whose_record_is_damaged_fails_its_removal_until_it_is_deleted() {
    let node = Node::new();
    let agent = node.agent();
    agent.succeeds("write_files: [{path: /etc/sudoers.d/bob, content: bob ALL=ALL}]").await;
    Damage::Half.apply(&node.change("var/lib/muster/apply/changes", r#"sudoers.d/bob""#));

    agent.fails(request(1, NOTHING), "delete /etc/sudoers.d/bob on the node").await;
    agent.follow_remedy();
    agent.fails(request(1, NOTHING), "access remains").await;
    fs_err::remove_file(node.root().join("etc/sudoers.d/bob")).unwrap();
    agent.succeeds(NOTHING).await;
}

#[tokio::test]
async fn no_command_runs_again_after_the_journal_was_damaged() {
    let (first, both) = ("runcmd: [echo one >> log]", "runcmd: [echo one >> log, echo two >> log]");
    for damage in DAMAGES {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(first).await;
        agent.end().await;
        damage.apply(&node.record("journal"));
        let agent = node.agent();
        agent.follow_remedy();
        agent.end().await;

        let agent = node.agent();
        for document in [first, both] {
            let mut order = request(1, document);
            order.origins.recorded = Some(document_hash(first));
            assert!(last(&reported(agent.applier.apply(order).await.unwrap()).await).starts_with("Done"));
        }
        assert_eq!(node.read("log"), "one\ntwo\n", "{damage:?}");
    }
}

#[tokio::test]
async fn an_agent_starts_although_it_cannot_keep_a_copy_of_its_damaged_journal() {
    let node = Node::new();
    let agent = node.agent();
    agent.succeeds("runcmd: [echo one >> log]").await;
    agent.end().await;
    Damage::LineEnd.apply(&node.record("journal"));
    std::os::unix::fs::symlink("nowhere", node.record("damaged")).unwrap();

    assert_eq!(node.agent().applier.state().unwrap().phase, ConfigPhase::Failed);
    assert_eq!(node.read("log"), "one\n");
}

#[tokio::test]
async fn a_damaged_journal_is_reported_and_the_same_document_replaces_it() {
    for damage in DAMAGES {
        let node = Node::with_anna();
        let agent = node.agent();
        agent.succeeds(GIVEN).await;
        agent.end().await;
        damage.apply(&node.record("journal"));

        let agent = node.agent();
        assert_eq!(agent.damaged().0, "journal", "{damage:?}");
        let mut same = request(1, GIVEN);
        same.origins.recorded = Some(same.hash.clone());
        assert!(last(&reported(agent.applier.apply(same).await.unwrap()).await).starts_with("Done"));
        assert_eq!(agent.damaged(), ("journal".to_owned(), false));
        agent.succeeds(NOTHING).await;
        assert_eq!(node.access(), [false; 3]);
    }
}

#[tokio::test]
async fn an_edit_of_a_node_that_has_lost_its_document_does_not_succeed() {
    let with_rule = "write_files: [{path: /etc/sudoers.d/anna, content: anna ALL=ALL}]";
    for damage in [Damage::Empty, Damage::Garbage] {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(with_rule).await;
        agent.end().await;
        damage.apply(&node.record("journal"));

        let mut edit = request(1, NOTHING);
        edit.origins.recorded = Some(document_hash(with_rule));
        node.agent().fails(edit, "journal was damaged").await;
    }
}

#[tokio::test]
async fn a_running_agent_writes_its_damaged_journal_anew() {
    let document = "runcmd: [echo once >> log]";
    for damage in DAMAGES {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(document).await;
        damage.apply(&node.record("journal"));
        if damage != Damage::Garbage {
            assert_eq!(agent.applier.drifted().await, ["journal"]);
        }
        agent.succeeds(document).await;
        agent.end().await;

        let agent = node.agent();
        agent.succeeds(document).await;
        assert_eq!(node.read("log"), "once\n");
        assert_eq!(agent.damaged(), (String::new(), false));
    }
}

#[tokio::test]
async fn access_does_not_return_when_the_record_of_withheld_access_is_damaged() {
    for damage in DAMAGES {
        let mut node = Node::with_anna();
        let agent = node.agent();
        agent.succeeds(GIVEN).await;
        agent.revoke_early(ENDED).await;
        let healing = || ApplyRequest { withholds_access: true, ..request(1, GIVEN) };
        reported(agent.applier.apply(healing()).await.unwrap()).await;
        agent.end().await;
        damage.apply(&node.record("withheld.json"));

        node.reboot("boot-2", false);
        let agent = node.agent();
        assert_eq!(agent.applier.state().unwrap().phase, ConfigPhase::Failed);
        assert!(matches!(agent.applier.apply(healing()).await, Err(ApplyRefusal::Journal(_))));
        assert_eq!(node.access(), [false; 3]);
        assert_eq!(agent.damaged().0, "withheld.json");
        agent.succeeds(ENDED).await;
    }
}

#[tokio::test]
async fn a_damaged_trial_refuses_its_revert_and_allows_the_next_trial() {
    for damage in DAMAGES {
        let node = Node::new();
        let agent = node.agent();
        agent.succeeds(&motd("one")).await;
        agent.begin_trial().await;
        damage.apply(&node.record("trial.json"));
        assert!(matches!(agent.revert().await, TrialStage::Refused(cause) if cause.contains("trial.json is damaged")));

        agent.begin_trial().await;
        assert_eq!(agent.revert().await, TrialStage::Reverted);
        assert_eq!(agent.damaged().0, "trial.json");
    }
}

#[tokio::test]
async fn the_other_records_are_set_aside_or_rebuilt_and_keep_no_agent_from_working() {
    let node = Node::new();
    let agent = node.agent();
    agent.succeeds(&motd("one")).await;
    agent.end().await;
    let names = ["data.json", "ended.json", "last-run.json", "power.json"];
    for damage in DAMAGES {
        for name in names {
            fs_err::write(node.record(name), "{\n}\n").unwrap();
            damage.apply(&node.record(name));
        }
        damage.apply(&node.state_dir().join("migrated"));

        let agent = node.agent();
        assert_eq!(agent.applier.last_run(), None);
        assert_eq!(agent.damaged(), (names.join(" "), false));
        agent.succeeds(&motd(&format!("{damage:?}"))).await;
        assert_eq!(node.read("etc/motd"), format!("{damage:?}"));
        agent.follow_remedy();
        assert_eq!(agent.damaged(), (String::new(), false));
        agent.end().await;
    }
}
