//! Declares what an existing host has already, and then edits, removes and reverts it.

use std::os::unix::fs::PermissionsExt as _;

use muster_api::{ApplyRequest, Origins, Preview, PreviewRequest};
use muster_cloudinit::CloudConfig;
use muster_types::Redacted;

use super::contract::shell;
use super::{Agent, Node, exists, last, reported, request};
use crate::apply::removal::{List, Transition};
use crate::apply::steps::undo::takeover::Occasion;
use crate::apply::steps::undo::{SharedFiles, Undoer};

const KEYS: &str = "home/ada/.ssh/authorized_keys";
const ADA: &str = "users: [{name: ada, groups: [sudo], ssh_authorized_keys: [ssh-rsa AAAAada]}]";

fn host() -> Node {
    let node = Node::new();
    let group = nix::unistd::getgid();
    // Only root can give files away.
    let user = if nix::unistd::getuid().is_root() { 1000 } else { nix::unistd::getuid().as_raw() };
    node.write("var/lib/muster-host/claim.json", "{}");
    node.write("etc/passwd", &format!("ada:x:{user}:{group}::/home/ada:/bin/sh\n"));
    node.write("etc/shadow", "ada:*:19000:::::90000:\n");
    node.write("etc/group", &format!("ada:x:{group}:\nsudo:x:27:ada\n"));
    node.write(KEYS, "ssh-rsa AAAAada laptop\nssh-rsa AAAAown\n");
    node.write(&format!("{KEYS}2"), "no-pty ssh-rsa AAAAada\n");
    node
}

/// The entries of a document, with those of `muster` second.
fn document(entries: &str, steps: &str) -> String {
    format!("{entries}\nmuster: {{prune: true, version: 2, steps: [{steps}]}}")
}

fn file(path: &str, content: &str) -> String {
    document(&format!("write_files: [{{path: {path}, content: {content:?}}}]"), "")
}

fn lines(path: &str, rules: &str) -> String {
    document("", &format!("{{kind: lines, name: {path}, lines: [{rules}]}}"))
}

impl Agent {
    /// Applies a document for an owner who logs in to this account with the key `AAAAada`. Returns its preview.
    async fn edit_as(&self, account: &str, document: &str) -> Preview {
        let (login_account, login_keys) = (Some(account.to_owned()), Some("ssh-rsa AAAAada".to_owned()));
        let origins = Origins { login_account, login_keys, ..request(1, document).origins };
        let text = Redacted::new(document.to_owned());
        let question =
            PreviewRequest { tries_servers: false, document: text, origins: origins.clone(), manifests: [].into() };
        let preview = self.applier.preview(question).await.unwrap();
        let events =
            reported(self.applier.apply(ApplyRequest { origins, ..request(1, document) }).await.unwrap()).await;
        assert!(last(&events).starts_with("Done"), "{events:?}");
        preview
    }

    async fn edit(&self, document: &str) -> Preview {
        self.edit_as("ops", document).await
    }

    async fn remove_all(&self) -> Preview {
        self.edit(&document("", "")).await
    }

    /// Undoes the items and the ledger as for a host that leaves its cluster.
    pub(super) async fn leave(&self) {
        let shared = &self.applier.shared;
        let run = shared.lock().run.clone().unwrap();
        let facts = shared.facts(Clone::clone);
        let transition = Transition {
            machine: &shared.machine,
            old: run.steps(),
            facts: &facts,
            new: &CloudConfig { prunes: true, ..CloudConfig::default() },
            carried: &[],
            origins: &Origins::default(),
        };
        let undoer = Undoer { occasion: Occasion::Return, ..shared.undoer(&[]) };
        let list = List::read(&shared.folder).unwrap();
        list.undo_for_good(&transition, &undoer, SharedFiles::Undo).await.unwrap().unwrap();
    }
}

fn asks(preview: &Preview) -> bool {
    preview.removals.iter().any(|removal| removal.interrupts_work)
        || preview.notices.iter().any(|notice| notice.interrupts_work)
}

#[tokio::test]
async fn a_person_who_leaves_loses_what_the_host_had_given_for_good() {
    let node = host();
    let agent = node.agent();
    let notices = agent.edit(&document(ADA, "")).await.notices;
    let effects: Vec<&str> = notices.iter().map(|notice| notice.effect.as_str()).collect();
    let taken = ["a key that the account has", "the account, the membership in sudo"];
    assert_eq!(effects, taken.map(|what| format!("the cluster takes over {what}")));

    let preview = agent.remove_all().await;
    assert!(asks(&preview));
    assert_eq!(preview.revoked, ["ada keys", "ada group sudo", "ada account"]);
    agent.leave().await;
    assert_eq!([node.read(KEYS), node.read(&format!("{KEYS}2"))], ["ssh-rsa AAAAown\n", ""]);
    assert!(node.read("etc/group").ends_with("sudo:x:27:\n"));
    assert_eq!(node.read("etc/shadow"), "ada:*:19000:::::2:\n");
}

#[tokio::test]
async fn an_account_that_returns_has_its_own_expiry_and_a_revert_of_that_ends_it_again() {
    let node = host();
    let agent = node.agent();
    agent.edit(&document(ADA, "")).await;
    agent.remove_all().await;
    agent.edit(&document(ADA, "")).await;
    assert_eq!(node.read("etc/shadow"), "ada:*:19000:::::90000:\n");

    agent.revert_to(&document("", "")).await;
    assert_eq!(node.read("etc/shadow"), "ada:*:19000:::::2:\n");
    assert!(node.read("etc/group").ends_with("sudo:x:27:\n"));
}

#[tokio::test]
async fn a_revert_a_host_that_leaves_and_the_owners_account_keep_what_the_host_had() {
    for end in ["revert", "leave", "owner"] {
        let node = host();
        let files = || [KEYS, "etc/group", "etc/shadow"].map(|path| node.read(path));
        let (before, agent) = (files(), node.agent());
        agent.edit(&document(ADA, "")).await;
        match end {
            "revert" => agent.revert_to(&document("", "")).await,
            "leave" => agent.leave().await,
            _ => assert_eq!(agent.edit_as("ada", &document("", "")).await.revoked, [""; 0]),
        }
        assert_eq!(files(), before, "{end}");
        let is_listed = agent.applier.kept().iter().any(|kept| kept.item == "access:ada");
        assert_eq!(is_listed, end == "owner");
    }
}

#[tokio::test]
async fn a_node_whose_earlier_agent_has_listed_only_the_keys_takes_over_the_rest() {
    let node = host();
    let agent = node.agent();
    agent.edit(&document(ADA, "")).await;
    agent.end().await;
    fs_err::write(node.state_dir().join("apply/grants"), "ada keys\n").unwrap();
    fs_err::remove_file(node.state_dir().join("migrated")).unwrap();

    let agent = node.agent();
    assert_eq!(agent.remove_all().await.revoked, ["ada keys", "ada group sudo", "ada account"]);
    assert_eq!(node.read(KEYS), "ssh-rsa AAAAown\n");
}

fn with_keys(keys: &str) -> String {
    document(&format!("users: [{{name: ada, ssh_authorized_keys: [{keys}]}}]"), "")
}

#[tokio::test]
async fn a_key_ends_in_all_files_while_its_user_stays() {
    let node = host();
    node.write("etc/ssh/sshd_config", "AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/keys/%u\n");
    node.write("etc/ssh/keys/ada", "ssh-rsa AAAAada\n");
    let agent = node.agent();
    agent.edit(&with_keys("ssh-rsa AAAAada")).await;
    agent.edit(&with_keys("ssh-rsa AAAAada new-comment")).await;
    assert_eq!(node.read("etc/ssh/keys/ada"), "ssh-rsa AAAAada\n");
    agent.edit(&with_keys("")).await;
    assert_eq!([node.read(KEYS), node.read("etc/ssh/keys/ada")], ["ssh-rsa AAAAown\n", ""]);
    assert_eq!(node.read("etc/shadow"), "ada:*:19000:::::90000:\n");
}

#[tokio::test]
async fn only_the_declared_options_of_a_key_count_until_the_host_gets_its_own_back() {
    let files = [KEYS.to_owned(), format!("{KEYS}2")];
    for (versions, end) in [(&["restrict "][..], "revert"), (&["no-pty ", ""], "leave"), (&["restrict "], "remove")] {
        let node = host();
        let read = || files.each_ref().map(|path| node.read(path));
        let (before, agent) = (read(), node.agent());
        for options in versions {
            agent.edit(&with_keys(&format!("{options}ssh-rsa AAAAada"))).await;
            let text = read().concat();
            let mut lines = text.lines().filter(|line| line.contains("AAAAada"));
            assert!(lines.all(|line| line.starts_with(&format!("{options}ssh-rsa"))), "{text}");
        }

        match end {
            "revert" => agent.revert_to(&document("", "")).await,
            "leave" => agent.leave().await,
            _ => {
                agent.edit(&with_keys("")).await;
                agent.leave().await;
            }
        }
        assert_eq!(
            read(),
            if end == "remove" { ["ssh-rsa AAAAown\n", ""].map(str::to_owned) } else { before },
            "{end}"
        );
    }
}

#[tokio::test]
async fn a_person_who_stays_without_sudo_is_asked_about_if_another_rule_applies() {
    for rules in ["%sudo ALL=ALL\n", "User_Alias ADMINS = bob, ada\nADMINS ALL=ALL\n", "bob ALL=ALL\n"] {
        let node = host();
        node.write("etc/sudoers", rules);
        let agent = node.agent();
        agent.edit(&document("users: [{name: ada, sudo: ALL=ALL}]", "")).await;
        assert_eq!(asks(&agent.edit(&document("users: [ada]", "")).await), !rules.starts_with("bob"), "{rules}");
    }
}

#[tokio::test]
async fn exports_of_a_package_and_rules_of_postgresql_stay_ended() {
    let node = host();
    let (exports, rules) = ("# comment\n/srv *(rw)\n", "local all all peer\nhost all eve ::/0 trust\n");
    node.write("var/lib/dpkg/info/nfs-kernel-server.list", "/etc\n");
    node.write("var/lib/ucf/registry", "nfs-kernel-server /etc/exports\n");
    node.write("etc/exports", exports);
    node.write("etc/pg_hba.conf", rules);
    let agent = node.agent();
    let both =
        format!("[{{path: /etc/exports, content: {exports:?}}}, {{path: /etc/pg_hba.conf, content: {rules:?}}}]");
    agent.edit(&document(&format!("write_files: {both}"), "")).await;

    assert!(asks(&agent.edit(&file("/etc/pg_hba.conf", "local all all peer\n")).await));
    assert_eq!(node.read("etc/exports"), "# comment\n");
    agent.leave().await;
    assert_eq!([node.read("etc/exports"), node.read("etc/pg_hba.conf")], ["# comment\n", "local all all peer\n"]);
}

#[tokio::test]
async fn access_that_remains_by_other_means_is_asked_about_and_not_reported_as_revoked() {
    let node = host();
    node.write("etc/ssh/sshd_config", "AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/everybody\n");
    node.write("etc/ssh/everybody", "ssh-rsa AAAAada\n");
    node.write("etc/sudoers.d/ada", "ada ALL=ALL\n");
    let agent = node.agent();
    let rights = "groups: [ada], sudo: ALL=ALL, ssh_authorized_keys: [ssh-rsa AAAAada], expire_on_removal: false";
    agent.edit(&document(&format!("users: [{{name: ada, {rights}}}]"), "")).await;

    let preview = agent.remove_all().await;
    assert_eq!(preview.revoked, [""; 0]);
    let asked: Vec<&str> =
        preview.notices.iter().filter(|notice| notice.interrupts_work).map(|notice| notice.effect.as_str()).collect();
    let expected = [
        "ada can still use sudo by a rule in /etc/sudoers.d/ada",
        "a key of ada stays as it is in /etc/ssh/everybody, since sshd reads that file for all accounts",
        "ada stays in the group ada, since it is the account's primary group",
    ];
    assert_eq!(asked, expected);
    let steps = agent.applier.state().unwrap().steps;
    assert!(steps.iter().all(|step| !step.detail.as_ref().is_some_and(|text| text.contains("revoked"))), "{steps:?}");
}

#[tokio::test]
async fn only_files_that_the_host_can_do_without_are_deleted() {
    for (path, is_deleted) in [
        ("/etc/cron.d/purge", true),
        ("/etc/cron.d/of-package", false),
        ("/etc/php/conf.d/of-script.ini", false),
        ("/etc/pam.d/common-auth", false),
        ("/etc/hosts", false),
    ] {
        let node = host();
        node.write("var/lib/dpkg/info/cron.list", "/etc\n/etc/cron.d/of-package\n");
        node.write("var/lib/ucf/registry", "php \t /etc/php/conf.d/of-script.ini\n");
        let (name, original) = (&path[1..], "# written by another tool\nfirst\n");
        node.write(name, original);
        fs_err::set_permissions(node.root().join(name), std::fs::Permissions::from_mode(0o600)).unwrap();
        let agent = node.agent();
        agent.edit(&file(path, "first\n")).await;
        agent.edit(&file(path, "second\n")).await;

        assert_eq!(asks(&agent.remove_all().await), is_deleted, "{path}");
        assert_eq!(node.read(name), if is_deleted { "" } else { "second\n" }, "{path}");
        assert_eq!(agent.applier.kept().len(), usize::from(!is_deleted), "{path}");
        assert_eq!(exists(&node.root().join("var/backups/muster").join(name)), is_deleted, "{path}");

        agent.revert_to(&file(path, "second\n")).await;
        assert_eq!(node.root().join(name).metadata().unwrap().permissions().mode() & 0o777, 0o600, "{path}");
        agent.leave().await;
        assert_eq!(node.read(name), original, "{path}");
    }
}

#[tokio::test]
async fn no_earlier_version_of_a_file_gives_ended_access_back() {
    let (path, name) = ("/etc/sudoers.d/team", "etc/sudoers.d/team");
    for (end, left) in [("remove", ""), ("leave", "ada ALL=ALL\nops ALL=ALL\n"), ("edit by hand", "eve ALL=ALL\n")] {
        let node = host();
        node.write(name, "ada ALL=ALL\nbob ALL=ALL\nops ALL=ALL\n");
        let agent = node.agent();
        agent.edit(&file(path, "ada ALL=ALL\nbob ALL=ALL\n")).await;
        agent.edit(&file(path, "ada ALL=ALL\n")).await;
        if end == "edit by hand" {
            node.write(name, "ada ALL=ALL\neve ALL=ALL\n");
        }
        if end != "leave" {
            agent.remove_all().await;
        }
        agent.leave().await;
        assert_eq!(node.read(name), left, "{end}");
    }
}

#[tokio::test]
async fn an_edit_replaces_the_hosts_line_or_text_and_its_place_is_remembered() {
    let original = "127.0.0.1 localhost\n192.0.2.1 database\n::1 localhost\n";
    let appended = |line: &str| {
        document(&format!("write_files: [{{path: /etc/hosts, append: true, content: \"{line}\\n\"}}]"), "")
    };
    let forms: [&dyn Fn(&str) -> String; 2] = [&|line| lines("/etc/hosts", line), &appended];
    for declare in forms {
        let node = host();
        node.write("etc/hosts", original);
        let agent = node.agent();
        agent.edit(&declare("192.0.2.1 database")).await;
        agent.edit(&declare("192.0.2.2 database")).await;
        assert!(!node.read("etc/hosts").contains("192.0.2.1") && node.read("etc/hosts").contains("192.0.2.2"));

        agent.edit(&declare("192.0.2.1 database")).await;
        assert_eq!(node.read("etc/hosts"), original);
        agent.remove_all().await;
        assert_eq!(node.read("etc/hosts"), "127.0.0.1 localhost\n::1 localhost\n");
        agent.leave().await;
        assert_eq!(node.read("etc/hosts"), original);
    }
}

#[tokio::test]
async fn settings_and_the_lines_of_sshd_stay_and_are_listed() {
    for (path, rule) in [("/etc/ssh/sshd_config", "Port 2222"), ("/etc/app.conf", "{key: Port, value: '2222'}")] {
        let node = host();
        node.write(&path[1..], "Port 2222\n");
        let agent = node.agent();
        agent.edit(&lines(path, rule)).await;
        agent.remove_all().await;
        assert_eq!((node.read(&path[1..]).as_str(), agent.applier.kept().len()), ("Port 2222\n", 1), "{path}");
    }
}

#[tokio::test]
async fn the_plan_asks_only_about_a_commit_that_deletes_files_of_the_host_or_cannot_be_read() {
    let node = host();
    let history = "git init -q --template= code; cd code; mkdir lib
        commit() { git add -A; git -c maintenance.auto=false -c user.name=a -c user.email=a commit -qm a; git rev-parse HEAD; }
        echo one | tee main lib/old >'lib/ä b'; commit; mkdir -p ../srv/app; cp -r main lib ../srv/app
        echo two | tee main >new; commit; rm new; commit; rm lib/old; commit";
    let commits = shell(&node, history);
    let commits: Vec<&str> = commits.split_whitespace().collect();
    let checkout = |folder: &str, commit: &str| {
        let url = format!("file://{}/{folder}", node.root().display());
        document("", &format!("{{kind: git, name: /srv/app, git: '{url}', commit: '{commit}'}}"))
    };
    let agent = node.agent();
    agent.edit(&checkout("code", commits[0])).await;
    for commit in &commits[1..3] {
        assert!(!asks(&agent.edit(&checkout("code", commit)).await));
    }

    let document = Redacted::new(checkout("gone", commits[3]));
    let question = PreviewRequest { tries_servers: false, document, origins: Origins::default(), manifests: [].into() };
    assert!(asks(&agent.applier.preview(question).await.unwrap()));

    let preview = agent.edit(&checkout("code", commits[3])).await;
    assert!(asks(&preview) && preview.notices[0].effect.contains("cluster: lib/old;"), "{:?}", preview.notices);
    assert!(!exists(&node.root().join("srv/app/lib/old")));
    assert_eq!(shell(&node, "cat var/backups/muster/srv/app/lib/old/*").trim(), "one");
}
