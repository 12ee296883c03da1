//! Sends mail, webhooks and heartbeats, and reports missing backups.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use muster_testkit::{
    Certificate, HttpMock, Mail, MailSecurity, MailServer, Output, Received, Running, Sandbox, guide, scenarios,
    wait_for,
};
use parking_lot::Mutex;
use serde_json::Value;

use crate::lab::{Lab, PATIENCE, assert_says};

const ANY_PORT: &str = "127.0.0.1:0";

/// Accepts all requests, except for the path `/gone`, and bodies with the word `unwelcome`. Has no check at `/unchecked`.
struct WebServer {
    mock: HttpMock,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl WebServer {
    fn start() -> Self {
        let requests: Arc<Mutex<Vec<Received>>> = Arc::default();
        let received = Arc::clone(&requests);
        let mock = HttpMock::start(ANY_PORT, move |request| {
            received.lock().push(request.clone());
            match request.path.as_str() {
                "/gone" => (404, Vec::new()),
                "/unchecked" => (200, b"OK (not found)".to_vec()),
                _ if String::from_utf8_lossy(&request.body).contains("unwelcome") => (400, Vec::new()),
                _ => (200, Vec::new()),
            }
        });
        Self { mock, requests }
    }

    fn bodies(&self, path: &str) -> Vec<String> {
        let requests = self.requests.lock();
        let bodies = requests.iter().filter(|request| request.path == path);
        bodies.map(|request| String::from_utf8_lossy(&request.body).into_owned()).collect()
    }

    fn wait_more(&self, path: &str, more: usize) {
        let wanted = self.bodies(path).len() + more;
        wait_for(path, PATIENCE, || (self.bodies(path).len() >= wanted).then_some(()));
    }
}

fn without_hosts() -> muster_testkit::Lab<()> {
    muster_testkit::Lab::with(Sandbox::new(crate::program()), ())
}

fn serve<E>(lab: &muster_testkit::Lab<E>, options: &[&str]) -> Running {
    let mut controller = lab.sandbox.start(&[&["serve", "--jsonl", "--listen", ANY_PORT], options].concat());
    assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
    controller
}

/// Null if the status has none.
fn condition(status: &Output, kind: &str, name: &str) -> Value {
    let all = status.json()["conditions"].as_array().unwrap().clone();
    all.into_iter().find(|found| found["kind"] == kind && found["name"] == name).unwrap_or_default()
}

fn wait_condition(lab: &Lab, kind: &str, name: &str, state: &str) -> Value {
    wait_for(&format!("{kind}/{name} to be {state}"), PATIENCE, || {
        Some(condition(&lab.muster("status --json"), kind, name)).filter(|found| found["state"] == state)
    })
}

/// The failures that the controller has reported, and its unsent messages.
fn outbox(lab: &Lab) -> Value {
    lab.sandbox.documents().json("clusters/lab/notify-outbox").unwrap().unwrap_or_default()
}

fn backups<E>(lab: &muster_testkit::Lab<E>) -> Vec<PathBuf> {
    let entries = fs_err::read_dir(lab.sandbox.work().join("backups")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|it| it == "muster-backup")).collect()
}

fn serve_with_backups<E>(lab: &muster_testkit::Lab<E>, every: &str) -> Running {
    guide::shell(&lab.sandbox, "umask 077; seq 40 >key").wait().success();
    serve(lab, &["--backup-to", "./backups", "--backup-key-file", "key", "--backup-every", every])
}

scenarios! {
    "notify.scenarios.md":
    mistakes_in_the_section_are_named,
}

#[test]
fn targets_are_set_changed_and_removed() {
    let lab = Lab::new(1);
    let (first, second, web) = (MailServer::start(ANY_PORT), MailServer::start(ANY_PORT), WebServer::start());
    let url = web.mock.url();
    lab.sandbox.write("hook", &format!("{url}/private-path"));
    let describe = |notify: &str| {
        lab.describe_with(&format!("secrets: {{ chat: file:hook }}\nnotify: {{ {notify} }}"), "", "hosts: [a1]");
    };

    describe(&format!("mail: {{ to: ada@example.org, server: '{}' }}, webhooks: [chat]", first.url()));
    let expected =
        ["notify.mail", "mail to ada@example.org", "the secret `chat`", "no controller runs", "no `heartbeat`"];
    assert_says(&lab.muster("plan").success(), &expected);
    let copy = lab.muster("plan --provider local --name copy --image host").success();
    assert!(!copy.stdout.contains("notify") && !copy.stderr.contains("heartbeat"), "{copy}");
    lab.muster("up").success();
    assert_says(&lab.muster("status").success(), &["file/notify.mail", "no controller runs"]);

    let controller = serve(&lab, &[]);
    let tested = lab.muster("notify test --json").success();
    assert_eq!(tested.json()["targets"][1]["name"], "notify.webhook-1");
    assert!(!tested.stdout.contains("private-path"), "{tested}");
    assert!(first.mails()[0].subject.starts_with("lab: this is a test"), "{:?}", first.mails());
    assert!(web.bodies("/private-path")[0].contains("this is a test"));
    wait_condition(&lab, "file", "notify.mail", "healthy");

    let mail = format!("to: [ada@example.org, bob@example.org], from: lab@example.org, server: '{}'", second.url());
    describe(&format!("mail: {{ {mail} }}, webhooks: '{url}/gone', heartbeat: {{ url: '{url}/ping', every: 1s }}"));
    let changed = lab.muster("up").success();
    assert_says(&changed, &["notify.heartbeat", "bob@example.org"]);
    assert!(!changed.stderr.contains("warning"), "{changed}");
    lab.muster("plan --detailed-exitcode").success();
    web.wait_more("/ping", 3);
    assert_says(&lab.muster("notify test").exits(3), &["sent", "the webhook answered 404"]);
    let [one, other] = &second.mails()[..] else { panic!("{:?}", second.mails()) };
    assert_eq!([&one.to, &other.to], [&["ada@example.org"], &["bob@example.org"]]);
    assert_eq!((one.from.as_str(), first.mails().len()), ("lab@example.org", 1));
    assert_says(&lab.muster("status").success(), &["answered 404", "then run `muster notify test`"]);

    lab.describe("hosts: [a1]");
    assert_says(&lab.muster("up").success(), &["no longer sends mail", "no longer sends a heartbeat"]);
    assert_says(&lab.muster("notify test").exits(64), &["has no notifications"]);
    assert!(!lab.muster("status").success().stdout.contains("notify"));
    assert!(!lab.sandbox.documents().contains("clusters/lab/notify").unwrap());
    controller.kill();
}

#[test]
#[ignore = "soak long"]
fn a_dead_host_gives_one_mail_and_one_when_it_is_back() {
    let lab = Lab::new(2);
    let (mut server, web) = (MailServer::start(ANY_PORT), WebServer::start());
    let (config, url) = (lab.hosts.config(), web.mock.url());
    let file = format!(
        "cluster: lab
ssh: {{ config: {} }}
groups:
  store: {{ hosts: [a1] }}
  client: {{ hosts: [a2], needs: [store], health: {{ command: \"bash -c '</dev/tcp/10.91.0.11/22'\" }} }}
notify:
  mail: {{ to: admins@example.org, server: '{}' }}
  webhooks: ['{url}/hook']
  heartbeat: {{ url: '{url}/ping', every: 1s }}
",
        config.display(),
        server.url()
    );
    lab.sandbox.write("cluster.yaml", &file);
    lab.muster("up").success();
    let controller = serve(&lab, &[]);
    web.wait_more("/ping", 1);

    // Only the controller observes until it has tried to send.
    server.stop();
    lab.take_offline("a1");
    web.wait_more("/hook", 1);
    wait_condition(&lab, "file", "notify.mail", "warning");
    wait_condition(&lab, "node", "client-1", "failed");
    wait_for("an attempt to heal", PATIENCE, || lab.muster("audit").stdout.contains("repair store-1").then_some(()));
    controller.kill();

    let controller = serve(&lab, &[]);
    server.restart();
    let mail = &server.wait_mails(1)[0];
    assert!(
        mail.subject.starts_with("lab: node/store-1: ") && mail.body.contains("Remedy for node/store-1"),
        "{mail:?}"
    );
    wait_condition(&lab, "file", "notify.mail", "healthy");
    controller.kill();

    let controller = serve(&lab, &[]);
    // These outlast two observations.
    web.wait_more("/ping", 20);
    lab.bring_online("a1");
    let mail = &server.wait_mails(2)[1];
    assert_eq!(mail.subject, "lab: node/store-1: healthy: it is ready");
    lab.muster("status").success();
    wait_for("nothing left to send", PATIENCE, || {
        let outbox = outbox(&lab);
        ["incidents", "unsent"].iter().all(|key| outbox[key] == serde_json::json!([])).then_some(())
    });
    controller.kill();
    assert_eq!((server.mails().len(), web.bodies("/hook").len()), (2, 2), "{:#?}", server.mails());
}

#[test]
#[ignore = "soak long"]
fn a_host_that_returns_with_its_agent_is_reported_as_back() {
    let lab = Lab::new(1);
    let server = MailServer::start(ANY_PORT);
    lab.describe_with(&format!("notify: {{ mail: {{ to: ada@lab, server: '{}' }} }}", server.url()), "", "hosts: [a1]");
    lab.muster("up").success();
    let controller = serve(&lab, &[]);

    let route = |verb: &str| lab.run(&["ip", "route", verb, "unreachable", "10.91.0.11"]).success();
    route("add");
    server.wait_mails(1);
    wait_for("a failed repair", PATIENCE, || controller.stderr().contains("could not be repaired").then_some(()));
    route("del");
    assert_eq!(server.wait_mails(2)[1].subject, "lab: node/web-1: healthy: it is ready");
    lab.muster("status").success();
}

#[test]
#[ignore = "soak long"]
fn the_heartbeat_stops_when_another_computer_takes_the_cluster_over() {
    let lab = Lab::new(1);
    let web = WebServer::start();
    let notify = format!("notify: {{ heartbeat: {{ url: '{}/ping', every: 1s }} }}", web.mock.url());
    lab.describe_with(&notify, "", "hosts: [a1]");
    lab.muster("up").success();
    lab.muster("state backup saved").success();
    let controller = serve(&lab, &[]);
    web.wait_more("/ping", 2);

    let other = Sandbox::new(crate::program());
    other.muster(&["state", "restore", "--yes", lab.sandbox.work().join("saved").to_str().unwrap()]).success();
    let mut last = (0, Instant::now());
    wait_for("ten missing heartbeats", PATIENCE, || {
        let count = web.bodies("/ping").len();
        if count != last.0 {
            last = (count, Instant::now());
        }
        (last.1.elapsed().as_secs() >= 10).then_some(())
    });
    assert!(controller.is_running());
    wait_condition(&lab, "file", "owner", "warning");
}

#[test]
#[ignore = "soak long"]
fn neither_a_refused_message_nor_a_deferred_recipient_blocks_others() {
    const MATTERMOST: &str = "/hooks/abcdefghijklmnopqrstuvwxyz";
    let lab = Lab::used(1);
    let (mut server, web) = (MailServer::start(ANY_PORT), WebServer::start());
    let (mail, url) = (server.url(), web.mock.url());
    let describe = |first_recipient: &str, check: &str| {
        let notify = format!(
            "notify: {{ mail: {{ to: [{first_recipient}, unknown@lab, ada@lab], server: '{mail}' }}, \
             webhooks: '{url}{MATTERMOST}', heartbeat: '{url}/{check}' }}\nsecrets: {{ sudo: {{ command: echo {} }} }}",
            lab.hosts.password()
        );
        lab.describe_with(&notify, "sudo_password: sudo", "hosts: [a1]");
        lab.muster("up --yes").success();
    };
    let fail = |unit: &str| lab.hosts.host("a1").console(&format!("systemd-run --unit={unit} false")).success();
    let received = |count| -> Vec<String> {
        let line = |mail: Mail| format!("{} {}", mail.to[0], mail.subject.contains("unwelcome"));
        server.wait_mails(count).into_iter().map(line).collect()
    };
    describe("later@lab", "unchecked");
    let controller = serve(&lab, &[]);
    fail("unwelcome");
    web.wait_more(MATTERMOST, 1);
    fail("archive");
    assert_eq!(received(2), ["ada@lab true", "ada@lab false"]);
    wait_for("the second post", PATIENCE, || (web.bodies(MATTERMOST).len() >= 2).then_some(()));
    let [_, accepted] = &web.bodies(MATTERMOST)[..] else { panic!("{:?}", web.bodies(MATTERMOST)) };
    assert!(accepted.starts_with("{\"text\":\"```") && accepted.contains("archive"), "{accepted}");
    wait_condition(&lab, "file", "notify.webhook-1", "healthy");
    assert_says(&lab.muster("status"), &["for later@lab", "for unknown@lab", "has no check"]);

    // A corrected address gets what it lacks, and the others get nothing twice.
    controller.kill();
    let controller = serve(&lab, &[]);
    describe("bob@lab", "ping");
    assert_eq!(received(4)[2..], ["bob@lab true", "bob@lab false"]);

    // The heartbeat stops while a message is overdue.
    controller.kill();
    let mut stored = outbox(&lab);
    stored["unsent"][0]["served"] = serde_json::json!([]);
    stored["unsent"][0]["events"][0]["at"] = "2020-01-01T00:00:00Z".into();
    lab.sandbox.documents().put_json("clusters/lab/notify-outbox", &stored).unwrap();
    server.stop();
    let (beats, controller) = (web.bodies("/ping").len(), serve(&lab, &[]));
    let attempts = || controller.stderr().matches("notify.mail has failed: for bob@lab").count();
    wait_for("three attempts", PATIENCE, || (attempts() >= 3).then_some(()));
    assert_eq!(web.bodies("/ping").len(), beats);
    server.restart();
    wait_for("the next heartbeat", PATIENCE, || (web.bodies("/ping").len() > beats).then_some(()));
}

#[test]
fn a_password_is_sent_only_with_verified_tls() {
    let (certificate, unknown) = (Certificate::new(), Certificate::new());
    let mut lab = Lab::new(1);
    let trusted = certificate.file().display().to_string();
    lab.sandbox = Sandbox::new(crate::program()).with_variable("SSL_CERT_FILE", trusted);
    lab.sandbox.write("password", MailServer::PASSWORD);
    let test = |scheme: &str, security, keys: &str| {
        let server = MailServer::with_security(ANY_PORT, security);
        let mail = format!("server: '{scheme}://localhost:{}', {keys}", server.port());
        lab.describe_with(
            &format!("secrets: {{ smtp: file:password }}\nnotify: {{ mail: {{ {mail} }} }}"),
            "",
            "hosts: [a1]",
        );
        lab.muster("up").success();
        (lab.muster("notify test"), server)
    };

    let login = "to: ada@example.org, user: lab@example.org, password: smtp";
    for (scheme, security) in
        [("smtp", MailSecurity::StartTls(&certificate)), ("smtps", MailSecurity::Tls(&certificate))]
    {
        let (output, server) = test(scheme, security, login);
        output.success();
        let mail = &server.mails()[0];
        assert_eq!((mail.user.as_deref(), mail.from.as_str()), (Some("lab@example.org"), "lab@example.org"));
        assert!(mail.is_encrypted);
    }
    for (security, reason) in [(MailSecurity::None, "STARTTLS"), (MailSecurity::StartTls(&unknown), "certificate")] {
        let (output, server) = test("smtp", security, login);
        assert_says(&output.exits(1), &[reason]);
        assert_eq!((server.passwords_received(), server.mails().len()), (0, 0));
    }

    // Neither an unknown certificate nor an unknown recipient keeps a mail without a password from the others.
    let (output, server) = test("smtp", MailSecurity::StartTls(&unknown), "to: [unknown@example.org, ada@example.org]");
    assert_says(&output.exits(1), &["for unknown@example.org", "(550)"]);
    let [mail] = &server.mails()[..] else { panic!("{:?}", server.mails()) };
    assert!(mail.is_encrypted && mail.to == ["ada@example.org"], "{mail:?}");
}

#[test]
#[ignore = "soak long"]
fn a_backup_from_before_a_rotation_is_reported_and_its_hosts_get_new_keys() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1, a2]");
    lab.muster("up").success();
    let backup_state = || condition(&lab.muster("status --json").success(), "backup", "state");
    assert_says(&lab.muster("status").success(), &["no backup of the state is recorded"]);
    lab.muster("state backup old").success();
    assert_eq!(backup_state(), Value::Null);
    let first_key = lab.sandbox.documents().text("clusters/lab/pki/ca.key").unwrap();

    lab.muster("access rotate --yes").success();
    assert_eq!(backup_state()["state"], "warning");
    assert_says(&lab.muster("state verify old").success(), &["lacks the current keys of cluster lab"]);

    let controller = serve_with_backups(&lab, "24h");
    wait_condition(&lab, "backup", "state", "healthy");
    wait_for("the first backup", PATIENCE, || backups(&lab).pop());
    lab.muster("access rotate --yes").success();
    wait_for("a backup with the new keys", PATIENCE, || {
        let verified = lab.muster("state verify --key-file key");
        (verified.code == 0 && !verified.stderr.contains("lacks")).then_some(())
    });
    controller.kill();

    lab.sandbox.use_state_home("other");
    assert_says(&lab.muster("state restore old --yes").success(), &["muster state adopt --file FILE"]);
    assert_says(&lab.muster("state adopt --file cluster.yaml").exits(64), &["refuse the keys of this state"]);
    lab.muster("state adopt --file cluster.yaml --yes").success();
    lab.muster("exec * -- true").success();
    lab.muster("plan --detailed-exitcode").success();
    assert_ne!(lab.sandbox.documents().text("clusters/lab/pki/ca.key").unwrap(), first_key);
    assert_eq!(backup_state()["state"], "warning");
    lab.muster("state adopt --file cluster.yaml").success();
    lab.muster("down --yes").success();
}

#[test]
fn after_a_theft_no_backup_is_written_with_a_key_that_people_have_had() {
    let lab = without_hosts();
    let installation = serde_json::json!({ "server": "ssh://n1", "public_key": "", "backup_holders": ["ann"] });
    let backups_have = |state: &str| {
        wait_for(state, PATIENCE, || {
            let info = lab.muster("state info --json").success().any_json();
            (info["backups"]["state"] == state && !info["backup_at"].is_null()).then_some(info)
        })
    };
    let controller = serve_with_backups(&lab, "24h");
    backups_have("healthy");
    lab.sandbox.documents().put_json("controller/host/installation.json", &installation).unwrap();

    let report = lab.muster("access rotate --stolen --yes --json").success();
    assert_says(&report, &["muster state move ssh://n1 --backup-to"]);
    backups_have("warning");
    controller.kill();

    // With this interval, one is due at once.
    let written = backups(&lab);
    let controller = serve_with_backups(&lab, "1s");
    wait_for("the new interval", PATIENCE, || {
        let log: Value = lab.sandbox.documents().json("controller/backups.json").unwrap()?;
        (log["interval"]["secs"] == 1).then_some(())
    });
    assert!(backups_have("warning")["backups"]["cause"].as_str().unwrap().contains("suspended"));
    controller.kill();
    assert_eq!(backups(&lab), written);

    guide::shell(&lab.sandbox, "umask 077; seq 41 >new.key").wait().success();
    let controller = serve(&lab, &["--backup-to", "./backups", "--backup-key-file", "new.key"]);
    wait_for("a backup with the new key", PATIENCE, || {
        (lab.muster("state verify --key-file new.key").code == 0).then_some(())
    });
    backups_have("healthy");
    controller.kill();
}

#[test]
fn backups_that_vanish_are_a_warning_until_they_return() {
    let lab = without_hosts();
    let controller = serve_with_backups(&lab, "3s");
    let wait_state = |state: &str| {
        wait_for(state, PATIENCE, || {
            let info = lab.muster("state info --json").success().any_json();
            (info["backups"]["state"] == state && !info["backup_at"].is_null()).then_some(info)
        })
    };
    let (folder, disk) = (lab.sandbox.work().join("backups"), lab.sandbox.work().join("disk"));
    wait_state("healthy");
    controller.kill();

    fs_err::rename(&folder, &disk).unwrap();
    let controller = serve_with_backups(&lab, "3s");
    wait_for("two further backups", PATIENCE, || (backups(&lab).len() > 1).then_some(()));
    let info = wait_state("warning");
    assert!(info["backups"]["cause"].as_str().unwrap().contains("have vanished"), "{info}");
    controller.kill();

    fs_err::remove_dir_all(&folder).unwrap();
    fs_err::rename(&disk, &folder).unwrap();
    let before = backups(&lab).len();
    let controller = serve_with_backups(&lab, "24h");
    wait_state("healthy");
    wait_for("a backup in place of the hidden ones", PATIENCE, || (backups(&lab).len() > before).then_some(()));
    controller.kill();
}
