//! Removes things from documents, also where others have changed them.

use std::os::unix::fs::PermissionsExt as _;

use muster_api::{ApplyRequest, KeptAction, KeptRequest};
use muster_types::Generation;

use super::{Agent, Node, exists, last, reported, request, until};

const PRUNE: &str = "muster: {prune: true}\n";

impl Agent {
    /// Applies a document with `prune`, and checks that the preview has named exactly what is removed and kept.
    async fn prune(&self, document: &str) {
        let document = format!("{PRUNE}{document}");
        let preview = self.preview(&document).await.unwrap();
        let events = self.apply(&document).await;
        assert!(last(&events).starts_with("Done"), "{events:?}");

        let mut removed: Vec<_> =
            events.iter().filter_map(|event| event.strip_prefix("remove[")?.strip_suffix("] done")).collect();
        let mut planned: Vec<_> = preview.removals.iter().map(|removal| removal.item.as_str()).collect();
        removed.sort_unstable();
        planned.sort_unstable();
        assert_eq!(removed, planned);
        assert_eq!(self.applier.kept(), preview.kept);
    }

    async fn apply_protected(&self, document: &str) {
        let mut order = request(1, document);
        order.origins.is_protected = true;
        reported(self.applier.apply(order).await.unwrap()).await;
    }

    fn kept(&self) -> Vec<String> {
        self.applier.kept().into_iter().map(|kept| kept.item).collect()
    }

    async fn change_kept(&self, action: KeptAction, item: &str) {
        let request = KeptRequest { generation: Generation(1), action, items: [item.to_owned()].into() };
        assert_eq!(self.applier.change_kept(request).await.unwrap(), []);
    }
}

/// A machine that was created for the cluster, and an existing host.
fn both_kinds() -> [Node; 2] {
    let host = Node::new();
    host.write("var/lib/muster-host/claim.json", "{}");
    [Node::new(), host]
}

fn files(paths: &[&str]) -> String {
    let files: Vec<String> = paths.iter().map(|path| format!("{{path: {path}, content: ours}}")).collect();
    format!("write_files: [{}]\n", files.join(", "))
}

#[tokio::test]
async fn only_what_the_cluster_has_made_is_removed() {
    for node in both_kinds() {
        node.write("replaced", "original");
        node.write("data", "ours");
        let agent = node.agent();
        agent.prune(&files(&["/own/deep/a", "/used/a", "/replaced", "/edited", "/linked", "/folder"])).await;
        node.write("used/theirs", "theirs");
        node.write("edited", "by hand");
        for name in ["linked", "folder"] {
            fs_err::remove_file(node.root().join(name)).unwrap();
        }
        fs_err::os::unix::fs::symlink("data", node.root().join("linked")).unwrap();
        node.write("folder/theirs", "theirs");

        agent.prune("").await;

        assert!(!exists(&node.root().join("own")) && !exists(&node.root().join("used/a")));
        let contents = ["replaced", "used/theirs", "edited", "linked", "folder/theirs"].map(|path| node.read(path));
        assert_eq!(contents, ["original", "theirs", "by hand", "ours", "theirs"]);
        assert_eq!(agent.kept(), ["file:/edited", "file:/folder", "file:/linked"]);
        assert_eq!(fs_err::read_dir(node.state_dir().join("apply/removed")).unwrap().count(), 2);

        agent.change_kept(KeptAction::Remove, "file:/edited").await;
        agent.change_kept(KeptAction::Forget, "file:/linked").await;
        assert_eq!(agent.kept(), ["file:/folder"]);
        assert!(!exists(&node.root().join("edited")) && exists(&node.root().join("var/backups/muster/edited")));
    }
}

#[tokio::test]
async fn what_left_without_prune_stays_until_it_is_named() {
    for node in both_kinds() {
        let agent = node.agent();
        let document = r#"write_files: [{path: /a, content: ours}, {path: /list, append: true, content: "one\n"}]"#;
        for document in [document, "{}", document, "{}"] {
            agent.apply(document).await;
        }
        agent.prune("").await;
        assert_eq!([node.read("a"), node.read("list")], ["ours", "one\n"]);
        assert_eq!(agent.kept().len(), 2);

        for item in agent.kept() {
            agent.change_kept(KeptAction::Remove, &item).await;
        }
        assert!(!exists(&node.root().join("a")) && !exists(&node.root().join("list")));
    }
}

#[tokio::test]
async fn lines_modes_and_settings_of_accounts_are_undone() {
    for node in both_kinds() {
        let theirs = "old:x:500:500::/home/old:/bin/zsh\n";
        node.write("etc/passwd", theirs);
        node.write("etc/group", "sudo:x:27:\n");
        node.write("list", "one\n");
        let agent = node.agent();
        agent
            .prune(
                r#"
write_files: [{path: /list, append: true, content: "one\n"}, {path: /job, permissions: "0666"}]
users:
  - {name: old, shell: /bin/bash}
  - {name: ops, no_create_home: true, primary_group: sudo, expiredate: "2001-01-01"}
  - {name: anna, no_create_home: true, hashed_passwd: $6$a$b, lock_passwd: false, expiredate: "2001-01-01"}
"#,
            )
            .await;

        agent
            .prune("write_files: [{path: /job}]\nusers: [old, {name: anna, no_create_home: true, lock_passwd: false}]")
            .await;

        let is_taken_over = exists(&node.root().join("var/lib/muster-host/claim.json"));
        assert_eq!(node.read("list"), if is_taken_over { "" } else { "one\n" });
        assert_eq!(fs_err::metadata(node.root().join("job")).unwrap().permissions().mode() & 0o777, 0o644);
        assert!(node.read("etc/passwd").starts_with(theirs) && !node.read("etc/passwd").contains(":27:"));
        let shadow = node.read("etc/shadow");
        let expired: Vec<_> = shadow.lines().filter(|line| line.contains(":11323:")).collect();
        assert!(shadow.contains("anna:*:") && matches!(expired[..], [line] if line.starts_with("ops:")), "{shadow}");
        assert_eq!(agent.kept(), ["user:ops"]);
    }
}

const PRIVATE_FOLDER: &str = "muster: {prune: true, version: 2, steps: [{kind: folders, name: /spool, mode: '0700'}]}";
const PLAIN_FOLDER: &str = "muster: {prune: true, version: 2, steps: [{kind: folders, name: /spool}]}";

fn folder_mode(node: &Node) -> u32 {
    fs_err::metadata(node.root().join("spool")).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn a_kept_folder_that_returns_without_its_mode_lists_that() {
    for node in both_kinds() {
        let agent = node.agent();
        agent.apply(PRIVATE_FOLDER).await;
        agent.apply("{}").await;
        assert_eq!(agent.kept(), ["folder:/spool"]);

        agent.apply(&PLAIN_FOLDER.replace("prune: true,", "")).await;
        assert_eq!(agent.kept(), ["mode:/spool"]);
        agent.change_kept(KeptAction::Remove, "mode:/spool").await;
        assert_eq!(folder_mode(&node), 0o755);
    }
}

#[tokio::test]
async fn a_folder_with_content_keeps_its_mode_until_it_returns_without_one() {
    for node in both_kinds() {
        let agent = node.agent();
        agent.apply(PRIVATE_FOLDER).await;
        node.write("spool/theirs", "theirs");
        agent.apply(PRUNE).await;
        assert_eq!(agent.kept(), ["folder:/spool"]);
        assert_eq!(folder_mode(&node), 0o700);

        agent.apply(PLAIN_FOLDER).await;
        assert!(agent.kept().is_empty());
        assert_eq!(folder_mode(&node), 0o755);
    }
}

#[tokio::test]
async fn the_mode_of_a_folder_that_stays_for_declared_files_is_listed() {
    for node in both_kinds() {
        let agent = node.agent();
        agent.apply(&(files(&["/spool/a"]) + PRIVATE_FOLDER)).await;
        agent.prune(&files(&["/spool/a"])).await;
        assert_eq!(agent.kept(), ["mode:/spool"]);
        assert_eq!(folder_mode(&node), 0o700);

        agent.prune("").await;
        assert!(agent.kept().is_empty() && !exists(&node.root().join("spool")));
    }
}

#[tokio::test]
async fn commands_are_undone_in_reverse_order_also_after_a_crash() {
    let node = Node::new();
    let mut gate = node.gate("gate");
    let agent = node.agent();
    let commands = "runcmd:
      - {command: ': 1', undo: touch waits; read x <gate; cat a >>undone}
      - ': without undo'
      - {command: ': 3', undo: echo third >>undone}";
    agent.prune(&(files(&["/a"]) + commands)).await;
    let _events = agent.start(PRUNE).await;
    until(async || exists(&node.root().join("waits"))).await;
    agent.end().await;

    let agent = node.agent();
    gate.open();
    gate.open();
    agent.apply(PRUNE).await;

    assert_eq!(node.read("undone"), "third\nours");
    assert!(!exists(&node.root().join("a")));
    assert!(matches!(&agent.applier.kept()[..], [kept] if kept.reason.contains("runcmd[1]")));
}

#[tokio::test]
async fn a_file_stays_while_its_copy_cannot_be_written() {
    let node = Node::new();
    let agent = node.agent();
    agent.prune(&files(&["/a"])).await;
    let obstacle = node.state_dir().join("apply/removed");
    fs_err::write(&obstacle, "").unwrap();

    let events = agent.apply(&(files(&["/b"]) + PRUNE)).await;

    assert!(last(&events).starts_with("Failed"), "{events:?}");
    assert_eq!([node.read("a"), node.read("b")], ["ours", "ours"]);
    assert_eq!(agent.kept(), ["file:/a"]);
    fs_err::remove_file(&obstacle).unwrap();
    agent.prune(&files(&["/b"])).await;
    assert!(!exists(&node.root().join("a")));
}

#[tokio::test]
async fn files_of_a_version_without_records_are_kept() {
    let node = Node::new();
    let agent = node.agent();
    agent.apply(&files(&["/a", "/b"])).await;
    agent.end().await;
    fs_err::remove_dir_all(node.root().join("var/lib/muster/apply/changes")).unwrap();
    for name in ["apply/removed.json", "migrated"] {
        fs_err::remove_file(node.state_dir().join(name)).unwrap();
    }

    let agent = node.agent();
    agent.prune("write_files: [{path: /b, content: edited}]").await;
    agent.prune("").await;

    assert_eq!([node.read("a"), node.read("b")], ["ours", "edited"]);
    assert_eq!(agent.kept(), ["file:/a", "file:/b"]);
}

#[tokio::test]
async fn the_secrets_of_a_recipe_with_data_are_kept() {
    let node = Node::new();
    let agent = node.agent();
    let mut order: ApplyRequest = request(1, "write_files: [{path: /key, permissions: '0600'}, {path: /conf}]");
    order.origins.recipes = ["/key", "/conf"].map(|path| (path.to_owned(), "db".to_owned())).into();
    order.origins.with_data.insert("db".to_owned());
    reported(agent.applier.apply(order).await.unwrap()).await;

    agent.prune("").await;

    assert_eq!(agent.kept(), ["file:/key"]);
    assert_eq!(agent.applier.kept()[0].recipe.as_deref(), Some("db"));
}

#[tokio::test]
async fn access_ends_although_an_earlier_step_fails() {
    let node = Node::new();
    let agent = node.agent();
    let user = |name: &str, rules: &str| format!("{{name: {name}, no_create_home: true, sudo: [{rules}]}}");
    agent.apply(&format!("users: [{}, {}]", user("anna", "ALL=/a, ALL=/b"), user("bob", "ALL=/a"))).await;

    let events = agent
        .apply(&format!("bootcmd: [exit 1]\nusers: [{}, {}]", user("anna", "ALL=/a"), user("new", "ALL=/a")))
        .await;

    assert!(last(&events).starts_with("Failed") && events.contains(&"access done".to_owned()), "{events:?}");
    let rules = ["anna", "bob", "new"].map(|name| node.read(&format!("etc/sudoers.d/90-muster-{name}")));
    assert_eq!(rules, ["anna ALL=/a\n", "", ""]);
}

#[tokio::test]
async fn a_failed_undo_holds_back_new_commands_but_not_the_end_of_access() {
    let node = Node::new();
    let agent = node.agent();
    agent.prune(&(files(&["/etc/sudoers.d/guest"]) + "runcmd: [{command: touch old, undo: rm ready && rm old}]")).await;
    let edited = format!("{PRUNE}runcmd: [{{command: touch new, undo: rm new}}]");

    assert!(last(&agent.apply(&edited).await).starts_with("Failed"));
    assert!(!exists(&node.root().join("new")) && !exists(&node.root().join("etc/sudoers.d/guest")));

    node.write("ready", "");
    agent.apply_protected(&edited).await;
    assert!(exists(&node.root().join("old")));
}

#[tokio::test]
async fn a_protected_machine_keeps_its_mounts_and_the_secrets_of_unknown_recipes() {
    let node = Node::new();
    let agent = node.agent();
    agent.apply("write_files: [{path: /key, permissions: '0600'}, {path: /conf}]\nmounts: [[/dev/sdx, /rows]]").await;
    fs_err::remove_file(node.state_dir().join("apply/removed.json")).unwrap();

    agent.apply_protected(PRUNE).await;

    assert_eq!(agent.kept(), ["file:/key", "mount:/rows"]);
    agent.change_kept(KeptAction::Remove, "file:/key").await;
    assert!(exists(&node.root().join("var/backups/muster/key")));
}

#[tokio::test]
async fn a_removal_follows_no_new_link_and_restores_no_old_keys() {
    let node = Node::new();
    node.write("authorized_keys", "revoked");
    let agent = node.agent();
    agent.prune(&files(&["/old", "/new", "/authorized_keys"])).await;
    fs_err::remove_file(node.root().join("old")).unwrap();
    fs_err::os::unix::fs::symlink("new", node.root().join("old")).unwrap();

    agent.prune(&files(&["/new"])).await;

    assert_eq!(agent.kept(), ["file:/authorized_keys", "file:/old"]);
    assert_eq!(node.read("authorized_keys"), "ours");
}

#[tokio::test]
async fn a_deleted_file_that_cannot_return_is_saved_and_does_not_return_later() {
    const ABSENT: &str = "muster: {absent: [/db]}";
    let node = Node::new();
    node.write("db", "first");
    let agent = node.agent();
    agent.apply(ABSENT).await;
    node.write("db", "second");
    agent.prune("").await;
    assert!(exists(&node.root().join("var/backups/muster/db")));

    agent.apply(ABSENT).await;
    agent.prune("").await;
    assert_eq!(node.read("db"), "second");
}

#[tokio::test]
async fn the_lines_of_one_file_leave_together_and_an_edited_one_stays() {
    for node in both_kinds() {
        node.write("list", "a=0\nb=0\n");
        let agent = node.agent();
        let lines = "[one, {key: a, value: 1}, {key: b, value: 1}, two, {section: s, line: three}]";
        agent.apply(&format!("muster: {{version: 2, steps: [{{kind: lines, name: /list, lines: {lines}}}]}}")).await;
        assert_eq!(node.read("list"), "a=1\nb=1\none\ntwo\n[s]\nthree\n");
        node.write("list", "a=1\nb=2\none\ntwo\n[s]\nthree\n");

        agent.prune("").await;

        assert_eq!(node.read("list"), "a=0\nb=2\n");
        assert_eq!(agent.kept().len(), 1);
    }
}
