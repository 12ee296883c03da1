//! Kills an agent before each change that a removal makes on the disk, and compares the results of the next agent.

use std::path::Path;
use std::process::Command;

use super::{Node, last};

/// Names the folder of the node in the process that is killed.
const VARIABLE: &str = "MUSTER_TEST_NODE";
const BEFORE: &str = r#"
muster: {absent: [/returns]}
write_files:
  - {path: /own/deep/file, content: ours}
  - {path: /used/file, content: ours}
  - {path: /used/replaced, content: ours, permissions: "0600"}
  - {path: /used/list, append: true, content: "ours\n"}
  - {path: /lists/own, append: true, content: "ours\n"}
"#;
const AFTER: &str = "muster: {prune: true, absent: [/leaves]}";
const ORIGINALS: [&str; 4] = ["leaves", "returns", "used/list", "used/replaced"];

#[tokio::test]
#[ignore = "soak long"]
async fn a_removal_continues_after_a_kill_at_any_change() {
    match std::env::var_os(VARIABLE) {
        Some(folder) => {
            let events = super::agent_in(Path::new(&folder), "boot-1", false).apply(AFTER).await;
            assert!(last(&events).starts_with("Done"), "{events:?}");
        }
        None => kill_at_each_change().await,
    }
}

async fn kill_at_each_change() {
    if Command::new("strace").arg("-V").output().is_err() {
        muster_testkit::skipped("strace is not installed; `cargo xtask setup` installs it");
    }

    let mut kills = 0;
    for call in ["rename", "renameat", "renameat2", "unlink", "unlinkat", "rmdir"] {
        let mut number = 1;
        while kill_and_continue(call, number).await {
            number += 1;
            kills += 1;
        }
    }
    assert!(kills >= 20, "only {kills} changes were seen");
}

/// Returns whether the agent made the system call that often.
async fn kill_and_continue(call: &str, number: usize) -> bool {
    let node = Node::new();
    node.write("var/lib/muster-host/claim.json", "{}");
    for path in ORIGINALS {
        node.write(path, "theirs\n");
    }
    let agent = node.agent();
    agent.apply(BEFORE).await;
    agent.end().await;

    let mut traced = Command::new("strace");
    traced.args(["-f", "-e", &format!("trace=?{call}"), "-e", &format!("inject=?{call}:signal=KILL:when={number}")]);
    traced.arg(std::env::current_exe().unwrap()).arg("a_removal_continues_after_a_kill");
    let output = traced.env(VARIABLE, node.folder.path()).output().unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code().is_none_or(|code| code == 0), "{trace}");

    let agent = node.agent();
    for document in [AFTER, "muster: {prune: true}"] {
        let events = agent.apply(document).await;
        assert!(last(&events).starts_with("Done"), "{events:?}\n{trace}");
        assert_eq!(node.root().join("leaves").exists(), document != AFTER, "{trace}");
    }
    assert_eq!(ORIGINALS.map(|path| node.read(path)), ["theirs\n"; 4], "{trace}");
    assert!(["own", "lists", "used/file"].iter().all(|path| !node.root().join(path).exists()), "{trace}");
    assert_eq!(agent.applier.kept(), [], "{trace}");
    !output.status.success()
}
