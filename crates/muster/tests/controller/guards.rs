//! Access that is refused: other accounts of the machine, pages of other sites, removed operators, and callers above their
//! limits.

use std::collections::BTreeMap;
use std::process::Command;

use muster_api::CommandRequest;
use muster_testkit::{PATIENCE, Running, Sandbox, require_nodes, scenarios, wait_for};
use muster_transport::{ControllerAddress, ControllerClient, Proof, TransportError};
use muster_types::Redacted;

use crate::{Serving, curl, new_sandbox, utf8};

const TASK: &str = r#"{"type":"local","cmd":["true"]}"#;

/// Starts the controller with the `CQueue` interface, and returns its address.
fn with_queue(sandbox: &Sandbox, words: &[&str]) -> (Running, String) {
    let running = sandbox.start(&[&["serve", "--listen", "127.0.0.1:0", "--cqueue=127.0.0.1:0"], words].concat());
    let address = wait_for("the CQueue interface", PATIENCE, || {
        let said = running.stderr();
        let line = said.lines().find(|line| line.starts_with("The CQueue interface is available at "))?;
        Some(line.rsplit_once(' ')?.1.to_owned())
    });
    (running, format!("{address}/task"))
}

/// The status that curl gets when run by another account.
fn as_nobody(words: &[&str], url: &str) -> String {
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "curl", "-s", "-o", "/dev/null"]);
    let output = command.args(["-w", "%{http_code}"]).args(words).arg(url).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

scenarios! {
    "guards.scenarios.md":
    a_token_is_closed_to_others_wherever_it_is_written,
}

#[test]
fn an_interface_without_tokens_is_for_its_own_account() {
    let sandbox = new_sandbox();
    let (running, url) = with_queue(&sandbox, &[]);
    assert_eq!(curl(&["-d", TASK], &url).0, "200");
    for header in ["Origin: https://evil.example", "Host: evil.example", "Sec-Fetch-Site: cross-site"] {
        assert_eq!(curl(&["-d", TASK, "-H", header], &url).0, "403", "{header}");
    }
    if nix::unistd::geteuid().is_root() {
        assert_eq!(as_nobody(&["-d", TASK], &url), "401");
        let token = fs_err::read_to_string(sandbox.state().join("serve.token")).unwrap();
        let header = format!("Authorization: Bearer {}", token.trim());
        assert_eq!(as_nobody(&["-d", TASK, "-H", &header], &url), "200");
    }
    running.signal(nix::sys::signal::Signal::SIGTERM);
    running.wait().success();
    let (running, url) = with_queue(&sandbox, &["--cqueue-anyone"]);
    assert_eq!(curl(&["-d", TASK, "-H", "Host: queue.example"], &url).0, "200");
    for site in ["evil.example", "queue.example"] {
        let (host, origin) = ("Host: queue.example", format!("Origin: http://{site}"));
        assert_eq!(curl(&["-d", TASK, "-H", host, "-H", &origin], &url).0, "403", "{site}");
    }
    if nix::unistd::geteuid().is_root() {
        assert_eq!(as_nobody(&["-d", TASK], &url), "200");
    }
    running.signal(nix::sys::signal::Signal::SIGTERM);
    running.wait().success();
}

#[test]
fn a_certificate_in_a_browser_gives_other_sites_nothing() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let shown = sandbox.muster(&["operator", "add", "browser", "--role", "operate", "--certificate"]).success().stdout;
    let (shown, authority) = (sandbox.write("b.pem", &shown), sandbox.state().join("controller/pki/ca.crt"));
    let ask = |words: &[&str], path: &str| {
        let known = ["--cacert", utf8(&authority), "--cert", utf8(&shown), "-X", "POST"];
        curl(&[&known, words].concat(), &format!("https://{}{path}", serving.address)).0
    };
    let task = r#"{"command":["true"]}"#;
    let page = ["-H", "Origin: https://evil.example", "-H", "Content-Type: text/plain"];
    assert_eq!(ask(&[&page[..], &["-d", task]].concat(), "/api/v1/tasks"), "403");
    assert_eq!(ask(&page, "/api/v1/clusters/x/aside"), "403");
    assert_eq!(ask(&["-H", "Content-Type: text/plain", "-d", task], "/api/v1/tasks"), "415");
    assert_eq!(ask(&["-d", task], "/api/v1/tasks"), "201");
    serving.end().success();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_reader_leaves_room_for_others() {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let (host, port) = serving.address.rsplit_once(':').unwrap();
    let [reader, other] = ["reader", "other"].map(|name| {
        let token = sandbox.muster(&["operator", "add", name, "--role", "read"]).success().stdout;
        let fingerprint = serving.fingerprint.clone();
        let address = ControllerAddress { host: host.to_owned(), port: port.parse().unwrap(), fingerprint };
        ControllerClient::remote(address, Proof::Token(Redacted::new(token.trim().to_owned()))).unwrap()
    });
    // The command reads its input, which does not end.
    let request = CommandRequest {
        words: ["node", "set", "expand"].map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        folder: "/".into(),
        files: Vec::new(),
        window: None,
        pipes: [true; 3],
    };
    let mut taken = Vec::new();
    let refused = loop {
        match reader.command("/api/v1/commands", &request).await {
            Ok(stream) => taken.push(stream),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, TransportError::Refused { status: 503, .. }), "{refused}");
    assert_eq!(taken.len(), 16);
    drop(other.command("/api/v1/commands", &request).await.unwrap());
    // The owner can still run commands.
    sandbox.muster(&["down", "nowhere", "--yes"]).exits(1);
    // Connections of removed operators are closed.
    sandbox.muster(&["operator", "rm", "reader"]).success();
    for stream in taken {
        let (_sender, mut receiver) = stream.split();
        let end = async { while matches!(receiver.recv().await, Ok(Some(_))) {} };
        tokio::time::timeout(PATIENCE, end).await.unwrap();
    }
    serving.end().success();
}

#[test]
fn orders_to_nodes_are_written_down_and_end_with_their_operator() {
    require_nodes();
    let (sandbox, other) = (new_sandbox(), new_sandbox());
    sandbox.write("cluster.yaml", "cluster: guarded\ngroups:\n  web: {}\n");
    let serving = Serving::start(&sandbox, &[]);
    let invited = sandbox.muster(&["operator", "add", "laptop", "--role", "operate"]).success();
    let port = serving.address.rsplit_once(':').unwrap().1;
    assert!(invited.stderr.contains(&format!(":{port} --fingerprint {}", serving.fingerprint)), "{invited}");
    let token = other.write("token", &invited.stdout);
    let words = ["--fingerprint", &serving.fingerprint, "--token-file", utf8(&token)];
    other.muster(&[&["context", "add", "lab", "--server", &serving.address], &words[..]].concat()).success();
    sandbox.muster(&["up"]).success();

    // Commands that cannot run remotely are refused; the others apply to the remote clusters.
    assert!(other.muster(&["node", "addresses"]).success().stdout.contains("web-1.guarded"));
    for words in [&["state", "backup", "copy"][..], &["node", "addresses", "--write"]] {
        let refused = other.muster(words).exits(64);
        assert!(refused.stderr.contains("`lab`") && refused.stderr.contains("--context local"), "{refused}");
    }
    assert!(!other.work().join("copy").exists());

    other.muster(&["exec", "web-1", "--", "sh", "-c", "API_TOKEN=swordfish; exit 3"]).exits(3);
    other.muster(&["gossip", "event", "reload", "swordfish"]).success();
    other.muster(&["task", "submit", "--", "echo", "--password", "swordfish"]).success();
    sandbox.muster(&["operator", "set", "laptop", "--role", "read"]).success();
    let seen = other.muster(&["audit"]).success().stdout;
    assert!(seen.contains("laptop: exec web-1: failed with exit code 3") && !seen.contains("sh -c"), "{seen}");
    sandbox.muster(&["operator", "set", "laptop", "--role", "operate"]).success();
    let script = "echo $$ > /run/open; echo open; while sleep 0.1; do :; done";
    let mut open = other.start(&["exec", "web-1", "--", "sh", "-c", script]);
    open.wait_line(PATIENCE, |line| line.contains("open")).unwrap();
    sandbox.muster(&["operator", "rm", "laptop"]).success();
    assert_ne!(open.wait().code, 0);
    let is_there = ["exec", "web-1", "--", "sh", "-c", "kill -0 $(cat /run/open)"];
    wait_for("the command to end on the node", PATIENCE, || (sandbox.muster(&is_there).code != 0).then_some(()));
    sandbox.muster(&["down", "--yes"]).success();

    let audit = sandbox.muster(&["audit", "guarded", "--tasks"]).success().stdout;
    let is_told = |words: &[&str]| audit.lines().any(|line| words.iter().all(|word| line.contains(word)));
    for words in [
        &["laptop: exec web-1: sh -c API_TOKEN=<secret>", "failed with exit code 3"][..],
        &["laptop: event reload", "done"],
        &["laptop: task submit, as 1: echo --password <secret>", "done"],
        &["user ", "added operator laptop with the role operate", "done"],
        &["user ", "removed the operator laptop", "done"],
    ] {
        assert!(is_told(words), "{words:?}: {audit}");
    }
    assert!(!audit.contains("swordfish"), "{audit}");
    serving.end().success();
}
