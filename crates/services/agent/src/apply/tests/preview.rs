//! Compares previews with what the documents then do.

use muster_api::{Origins, Preview, PreviewRequest};
use muster_types::Redacted;

use super::{Agent, Node, last, reported, request};
use crate::apply::ApplyRefusal;

impl Agent {
    pub(super) async fn preview(&self, document: &str) -> Result<Preview, ApplyRefusal> {
        self.applier
            .preview(PreviewRequest {
                tries_servers: false,
                document: Redacted::new(document.to_owned()),
                origins: Origins::default(),
                manifests: [].into(),
            })
            .await
    }
}

#[tokio::test]
async fn the_former_document_works_after_one_that_failed_halfway() {
    let node = Node::new();
    let agent = node.agent();
    let former = "write_files: [{path: /a, content: one}, {path: /b}]\nruncmd: [echo first >>ran]";
    agent.apply(former).await;
    for mistake in ["exit 1", "exit 2"] {
        let commands = format!("runcmd: [echo first >>ran, echo second >>ran, {mistake}]");
        let events = agent.apply(&format!("write_files: [{{path: /a, content: two}}, {{path: /b}}]\n{commands}")).await;
        assert!(last(&events).starts_with("Failed"), "{events:?}");
    }
    let without_first = agent.preview("{}").await;
    assert!(matches!(without_first, Err(ApplyRefusal::Replace { .. })), "{without_first:?}");

    let preview = agent.preview(former).await.unwrap();

    assert_eq!(preview.steps, ["write_files[/a]"]);
    assert_eq!(preview.abandoned, ["runcmd[1]"]);
    assert_eq!(node.read("a"), "two");
    assert_eq!(last(&agent.apply(former).await), "Done 1/3");
    assert_eq!(node.read("ran"), "first\nsecond\n");
    let again = agent.preview("runcmd: [echo first >>ran, echo second >>ran]").await.unwrap();
    assert_eq!(again.repeated, ["runcmd[1]"]);
}

#[tokio::test]
async fn a_command_of_a_killed_run_can_be_taken_back() {
    let node = Node::new();
    let agent = node.agent();
    agent.apply("{}").await;
    agent.apply("runcmd: ['true']").await;

    let mut former = request(1, "{}");
    former.origins.recorded = Some(former.hash.clone());
    let events = reported(agent.applier.apply(former).await.unwrap()).await;

    assert_eq!(last(&events), "Done 0/0");
    assert_eq!(agent.applier.kept().len(), 1);
}

#[tokio::test]
async fn a_document_is_refused_exactly_if_it_then_fails() {
    for (document, refusal) in [
        ("users: [{name: anna, uid: 3002}]", Some("has the id 3001")),
        ("write_files: [{path: /etc}]", Some("is a folder")),
        ("write_files: [{path: /etc/passwd/x}]", Some("Not a directory")),
        ("write_files: [{path: /x, owner: bob}]\nusers: [bob]", Some("no user `bob`")),
        ("timezone: Nowhere/Land", Some("no time zone")),
        ("chpasswd: {users: [{name: bob, password: x, type: text}]}", Some("no user `bob`")),
        ("users: [{name: anna, groups: [new], no_create_home: true}]", None),
        ("groups: [{team: [anna]}]", None),
        ("bootcmd: [rm -r folder]\nwrite_files: [{path: /folder}]", None),
    ] {
        let node = Node::new();
        node.write("etc/passwd", "anna:x:3001:3001::/home/anna:/bin/sh\n");
        node.write("folder/file", "");
        let agent = node.agent();

        let refusals = agent.preview(document).await.unwrap().refusals;

        assert_eq!(refusals.len(), usize::from(refusal.is_some()), "{document}: {refusals:?}");
        assert!(refusal.is_none_or(|text| refusals[0].message.contains(text)), "{document}: {refusals:?}");
        let events = agent.apply(document).await;
        assert_eq!(last(&events).starts_with("Failed"), refusal.is_some(), "{events:?}");
    }
}

#[tokio::test]
async fn additions_are_recognised_by_their_text() {
    let node = Node::new();
    node.write("list", "#a\n");
    let agent = node.agent();
    let addition = |line: &&str| format!(r#"{{path: /list, append: true, content: "{line}\n"}}"#);
    for (lines, expected) in [
        (&["a", "b"][..], "#a\na\nb\n"),
        (&["b", "c"], "#a\nb\nc\n"),
        (&["longer", "c"], "#a\nlonger\nc\n"),
        (&["new", "longer", "c"], "#a\nlonger\nc\nnew\n"),
        (&["c"], "#a\nlonger\nc\nnew\n"),
    ] {
        let files: Vec<String> = lines.iter().map(addition).collect();
        agent.apply(&format!("write_files: [{}]", files.join(", "))).await;
        assert_eq!(node.read("list"), expected);
    }
}
