//! Tests what happens to commands that do not end by themselves.

use super::{Agent, Node, last, outcome, until};

/// Waits until the processes whose ids are in a file of the node, one per line, have ended.
async fn gone(node: &Node, file: &str) {
    for pid in node.read(file).lines() {
        until(async || muster_sys::process::start_ticks(pid.parse().unwrap()).is_err()).await;
    }
}

fn is_alive(node: &Node, file: &str) -> bool {
    muster_sys::process::start_ticks(node.read(file).trim().parse().unwrap()).is_ok()
}

fn failure(words: &[String]) -> &str {
    words.iter().find(|word| word.contains(" failed ")).map_or("", String::as_str)
}

#[tokio::test]
async fn a_command_is_ended_after_its_timeout_with_all_that_it_started() {
    let node = Node::new();
    let agent = node.agent();
    let hangs = "echo asking the peer; setsid sleep 1000 & echo $! > pids; (sleep 1000; touch never) & echo $! >> pids; \
                 sleep 1000; touch never";
    let words = agent
        .apply(&format!(
            "runcmd:\n- sleep 1000 & echo $! > before\n- {{command: \"{hangs}\", timeout: 3s}}\n- touch never\n"
        ))
        .await;
    let expected =
        "runcmd[1] failed None it did not finish within 3 s and was killed with all processes that it had started";
    assert!(failure(&words).starts_with(expected), "{words:?}");
    assert!(failure(&words).ends_with("[\"asking the peer\"]"), "the failure includes the last output: {words:?}");
    assert_eq!(last(&words), "Failed 1/3");
    gone(&node, "pids").await;
    assert!(!node.root().join("never").exists());
    assert!(is_alive(&node, "before"), "background processes of earlier commands continue");
    let before = node.read("before").trim().parse().unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(before), nix::sys::signal::Signal::SIGKILL).unwrap();
}

#[tokio::test]
async fn a_reload_has_a_timeout_too() {
    let node = Node::new();
    let agent = node.agent();
    let with = |command: &str, timeout: &str| {
        format!(
            "write_files: [{{path: /a, content: x}}]\n\
             muster: {{reload: [{{name: x, files: [/a], timeout: {timeout}, command: '{command}'}}]}}\n"
        )
    };
    let words =
        agent.apply(&with("trap \"echo cleaned up; exit\" TERM; echo $$ > pids; sleep 1000 & wait", "3s")).await;
    assert!(failure(&words).contains("did not finish within 3 s"), "{words:?}");
    assert!(failure(&words).ends_with("[\"cleaned up\"]"), "{words:?}");
    gone(&node, "pids").await;
    let words = agent.apply(&with("true", "1m")).await;
    assert_eq!(last(&words), "Done 1/2", "{words:?}");
}

#[tokio::test]
async fn what_keeps_going_does_so_after_a_timeout_with_the_same_variables() {
    let node = Node::new();
    let document = "muster: {keep_going: true}\n\
                    runcmd: [A=kept, {command: echo here; sleep 1000, timeout: 3s}, 'echo $A > log', 'false', echo end >> log]\n";
    let words = node.agent().apply(document).await;
    let reported = "warning runcmd[1] timed out after 3 s; the configuration continued: here";
    assert!(words.contains(&reported.to_owned()), "{words:?}");
    assert_eq!((last(&words), node.read("log").as_str()), ("Done 5/5", "kept\nend\n"));
}

/// A command that writes its process id and never ends.
const HANGS: &str =
    "runcmd: ['echo one >> log', 'echo $$ >> pids; echo waiting for db-1; sleep 1000', echo end >> log]";

async fn begin(node: &Node, agent: &Agent) {
    drop(agent.start(HANGS).await);
    until(async || agent.logged(Some("runcmd[1]")).await == ["waiting for db-1"]).await;
    assert!(!node.read("pids").is_empty());
}

#[tokio::test]
async fn what_runs_is_reported_with_its_last_line() {
    let node = Node::new();
    let agent = node.agent();
    begin(&node, &agent).await;
    let state = agent.applier.state().unwrap();
    let step = state.steps.iter().find(|step| outcome(step.outcome) == "running").unwrap();
    let detail = step.detail.as_deref().unwrap();
    assert!(
        detail.starts_with("for ") && detail.ends_with(" of at most 10 min; last line: waiting for db-1"),
        "{detail}"
    );
    agent.end().await;
}

#[tokio::test]
async fn another_document_ends_what_runs() {
    let node = Node::new();
    let agent = node.agent();
    begin(&node, &agent).await;
    let refused = agent.applier.apply(super::request(1, "runcmd: [other, 'true']")).await.unwrap_err();
    assert!(refused.to_string().contains("requires the node to be replaced"), "{refused}");
    assert!(is_alive(&node, "pids"), "a rejected document stops nothing");
    let old = agent.start(HANGS).await;
    let words = agent.apply("runcmd: ['echo one >> log', 'echo two >> log']").await;
    assert!(words[0].starts_with("warning runcmd[1] of the previous document was stopped after "), "{words:?}");
    assert_eq!((last(&words), node.read("log").as_str()), ("Done 1/2", "one\ntwo\n"));
    gone(&node, "pids").await;
    let words = super::reported(old).await;
    assert!(failure(&words).contains("another document is to be applied"), "{words:?}");
    assert_eq!(last(&words), "Failed 1/3");
}

#[tokio::test]
async fn cloud_init_per_is_there() {
    let mut node = Node::new();
    let mark =
        |frequency: &str| format!("[cloud-init-per, {frequency}, my-{frequency}, sh, -c, 'echo {frequency} >> log']");
    let document = format!("bootcmd: [{}, {}, {}]", mark("once"), mark("always"), mark("instance"));
    let agent = node.agent();
    assert_eq!(last(&agent.apply(&document).await), "Done 3/3");
    agent.end().await;
    node.reboot("boot-2", false);
    let agent = node.agent();
    until(async || agent.outcomes().starts_with("Done")).await;
    assert_eq!(node.read("log"), "once\nalways\ninstance\nalways\n");
}
