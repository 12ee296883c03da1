//! Writes, edits, repairs and removes trees.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;

use muster_api::{KeptAction, KeptRequest, SharedRequest};
use muster_types::Generation;

use super::{Part, Site, both_kinds, document, existing_host};
use crate::apply::steps::undo::{self, SharedFiles};
use crate::apply::tests::{Node, exists, last, until};

const STEP: &str = "copies[/srv/site]";
const LEFTOVERS: &str = "remove[leftovers:/srv/site]";
const RELOAD: &str = "{kind: reload, name: lib, files: [/srv/site/lib], command: echo ran >> log}";

#[tokio::test]
async fn a_tree_keeps_folders_links_and_any_name_and_leaves_completely() {
    for node in both_kinds() {
        let agent = node.agent();
        let site = Site::new(&[
            (b"caf\xe9", Part::File("latin")),
            (b"empty", Part::Folder),
            (b"now", Part::Link("run")),
            (b"run", Part::File("#!/bin/sh")),
        ]);
        assert_eq!(agent.copy_site(&site).await, [STEP]);
        let root = node.root().join("srv/site");
        assert_eq!(fs_err::read_to_string(root.join(OsStr::from_bytes(b"caf\xe9"))).unwrap(), "latin");
        assert!(root.join("empty").is_dir() && root.join("now").is_symlink());
        assert_eq!((node.read("srv/site/now").as_str(), node.mode("srv/site/run")), ("#!/bin/sh", 0o755));

        assert_eq!(agent.copy_nothing().await, ["remove[tree:/srv/site]"]);
        assert!(!exists(&node.root().join("srv")));
    }
}

#[tokio::test]
async fn followed_links_are_copies_until_the_step_keeps_them() {
    for node in both_kinds() {
        let agent = node.agent();
        let site = Site::new(&[(b"now", Part::Link("v1")), (b"v1", Part::Folder), (b"v1/main", Part::File("code"))]);
        for (keys, is_link) in
            [("follow_links: true", false), ("follow_links: false", true), ("follow_links: true", false)]
        {
            agent.copy_site(&site.clone().with(keys)).await;
            assert_eq!(node.root().join("srv/site/now").is_symlink(), is_link);
            assert_eq!([node.read("srv/site/now/main"), node.read("srv/site/v1/main")], ["code"; 2]);
        }
    }
}

#[tokio::test]
async fn an_edit_writes_only_what_differs_and_runs_only_its_watchers() {
    let node = Node::new();
    let agent = node.agent();
    let copy = async |files: &[(&str, &str)]| {
        let site = Site::of(files).watched("/srv/site/lib");
        agent.copy(&[&site], &document(&[&site], RELOAD, "")).await
    };
    copy(&[("lib/", ""), ("lib/a", "1"), ("lib/b", "1"), ("page", "1")]).await;
    let stamp = node.stamp("srv/site/lib/a");

    assert_eq!(copy(&[("lib/", ""), ("lib/a", "1"), ("lib/b", "1"), ("page", "2")]).await, [STEP]);
    assert_eq!(copy(&[("lib/", ""), ("lib/a", "1"), ("lib/b", "2"), ("page", "2")]).await, [STEP, "reload[lib]"]);
    assert_eq!(copy(&[("lib/", ""), ("lib/a", "1"), ("lib/b", "2")]).await, [LEFTOVERS]);
    assert_eq!(copy(&[("lib/", ""), ("lib/a", "1")]).await, ["reload[lib]", LEFTOVERS]);
    assert_eq!((node.stamp("srv/site/lib/a"), node.read("log").lines().count()), (stamp, 3));

    node.write("srv/site/lib/a", "x");
    assert_eq!(agent.applier.drifted().await, [STEP]);
    assert_eq!(copy(&[("lib/", ""), ("lib/a", "1")]).await, [STEP, "reload[lib]"]);
    assert_eq!((node.read("srv/site/lib/a"), node.saved("srv/site/lib/a")), ("1".to_owned(), vec!["x".to_owned()]));
}

#[tokio::test]
async fn a_reload_runs_once_more_after_its_tree_has_left() {
    let node = Node::new();
    let agent = node.agent();
    let site = Site::of(&[("lib/", ""), ("lib/a", "1")]).watched("/srv/site/lib");
    agent.copy(&[&site], &document(&[&site], RELOAD, "")).await;

    let events = agent.apply(&document(&[], "", "")).await;

    assert!(last(&events).starts_with("Done"), "{events:#?}");
    assert_eq!(node.read("log"), "ran\nran\n");
}

#[tokio::test]
async fn the_files_of_the_host_return_and_edited_ones_are_kept() {
    let node = existing_host();
    node.write("srv/site/a", "theirs");
    node.write("srv/site/upload", "data");
    fs_err::set_permissions(node.root().join("srv/site/a"), Permissions::from_mode(0o640)).unwrap();
    let agent = node.agent();
    let site = Site::of(&[("a", "ours"), ("b", "ours"), ("c", "ours")]);
    let notices = agent.preview_with(&[&site], &document(&[&site], "", "")).await.notices;
    assert!(notices[0].effect.starts_with("it replaces 1 file of the host"), "{notices:?}");

    agent.copy_site(&site).await;
    assert_eq!((node.read("srv/site/a").as_str(), node.mode("srv/site/a")), ("ours", 0o640));
    agent.copy_site(&site.clone().with("mode: '0600'")).await;
    assert_eq!([node.mode("srv/site/a"), node.mode("srv/site/b")], [0o600; 2]);
    agent.copy_site(&site).await;
    assert_eq!([node.mode("srv/site/a"), node.mode("srv/site/b")], [0o640, 0o644]);

    node.write("srv/site/b", "edited");
    agent.copy_nothing().await;
    assert_eq!(
        ["a", "b", "c", "upload"].map(|name| node.read(&format!("srv/site/{name}"))),
        ["theirs", "edited", "", "data"]
    );
    assert_eq!(agent.applier.kept()[0].reason, "/srv/site/b: it was changed after the cluster wrote it");

    let items = ["tree:/srv/site".to_owned()].into();
    let request = KeptRequest { generation: Generation(1), action: KeptAction::Remove, items };
    assert_eq!(agent.applier.change_kept(request).await.unwrap(), []);
    assert!(!exists(&node.root().join("srv/site/b")));
    assert_eq!(node.saved("srv/site/b"), ["edited"]);
}

#[tokio::test]
async fn a_host_that_leaves_gets_its_files_back() {
    let node = existing_host();
    node.write("srv/site/a", "theirs");
    node.write("srv/site/b", "theirs too");
    let agent = node.agent();
    agent.copy_site(&Site::of(&[("a", "ours"), ("b", "ours"), ("new/", ""), ("new/c", "ours")])).await;
    node.write("srv/site/b", "edited");

    let restored = undo::restore(&agent.applier.shared.machine, SharedFiles::Undo).await.unwrap().unwrap();

    assert_eq!([node.read("srv/site/a"), node.read("srv/site/b")], ["theirs", "edited"]);
    assert!(!exists(&node.root().join("srv/site/new")));
    assert!(restored.remaining[0].text.contains("srv/site/b: it was changed"), "{restored:?}");
    assert_eq!(node.saved("srv/site/b"), ["theirs too"]);
}

#[tokio::test]
async fn what_left_without_prune_stays_when_later_files_are_removed() {
    let node = Node::new();
    let agent = node.agent();
    agent.copy_site(&Site::of(&[("a", "1"), ("b", "1"), ("c", "1")])).await;
    let smaller = Site::of(&[("a", "1"), ("b", "1")]);
    let unpruned = document(&[&smaller], "", "").replace("prune: true", "prune: false");
    agent.send(&smaller).await;
    assert!(last(&agent.apply(&unpruned).await).starts_with("Done 0/"));

    assert_eq!(agent.copy_site(&Site::of(&[("a", "1")])).await, [LEFTOVERS]);

    assert_eq!([node.read("srv/site/b"), node.read("srv/site/c")], ["", "1"]);
    assert_eq!(agent.applier.kept()[0].reason, "/srv/site/c: it left the file while `prune` was off");
}

#[tokio::test]
async fn shared_files_stay_until_the_owner_releases_them() {
    let node = existing_host();
    node.write("etc/exports", "/srv *(rw)\n");
    node.write("srv/site/first", "by another host");
    let agent = node.agent();
    agent.copy_site(&Site::of(&[("a", "1"), ("first", "by another host")])).await;

    assert_eq!(agent.copy_nothing().await, [""; 0]);
    assert_eq!(agent.applier.kept()[0].shared_file.as_deref(), Some("/srv/site"));
    assert_eq!(node.read("srv/site/a"), "1");

    let released = ["tree:/srv/site".to_owned()].into();
    agent.applier.settle_shared(SharedRequest { generation: Generation(1), released, keys: [].into() }).await.unwrap();
    assert_eq!([node.read("srv/site/a"), node.read("srv/site/first")], ["", "by another host"]);
}

#[tokio::test]
async fn a_link_that_a_user_has_planted_is_not_followed() {
    let node = Node::new();
    node.write("secret/a", "private");
    let root = node.root().join("srv/site");
    fs_err::create_dir_all(&root).unwrap();
    fs_err::set_permissions(&root, Permissions::from_mode(0o777)).unwrap();
    fs_err::os::unix::fs::symlink("../../secret", root.join("lib")).unwrap();
    let agent = node.agent();
    let site = Site::of(&[("lib/", ""), ("lib/a", "ours")]);
    agent.send(&site).await;

    let events = agent.apply(&document(&[&site], "", "")).await;

    assert!(events.iter().any(|event| event.contains("so it is not followed")), "{events:#?}");
    assert_eq!(node.read("secret/a"), "private");
}

#[tokio::test]
async fn a_change_by_a_command_outlasts_edits_of_other_files() {
    let node = Node::new();
    let agent = node.agent();
    let copy = async |a: &str, b: &str| {
        let site = Site::of(&[("a", a), ("b", b)]);
        agent.copy(&[&site], &document(&[&site], "", "runcmd: [echo changed > srv/site/a]")).await;
        [node.read("srv/site/a"), node.read("srv/site/b")]
    };
    assert_eq!(copy("1", "1").await, ["changed\n", "1"]);
    assert_eq!(copy("1", "2").await, ["changed\n", "2"]);
    assert_eq!(copy("2", "2").await, ["2", "2"]);
}

#[tokio::test]
async fn a_boot_restores_lost_files_but_no_edited_ones() {
    let mut node = Node::new();
    let agent = node.agent();
    agent.copy_site(&Site { path: "/run/site", ..Site::of(&[("a", "1"), ("b", "1")]) }).await;
    agent.end().await;
    fs_err::remove_file(node.root().join("run/site/a")).unwrap();
    node.write("run/site/b", "edited");

    node.reboot("boot-2", false);
    let agent = node.agent();
    until(async || agent.outcomes().starts_with("Done")).await;

    assert_eq!([node.read("run/site/a"), node.read("run/site/b")], ["1", "edited"]);
}
