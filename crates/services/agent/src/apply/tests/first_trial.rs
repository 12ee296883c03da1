//! Puts the first document of an existing host on trial, and checks what the host has after a revert.

use muster_api::{ApplyRequest, OwnerLogin, TrialOrder, TrialStage, TrialTerms};

use super::{Agent, Node, exists, last, reported, request, until};

const FIRST: &str = "write_files: [{path: /etc/motd, content: ours}, {path: /etc/new, content: ours}]\n\
                     muster: {reload: [{name: motd, files: [/etc/motd], command: cp etc/motd loaded}]}";
const OWNERS_KEY: &str = "ssh-ed25519 AAAAowner";

fn host() -> Node {
    let node = Node::new();
    node.write("var/lib/muster-host/claim.json", "{}");
    node.write("etc/passwd", "ops:x:1000:1000::/home/ops:/bin/sh\n");
    node.write("etc/shadow", "ops:$6$salt$hash:19000::::::\n");
    node.write("etc/group", "ops:x:1000:\n");
    node.write("etc/motd", "theirs");
    node
}

fn terms() -> TrialTerms {
    TrialTerms {
        confirm_within_ms: 600_000,
        continues: false,
        login: OwnerLogin::Account { name: "ops".to_owned(), key: Some(OWNERS_KEY.to_owned()) },
        obstacle: None,
        checks: Vec::new(),
        access_programs: Vec::new(),
        is_first: true,
        sudo_account: Some("ops".to_owned()),
    }
}

impl Agent {
    /// Returns the last event.
    async fn try_document(&self, terms: TrialTerms, document: &str) -> String {
        assert_eq!(self.order(TrialOrder::Begin(Box::new(terms))).await, TrialStage::Open);
        let request = ApplyRequest { is_on_trial: true, ..request(1, document) };
        last(&reported(self.applier.apply(request).await.unwrap()).await).to_owned()
    }
}

#[tokio::test]
async fn a_revert_returns_the_host_to_what_it_had_and_a_later_document_works() {
    let node = host();
    let agent = node.agent();
    let not_first = TrialTerms { is_first: false, ..terms() };
    assert_eq!(agent.order(TrialOrder::Begin(Box::new(not_first))).await, TrialStage::Absent);

    for _ in 0..2 {
        assert!(agent.try_document(terms(), FIRST).await.starts_with("Done"));
        assert_eq!(node.read("loaded"), "ours");
        node.write("srv/data", "written meanwhile");

        assert_eq!(agent.revert().await, TrialStage::Reverted);
        assert_eq!([node.read("etc/motd"), node.read("loaded")], ["theirs", "theirs"]);
        assert!(!exists(&node.root().join("etc/new")));
        assert_eq!(node.read("srv/data"), "written meanwhile");
        assert_eq!(agent.applier.reported_state(), None);
        agent.order(TrialOrder::Close).await;
    }

    agent.try_document(terms(), FIRST).await;
    assert_eq!(agent.order(TrialOrder::Confirm).await, TrialStage::Confirmed);
    assert_eq!(node.read("loaded"), "ours");
    assert!(agent.applier.reported_state().is_some());
    agent.end().await;
}

#[tokio::test]
async fn without_a_confirmation_the_host_reverts_by_itself_also_after_a_reboot() {
    let mut node = host();
    let agent = node.agent();
    agent.try_document(terms(), FIRST).await;
    agent.end().await;

    // A short time from the start could end before the document has arrived.
    let trial = "../state/apply/trial.json";
    node.write(trial, &node.read(trial).replace("600000", "1"));
    node.reboot("boot-2", false);
    let agent = node.agent();
    until(async || node.read("loaded") == "theirs").await;
    assert_eq!(agent.revert().await, TrialStage::Reverted);
    assert_eq!(node.read("etc/motd"), "theirs");
    agent.end().await;
}

#[tokio::test]
async fn a_failed_first_document_that_has_stayed_is_never_taken_away_once_it_has_started_something() {
    let early = "write_files: [{path: /etc/motd, content: ours}]\nruncmd: ['false']".to_owned();
    let late = format!("{FIRST}\nruncmd: ['true', 'false']");
    for (document, stage, motd) in [(early, TrialStage::Reverted, "theirs"), (late, TrialStage::Absent, "ours")] {
        let node = host();
        let agent = node.agent();
        assert!(agent.try_document(terms(), &document).await.starts_with("Failed"));
        agent.order(TrialOrder::Confirm).await;
        agent.order(TrialOrder::Close).await;

        agent.order(TrialOrder::Begin(Box::new(terms()))).await;
        assert_eq!(agent.revert().await, stage);
        assert_eq!(node.read("etc/motd"), motd);
        agent.end().await;
    }
}

#[tokio::test]
async fn after_a_revert_only_the_commands_run_again_whose_effects_it_takes_back() {
    let node = host();
    let document = "runcmd: [echo format >>ran, {command: echo undone >>ran, undo: 'true'}]";
    let agent = node.agent();
    for expected in ["format\nundone\n", "format\nundone\nundone\n", "format\nundone\nundone\nundone\n"] {
        assert!(agent.try_document(terms(), document).await.starts_with("Done"));
        assert_eq!(node.read("ran"), expected);
        assert_eq!(agent.revert().await, TrialStage::Reverted);
    }
    agent.end().await;
}

#[tokio::test]
async fn a_revert_restores_the_filter_of_iptables_and_its_missing_tables() {
    let node = host();
    let (filter, nat) = ("*filter\n-A INPUT -j theirs\nCOMMIT\n", "*nat\nCOMMIT\n");
    node.write("rules", &format!("# saved\n{filter}{nat}"));
    node.script("iptables-save", "cat rules\n");
    node.script("iptables-restore", "cat \"$1\" >>restored\n");
    let agent = node.agent();
    agent.try_document(terms(), "write_files: [{path: /etc/iptables/rules.v4, content: closed}]").await;
    node.write("rules", "*filter\n-A INPUT -j DROP\nCOMMIT\n");

    assert_eq!(agent.revert().await, TrialStage::Reverted);
    assert_eq!(node.read("restored"), [filter, nat].concat());
    agent.end().await;
}

#[tokio::test]
async fn only_the_owners_key_returns_to_a_replaced_file_of_keys() {
    let node = host();
    let (user, group) = (nix::unistd::getuid(), nix::unistd::getgid());
    node.write("etc/passwd", &format!("ops:x:{user}:{group}::/home/ops:/bin/sh\n"));
    let keys = "home/ops/.ssh/authorized_keys";
    node.write(keys, &format!("ssh-ed25519 AAAAleaver\n{OWNERS_KEY} laptop\n"));

    let agent = node.agent();
    agent.try_document(terms(), &format!("write_files: [{{path: /{keys}, content: ssh-ed25519 AAAAnew}}]")).await;
    assert_eq!(node.read(keys), "ssh-ed25519 AAAAnew");
    assert_eq!(agent.revert().await, TrialStage::Reverted);
    assert_eq!(node.read(keys), format!("{OWNERS_KEY} laptop\n"));
    agent.end().await;
}

#[tokio::test]
async fn only_a_right_to_sudo_that_the_change_has_taken_is_lost() {
    let has_lost = async |hash: &str, before: &str, after: &str| {
        let node = host();
        node.write("etc/shadow", &format!("ops:{hash}:19000::::::\n"));
        node.write("etc/rules", before);
        node.script("sudo", "grep \"^$2 \" etc/rules\n");
        let agent = node.agent();
        agent.try_document(terms(), &format!("write_files: [{{path: /etc/rules, content: '{after}'}}]")).await;
        let has_lost = agent.applier.shared.has_lost_sudo().unwrap();

        assert_eq!(agent.revert().await, TrialStage::Reverted);
        assert!(!agent.applier.shared.has_lost_sudo().unwrap());
        agent.end().await;
        has_lost
    };
    assert!(has_lost("$6$salt$hash", "ops ALL", "root ALL").await);
    assert!(!has_lost("$6$salt$hash", "root ALL", "other ALL").await);
    assert!(!has_lost("$6$salt$hash", "ops NOPASSWD: ALL", "ops ALL").await);
    assert!(has_lost("!", "ops NOPASSWD: ALL", "ops ALL").await);
    assert!(has_lost("!", "ops NOPASSWD: ALL", "ops ALL, NOPASSWD: /usr/bin/apt").await);
}
