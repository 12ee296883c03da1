//! Sends content to a node, damages it there, and checks what the node keeps.

use std::path::PathBuf;

use muster_api::content::Piece;
use muster_api::{TrialOrder, TrialStage};
use muster_cloudinit::content::Content;

use super::{Site, document, existing_host, piece};
use crate::apply::steps::content::ContentError;
use crate::apply::tests::{Node, last};

impl Node {
    fn stored_path(&self, text: &str) -> PathBuf {
        self.state_dir().join("apply/content").join(Content::of(text.as_bytes()).hash.to_string())
    }

    fn stored_count(&self) -> usize {
        let entries = fs_err::read_dir(self.state_dir().join("apply/content")).unwrap();
        entries.filter(|entry| entry.as_ref().unwrap().file_name() != "expected").count()
    }
}

#[tokio::test]
async fn a_node_gets_each_content_once_and_keeps_only_what_it_needs() {
    let node = Node::new();
    let agent = node.agent();
    let first = Site::of(&[("a", "same"), ("b", "same"), ("c", "old")]);
    let second = Site::of(&[("a", "same"), ("c", "new")]);
    assert_eq!(agent.send(&first).await, 3);
    agent.copy_site(&first).await;

    assert_eq!(agent.send(&second).await, 2);
    agent.applier.shared.tidy_content().await;
    assert_eq!(node.stored_count(), 5, "the next document has yet to arrive");
    agent.copy_site(&second).await;
    assert_eq!(node.stored_count(), 3);
    agent.copy_nothing().await;
    assert_eq!(node.stored_count(), 0);
}

#[tokio::test]
async fn a_large_file_arrives_in_pieces_and_gets_its_name_only_if_it_is_right() {
    let node = Node::new();
    let agent = node.agent();
    let part = |offset: u64, text: &str| vec![Piece { offset, bytes: text.into(), ..piece(b"onetwosix") }];
    let put = async |offset, text: &str| agent.applier.put_content(part(offset, text)).await;

    put(0, "one").await.unwrap();
    assert!(matches!(put(6, "six").await, Err(ContentError::Gap)));
    put(0, "one").await.unwrap();
    assert!(matches!(put(3, "twoten").await, Err(ContentError::Mismatch)));
    assert_eq!(node.stored_count(), 0);
    let huge = Piece { size: 1 << 62, ..piece(b"one") };
    assert!(matches!(agent.applier.put_content(vec![huge]).await, Err(ContentError::NoRoom { .. })));

    for (offset, text) in [(0, "one"), (3, "two"), (3, "two"), (6, "six")] {
        put(offset, text).await.unwrap();
    }
    let hash = Content::of(b"onetwosix").hash;
    let step = format!("{{kind: copies, name: /opt/tool, sha256: '{hash}', size: 9}}");
    assert_eq!(agent.copy(&[], &document(&[], &step, "")).await, ["copies[/opt/tool]"]);
    assert_eq!(node.read("opt/tool"), "onetwosix");
    assert_eq!(agent.copy_nothing().await, ["remove[file:/opt/tool]"]);
}

#[tokio::test]
async fn damaged_content_is_never_installed_and_is_sent_again() {
    let node = Node::new();
    let agent = node.agent();
    let site = Site::of(&[("a", "right")]);
    agent.send(&site).await;
    fs_err::write(node.stored_path("right"), "wrong").unwrap();

    let events = agent.apply(&document(&[&site], "", "")).await;
    assert!(events.iter().any(|event| event.contains("the node lacks the content for /srv/site/a")), "{events:#?}");
    assert_eq!(fs_err::read_dir(node.root().join("srv/site")).unwrap().count(), 0);

    assert_eq!(agent.send(&site).await, 1);
    agent.copy_site(&site).await;
    assert_eq!(node.read("srv/site/a"), "right");
}

#[tokio::test]
async fn without_its_manifest_a_tree_deletes_nothing() {
    let node = Node::new();
    let agent = node.agent();
    agent.copy(&[], &document(&[], "", "write_files: [{path: /srv/site/a, content: one}]")).await;

    let events = agent.apply(&document(&[&Site::of(&[("a", "one")])], "", "")).await;

    assert!(last(&events).starts_with("Failed"), "{events:#?}");
    assert_eq!(node.read("srv/site/a"), "one");
}

#[tokio::test]
async fn a_revert_has_its_content_even_if_the_store_had_lost_it() {
    let node = Node::new();
    let agent = node.agent();
    agent.copy_site(&Site::of(&[("a", "first"), ("b", "gone"), ("data", "seed")])).await;
    fs_err::remove_file(node.stored_path("first")).unwrap();

    agent.begin_trial().await;
    agent.copy_site(&Site::of(&[("a", "second"), ("c", "added"), ("data", "seed")])).await;
    node.write("srv/site/data", "written since");
    assert_eq!(agent.revert().await, TrialStage::Reverted);

    let files = ["a", "b", "c", "data"].map(|name| node.read(&format!("srv/site/{name}")));
    assert_eq!(files, ["first", "gone", "", "written since"]);
    assert_eq!(agent.applier.drifted().await, ["copies[/srv/site]"]);
    agent.order(TrialOrder::Close).await;
    assert_eq!(node.stored_count(), 4);
}

#[tokio::test]
async fn a_revert_leaves_the_edited_file_that_the_trial_has_kept() {
    let node = Node::new();
    let agent = node.agent();
    agent.copy_site(&Site::of(&[("a", "first"), ("b", "ours")])).await;
    node.write("srv/site/b", "by hand");

    agent.begin_trial().await;
    agent.copy_site(&Site::of(&[("a", "second")])).await;
    assert_eq!(agent.revert().await, TrialStage::Reverted);
    assert_eq!([node.read("srv/site/a"), node.read("srv/site/b")], ["first", "by hand"]);
    assert_eq!(agent.applier.drifted().await, ["copies[/srv/site]"]);
}

#[tokio::test]
async fn the_original_of_a_host_outlasts_a_failed_step_and_an_edit() {
    let node = existing_host();
    node.write("srv/site/a", "theirs");
    let agent = node.agent();
    let site = Site::of(&[("a", "ours"), ("b", "last")]);
    agent.send(&site).await;
    fs_err::write(node.stored_path("last"), "LAST").unwrap();
    assert!(last(&agent.apply(&document(&[&site], "", "")).await).starts_with("Failed"));
    assert_eq!(node.read("srv/site/a"), "ours");

    node.write("srv/site/a", "edited");
    agent.copy_site(&site).await;
    agent.copy_nothing().await;
    assert_eq!(node.read("srv/site/a"), "theirs");
    assert_eq!(node.saved("srv/site/a"), ["edited"]);
}
