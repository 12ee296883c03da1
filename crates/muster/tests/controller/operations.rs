//! Operations, through the Rust client.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use muster_client::operation::{Answer, Operation, OperationState};
use muster_client::request::{
    ChangeNodes, Confirm, CopyFiles, Down, Exec, File, FindUnmanaged, NodeAction, Options, Plan, PlanDown,
    PlanRollback, Rollback, Scale, Source, Up,
};
use muster_client::result::ExecResult;
use muster_client::{Client, ClusterName, Credentials, Endpoint, Error, Redacted};
use muster_testkit::{PATIENCE, Sandbox, require_nodes, wait_for};
use serde_json::Value;

use crate::{Serving, new_sandbox};

const FILE: &str = "cluster: lab\nsecrets: { password: 'env:PASSWORD' }\ngroups:\n  web:\n    count: 1..4\n    \
                    files: { /srv/password: { content: '{{ secrets.password }}' } }\n";

fn lab() -> ClusterName {
    "lab".parse().unwrap()
}

fn operator(sandbox: &Sandbox, serving: &Serving, name: &str) -> Client {
    let token = sandbox.muster(&["operator", "add", name, "--role", "operate"]).success().stdout;
    remote(serving, &serving.fingerprint, token)
}

fn remote(serving: &Serving, fingerprint: &str, token: String) -> Client {
    let (host, port) = serving.address.rsplit_once(':').unwrap();
    let credentials = Credentials::Token(Redacted::new(token));
    Client::new(Endpoint::https((host, port.parse().unwrap()), &[], fingerprint, credentials)).unwrap()
}

fn owner(serving: &Serving) -> Client {
    Client::new(Endpoint::Socket(serving.socket.clone().into())).unwrap()
}

fn with(confirm: Confirm) -> Options {
    let mut options = Options::default();
    options.confirm = confirm;
    options
}

fn sending(file: File) -> Options {
    let mut options = Options::default();
    options.files.push(file);
    options
}

fn uploaded(text: &str) -> Options {
    let mut options = sending(File::new("/home/ada/lab.yaml", text.as_bytes()));
    options.secrets.insert("password".to_owned(), Redacted::new("open sesame".to_owned()));
    options
}

fn scale(count: u32) -> Scale {
    Scale::new(lab(), [("web".parse().unwrap(), count)])
}

fn small_cluster() -> Sandbox {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", "cluster: lab\ngroups:\n  web: {}\n");
    sandbox.muster(&["up"]).success();
    sandbox
}

async fn ended(client: &Client, id: &str) -> Operation {
    client.follow(id, 0, |_| {}).await.unwrap()
}

#[tokio::test]
async fn a_remote_operator_plans_applies_changes_and_removes_a_cluster() {
    require_nodes();
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let (client, plain) = (operator(&sandbox, &serving, "ada"), Options::default());
    let plan = Plan::new(Source::file("/home/ada/lab.yaml"));
    let Err(Error::Operation { error, .. }) = client.run(&plan, &uploaded(&FILE.replace("count", "cuont"))).await
    else {
        panic!("the mistake was accepted")
    };
    assert_eq!((error.mistakes[0].file.as_deref(), error.mistakes[0].line), (Some("/home/ada/lab.yaml"), Some(5)));
    let hash = client.run(&plan, &uploaded(FILE)).await.unwrap().hash;
    let mut up = Up::new(plan.source);
    up.apply.expect_plan = Some(hash);
    let changed = client.run(&up, &uploaded(&FILE.replace("1..4", "2..4"))).await.unwrap_err();
    assert_eq!((changed.code(), changed.cause_code()), ("failed", "plan_changed"));
    assert_eq!(client.run(&up, &uploaded(FILE)).await.unwrap().nodes.len(), 1);
    assert_eq!(client.run(&scale(3), &plain).await.unwrap().nodes.len(), 3);

    let mut exec = Exec::new(lab(), "@web", &["cat", "/srv/password", "-"]);
    exec.input = Some("!".to_owned());
    let outputs = client.run(&exec, &plain).await.unwrap().nodes;
    assert_eq!(outputs.iter().map(|node| node.stdout.trim()).collect::<Vec<_>>(), ["open sesame!"; 3]);
    assert_eq!(
        client.run(&Exec::new(lab(), "web-1", &["sh", "-c", "exit 64"]), &plain).await.unwrap().nodes[0].code,
        64
    );
    let reboot = ChangeNodes::new(lab(), NodeAction::Reboot, "web-2");
    assert_eq!(client.run(&reboot, &plain).await.unwrap().nodes[0].phase.as_str(), "ready");

    assert_eq!(client.run(&scale(2), &plain).await.unwrap_err().code(), "confirmation_required");
    for (key, yes, nodes) in [("first", false, 3), ("second", true, 2)] {
        let id = client.start(&scale(2), &with(Confirm::Ask), key).await.unwrap().id;
        let mut plans = Vec::new();
        let asked = client.follow(&id, 0, |event| plans.extend(event.plan.clone())).await.unwrap().question.unwrap();
        assert_eq!(asked.kind.as_deref(), Some("apply_plan"));
        assert_eq!(asked.subjects, ["lab"]);
        let removal = plans[0]["actions"].as_array().unwrap().iter().find(|action| action["verb"] == "remove");
        assert_eq!(removal.unwrap()["node"], "web-3");
        let question = asked.number;
        assert_eq!(client.answer(&id, Answer::new(question + 1, yes)).await.unwrap_err().code(), "not_asked");
        client.answer(&id, Answer::new(question, yes)).await.unwrap();
        assert_eq!(ended(&client, &id).await.error.map(|error| error.code), (!yes).then(|| "declined".to_owned()));
        assert_eq!(client.status(&lab()).await.unwrap().nodes.len(), nodes);
    }

    let audit = sandbox.muster(&["audit", "lab"]).success().stdout;
    assert!(audit.contains("ada: exec @web: cat /srv/password"), "{audit}");
    let preview = client.run(&PlanDown::new(lab()), &with(Confirm::Yes)).await.unwrap();
    assert_eq!(preview["summary"]["remove"], 2, "{preview}");
    assert_eq!(preview["changes"][0]["kind"], "network", "{preview}");
    let down = Down::new(lab());
    assert_eq!(client.run(&down, &with(Confirm::Yes)).await.unwrap().unwrap().removed.len(), 2);
    assert_eq!(fs_err::read_dir(sandbox.state().join("controller/files/ada")).unwrap().count(), 0);
    let other_ca = remote(&serving, &"0".repeat(64), "token".to_owned());
    assert!(matches!(other_ca.health().await, Err(Error::Unreachable { .. })));
    serving.end().success();
}

#[tokio::test]
async fn a_repeated_request_starts_nothing_and_an_operation_outlives_its_controller() {
    let sandbox = small_cluster();
    let serving = Serving::start(&sandbox, &[]);
    let (client, plain) = (owner(&serving), Options::default());
    let script = "echo once >>/tmp/runs; until test -e /tmp/go; do sleep 0.1; done; cat /tmp/runs";
    let exec = Exec::new(lab(), "web-1", &["sh", "-c", script]);
    let started = futures_util::future::join_all((0..8).map(|_| client.start(&exec, &plain, "key"))).await;
    let ids: Vec<String> = started.into_iter().map(|operation| operation.unwrap().id).collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");

    serving.running.kill();
    let serving = Serving::start(&sandbox, &[]);
    let again = client.start(&exec, &plain, "key").await.unwrap();
    assert_eq!((&again.id, again.state), (&ids[0], OperationState::Running));
    assert_eq!(client.result::<Value>(&again.id).await.unwrap_err().code(), "not_ended");
    assert_eq!(
        client.start(&Exec::new(lab(), "web-1", &["true"]), &plain, "key").await.unwrap_err().code(),
        "key_reused"
    );
    sandbox.muster(&["exec", "web-1", "--", "touch", "/tmp/go"]).success();
    assert_eq!(ended(&client, &again.id).await.state, OperationState::Succeeded);

    serving.end().success();
    let serving = Serving::start(&sandbox, &[]);
    assert_eq!(client.start(&exec, &plain, "key").await.unwrap().id, again.id);
    assert_eq!(client.result::<ExecResult>(&again.id).await.unwrap().nodes[0].stdout, "once\n");
    assert_eq!(client.operations().await.unwrap().len(), 1);
    serving.end().success();
}

#[tokio::test]
async fn a_cancelled_operation_stops_its_command_and_a_killed_one_is_interrupted() {
    let sandbox = small_cluster();
    let serving = Serving::start(&sandbox, &[]);
    let client = owner(&serving);
    let exec = Exec::new(lab(), "web-1", &["sh", "-c", "echo $$ >/tmp/pid; exec sleep 1000"]);
    let runs = |wanted: bool| {
        let look = || sandbox.muster(&["exec", "web-1", "--", "sh", "-c", "kill -0 $(cat /tmp/pid)"]).code == 0;
        wait_for("the start or the end of the command", PATIENCE, || (look() == wanted).then_some(()));
    };
    let id = client.start(&exec, &Options::default(), "cancelled").await.unwrap().id;
    runs(true);
    client.cancel(&id).await.unwrap();
    assert_eq!(ended(&client, &id).await.state, OperationState::Cancelled);
    runs(false);

    let id = client.start(&exec, &Options::default(), "killed").await.unwrap().id;
    runs(true);
    serving.running.kill();
    let record: Value = sandbox.documents().json(&format!("operations/records/{id}")).unwrap().unwrap();
    let process = nix::unistd::Pid::from_raw(record["process"]["pid"].as_i64().unwrap().try_into().unwrap());
    nix::sys::signal::kill(process, nix::sys::signal::Signal::SIGKILL).unwrap();
    let serving = Serving::start(&sandbox, &[]);
    assert_eq!(ended(&client, &id).await.state, OperationState::Interrupted);
    assert_eq!(client.start(&exec, &Options::default(), "killed").await.unwrap().id, id);
    serving.end().success();
}

#[tokio::test]
async fn an_operator_copies_only_its_own_files() {
    let sandbox = small_cluster();
    let serving = Serving::start(&sandbox, &[]);
    let (client, plain) = (operator(&sandbox, &serving, "ada"), Options::default());
    let copy = |source: &str, target: &str| {
        let mut copy = CopyFiles::new(&[source], target);
        copy.cluster = Some(lab());
        copy
    };
    let mut script = File::new("site/bin/run", b"#!/bin/sh\n");
    script.mode = Some(0o750);
    client.run(&copy("site", "web-1:/srv/"), &sending(script.clone())).await.unwrap();
    let owners = sandbox.write("private", "of the owner").display().to_string();
    let look = format!("stat -c %a /srv/site/bin /srv/site/bin/run; ln -s {owners} /srv/site/link");
    assert_eq!(sandbox.muster(&["exec", "web-1", "--", "sh", "-c", &look]).success().stdout, "755\n750\n");
    let fetched = client.run(&copy("web-1:/srv/site", "./"), &plain).await.unwrap();
    assert_eq!(serde_json::from_value::<Vec<File>>(fetched["files"].clone()).unwrap(), [script]);

    let (climbing, url) = (format!("{}{owners}", "../".repeat(12)), format!("file://{owners}"));
    for (path, code) in [(&owners, "usage"), (&climbing, "usage"), (&url, "role")] {
        for request in [copy(path, "web-1:/tmp/"), copy("web-1:/srv/site/bin/run", path)] {
            assert_eq!(client.run(&request, &plain).await.unwrap_err().code(), code, "{request:?}");
        }
    }
    assert_eq!(fs_err::read_to_string(&owners).unwrap(), "of the owner");
    let of_owner = Plan::new(Source::file(sandbox.work().join("cluster.yaml").to_str().unwrap()));
    assert_eq!(client.run(&of_owner, &plain).await.unwrap_err().code(), "usage");
    assert_eq!(owner(&serving).run(&of_owner, &plain).await.unwrap().cluster, lab());
    let of_admin = owner(&serving).start(&copy(&url, "web-1:/tmp/"), &plain, "url").await.unwrap().id;
    ended(&owner(&serving), &of_admin).await;
    assert!(client.operations().await.unwrap().iter().all(|listed| listed.id != of_admin));
    serving.end().success();
}

#[test]
fn oversized_and_mistyped_requests_are_refused_at_once() {
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    for path in ["operations/up", "tasks", "workers"] {
        // No body follows, so the answer cannot have waited for it.
        let mut stream = UnixStream::connect(&serving.socket).unwrap();
        write!(stream, "POST /api/v1/{path} HTTP/1.1\r\nHost: muster\r\nContent-Length: {}\r\n\r\n", (64 << 20) + 1)
            .unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 413", "{path}");
    }
    let (status, body) = serving.ask(&["-d", r#"{"cluster":"lab","keepfiles":true}"#], "/api/v1/operations/down");
    assert!(status == "400" && body.contains("unknown field `keepfiles`"), "{status} {body}");
    assert_eq!(serving.ask(&[], "/api/v1/operations").1, r#"{"operations":[]}"#);
    serving.end().success();
}

#[tokio::test]
async fn an_operation_that_fails_in_part_has_a_result_and_a_cause() {
    let sandbox = small_cluster();
    let serving = Serving::start(&sandbox, &[]);
    let client = owner(&serving);
    let file = "cluster: lab\ngroups:\n  web: {}\n  db:\n    cloud_init: { runcmd: [exit 9] }\n";
    let options = sending(File::new("/lab.yaml", file.as_bytes()));
    let up = Up::new(Source::file("/lab.yaml"));

    let Err(Error::Operation { id, error }) = client.run(&up, &options).await else { panic!("db-1 has not failed") };
    assert_eq!((error.code.as_str(), error.cause.as_deref()), ("partly_done", Some("nodes_failed")), "{error:?}");
    assert!(error.message.starts_with("db-1: "), "{error:?}");
    assert_eq!(ended(&client, &id).await.exit, Some(3));
    let run: Value = client.result(&id).await.unwrap();
    assert_eq!(run["counts"]["failed"], 1);

    let exec = Exec::new(lab(), "web-1", &["sh", "-c", "exit 5"]);
    let id = client.start(&exec, &Options::default(), "exec").await.unwrap().id;
    let error = ended(&client, &id).await.error.unwrap();
    assert_eq!((error.code.as_str(), error.message.as_str()), ("command_failed", "web-1: exit code 5"));
    serving.end().success();
}

#[tokio::test]
async fn a_change_and_its_rollback_are_limited_to_some_nodes() {
    require_nodes();
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let client = operator(&sandbox, &serving, "ada");
    let file =
        |text: &str| uploaded(&format!("cluster: lab\ngroups:\n  web: {{ count: 2, files: {{ /srv/a: {text} }} }}\n"));
    let contents = async || -> Vec<String> {
        let outputs = client.run(&Exec::new(lab(), "@web", &["cat", "/srv/a"]), &Options::default()).await.unwrap();
        outputs.nodes.into_iter().map(|node| node.stdout).collect()
    };
    let mut source = Source::file("/home/ada/lab.yaml");
    let everywhere = Up::new(source.clone());
    client.run(&everywhere, &file("one")).await.unwrap();

    source.limit = Some("web-2".to_owned());
    let plan = client.run(&Plan::new(source.clone()), &file("two")).await.unwrap();
    let mut up = Up::new(source);
    up.apply.expect_plan = Some(plan.hash);
    client.run(&up, &file("two")).await.unwrap();
    assert_eq!(contents().await, ["one", "two"]);
    client.run(&everywhere, &file("two")).await.unwrap();

    client.run(&Exec::new(lab(), "web-1", &["ln", "-s", "motd", "/etc/by-hand"]), &Options::default()).await.unwrap();
    let mut search = FindUnmanaged::new(lab());
    let report = client.run(&search, &Options::default()).await.unwrap();
    assert_eq!(report["findings"][0]["name"], "/etc/by-hand", "{report}");
    search.entry = Some("/etc/by-hand".to_owned());
    let report = client.run(&search, &Options::default()).await.unwrap();
    assert_eq!(report["entries"][0]["text"], "files:\n  \"/etc/by-hand\":\n    link: \"motd\"\n");

    let mut preview = PlanRollback::new(lab());
    preview.version = Some(1);
    preview.limit = Some("web-1".to_owned());
    let mut rollback = Rollback::new(lab());
    rollback.version = preview.version;
    rollback.limit.clone_from(&preview.limit);
    rollback.apply.expect_plan = Some(client.run(&preview, &Options::default()).await.unwrap().hash);
    client.run(&rollback, &with(Confirm::Yes)).await.unwrap();
    assert_eq!(contents().await, ["one", "two"]);
    serving.end().success();
}

/// The soak `data-backups` restores data through the API.
#[tokio::test]
async fn a_restore_needs_a_file_with_backups() {
    let sandbox = small_cluster();
    let serving = Serving::start(&sandbox, &[]);
    let mut source = Source::cluster(lab());
    source.restore.push("web-1".to_owned());
    let refused = owner(&serving).run(&Up::new(source), &with(Confirm::Yes)).await.unwrap_err();
    assert_eq!((refused.code(), refused.to_string().as_str()), ("usage", "the file has no `backup`"));

    let mut source = Source::cluster(lab());
    source.restore_data.push("nfs/share".to_owned());
    let refused = owner(&serving).run(&Plan::new(source), &Options::default()).await.unwrap_err();
    assert!(matches!(refused, Error::Refused { status: 400, .. }), "{refused:?}");
    serving.end().success();
}
