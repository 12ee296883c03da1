//! Passes files between entries of `write_files` and copies, which must not touch them.

use std::os::unix::fs::PermissionsExt as _;

use super::{Site, both_kinds, document, existing_host};
use crate::apply::tests::{Node, exists, request};

const FILES: &str = "write_files: [{path: /srv/site/a, content: one}, \
                     {path: /srv/site/lib/run, content: '#!two', permissions: '0755'}]";
const WATCHERS: &str = "{kind: reload, name: all, files: [/srv/site], command: echo ran >> log}, \
                        {kind: units, name: app.service, files: [/srv/site]}";

fn site() -> Site {
    Site::of(&[("a", "one"), ("lib/", ""), ("lib/run", "#!two")])
}

/// The stand-in of the contract test, which also notes each start.
fn add_systemd(node: &Node) {
    let script = include_str!("../contract/stand_ins/systemctl.sh");
    node.write(
        "bin/systemctl",
        &script.replace("case $1 in", "case $1 in *start) echo $1 >> ../starts; esac\ncase $1 in"),
    );
    fs_err::set_permissions(node.root().join("bin/systemctl"), std::fs::Permissions::from_mode(0o755)).unwrap();
    for folder in ["run/systemd/system", "units"] {
        fs_err::create_dir_all(node.root().join(folder)).unwrap();
    }
}

#[tokio::test]
async fn files_pass_to_a_tree_and_back_without_any_change() {
    for node in both_kinds() {
        add_systemd(&node);
        node.write("srv/site/a", "theirs");
        let agent = node.agent();
        let single = document(&[], WATCHERS, FILES);
        agent.copy(&[], &single).await;
        let state =
            || (node.stamp("srv/site/a"), node.stamp("srv/site/lib/run"), node.read("log"), node.read("starts"));
        let before = state();
        let site = site().watched("/srv/site");
        let tree = document(&[&site], WATCHERS, "");

        assert_eq!(agent.copy(&[&site], &tree).await, [""; 0]);
        assert_eq!(agent.copy(&[], &single).await, [""; 0]);
        assert_eq!(agent.copy(&[&site], &tree).await, [""; 0]);
        assert_eq!((state(), agent.applier.kept()), (before.clone(), Vec::new()));

        // The record of the unit has the same digests, so this is no reason for a restart either.
        let mut forced = request(1, &tree);
        forced.reload = true;
        crate::apply::tests::reported(agent.applier.apply(forced).await.unwrap()).await;
        assert_eq!(node.read("starts"), before.3);

        agent.apply(&document(&[], "", "")).await;
        assert_eq!(node.read("srv/site/a"), "theirs");
        assert!(!exists(&node.root().join("srv/site/lib")));
    }
}

#[tokio::test]
async fn a_revert_of_the_handover_changes_nothing_and_keeps_the_original() {
    let node = existing_host();
    node.write("srv/site/a", "theirs");
    let agent = node.agent();
    agent.copy(&[], &document(&[], "", FILES)).await;
    let stamp = node.stamp("srv/site/a");

    agent.begin_trial().await;
    agent.copy_site(&site()).await;
    assert_eq!(agent.revert().await, muster_api::TrialStage::Reverted);

    assert!(!agent.outcomes().contains("=done"), "{}", agent.outcomes());
    assert_eq!((node.stamp("srv/site/a"), agent.applier.kept()), (stamp, Vec::new()));
    agent.copy_nothing().await;
    assert_eq!(node.read("srv/site/a"), "theirs");
    assert!(!exists(&node.root().join("srv/site/lib")));
}

#[tokio::test]
async fn a_path_enters_and_leaves_the_exceptions() {
    let node = existing_host();
    node.write("srv/site/a", "theirs");
    let agent = node.agent();
    agent.copy_site(&site()).await;
    let stamp = node.stamp("srv/site/a");
    let rest = site().with("except: [/srv/site/a]");
    let with_own =
        |text: &str| document(&[&rest], "", &format!("write_files: [{{path: /srv/site/a, content: {text}}}]"));

    assert_eq!(agent.copy(&[&rest], &with_own("one")).await, [""; 0]);
    assert_eq!(node.stamp("srv/site/a"), stamp);
    assert_eq!(agent.copy(&[&rest], &with_own("other")).await, ["write_files[/srv/site/a]"]);
    assert_eq!(agent.copy_site(&site()).await, ["copies[/srv/site]"]);

    agent.copy_nothing().await;
    assert_eq!((node.read("srv/site/a").as_str(), node.saved("srv/site/a")), ("theirs", Vec::new()));
}

#[tokio::test]
async fn files_pass_to_a_tree_with_another_root() {
    let node = Node::new();
    let agent = node.agent();
    agent.copy_site(&site()).await;
    let stamp = node.stamp("srv/site/lib/run");

    let inner = Site { path: "/srv/site/lib", ..Site::of(&[("run", "#!two")]) };
    assert_eq!(agent.copy_site(&inner).await, ["remove[tree:/srv/site]"]);
    assert_eq!((node.stamp("srv/site/lib/run"), node.read("srv/site/a")), (stamp, String::new()));

    agent.copy_nothing().await;
    assert!(!exists(&node.root().join("srv")));
}

#[tokio::test]
async fn a_file_that_a_command_has_changed_is_handed_over_as_it_is() {
    const COMMAND: &str = "runcmd: [echo changed > srv/site/a]";
    let node = Node::new();
    let agent = node.agent();
    let single = document(&[], "", &format!("{FILES}\n{COMMAND}"));
    agent.copy(&[], &single).await;

    assert_eq!(agent.copy(&[&site()], &document(&[&site()], "", COMMAND)).await, [""; 0]);
    assert_eq!(agent.copy(&[], &single).await, [""; 0]);
    assert_eq!(node.read("srv/site/a"), "changed\n");
}
