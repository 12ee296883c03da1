//! Finds the ways in that a person has, and ends them.

use std::time::Duration;

use muster_testkit::{Output, Postgres, Running, Sandbox, wait_for};
use serde_json::{Value, json};

use crate::lab::{Lab, PATIENCE, assert_says};

struct Key<'a> {
    lab: &'a Lab,
    name: &'static str,
    line: String,
    fingerprint: String,
}

impl<'a> Key<'a> {
    fn new(lab: &'a Lab, name: &'static str, comment: &str) -> Self {
        lab.run(&["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", comment, "-f", name]).success();
        let line = fs_err::read_to_string(lab.sandbox.work().join(format!("{name}.pub"))).unwrap().trim().to_owned();
        let described = lab.run(&["ssh-keygen", "-lf", name]).success().stdout;
        Self { lab, name, line, fingerprint: described.split(' ').nth(1).unwrap().to_owned() }
    }

    /// Does what `ssh-copy-id` does.
    fn admit(&self, account: &str, host: &str) {
        let line = &self.line;
        let script =
            format!("cd ~{account}; mkdir -p .ssh; echo {line} >>.ssh/authorized_keys; chown -R {account} .ssh");
        self.lab.hosts.run(host, &script);
    }

    fn ssh(&self, account: &str, host: &str, command: &str) -> Running {
        let known = format!("UserKnownHostsFile={}", self.lab.hosts.config().with_file_name("known_hosts").display());
        let mut ssh = std::process::Command::new("ssh");
        ssh.args([
            "-nF",
            "/dev/null",
            "-o",
            "BatchMode=yes",
            "-o",
            "IdentitiesOnly=yes",
            "-o",
            &known,
            "-i",
            self.name,
        ]);
        ssh.arg(format!("{account}@10.91.0.1{}", &host[1..])).arg(command).current_dir(self.lab.sandbox.work());
        Running::start(ssh)
    }

    fn logs_in(&self, account: &str, host: &str) -> bool {
        self.ssh(account, host, "true").wait().code == 0
    }
}

fn cluster(hosts: u8) -> Lab {
    let lab = Lab::new(hosts);
    lab.describe(&format!("hosts: ['a[1-{hosts}]']"));
    lab.muster("up").success();
    lab
}

/// Runs a command with a further variable.
fn muster_with(sandbox: &Sandbox, variable: &str, value: &str, line: &str) -> Output {
    let mut command = sandbox.command(&line.split(' ').collect::<Vec<_>>());
    command.env(variable, value);
    Running::start(command).wait()
}

/// For texts in tables, which wrap their last column.
#[track_caller]
fn assert_lists(output: &Output, text: &str) {
    let words: Vec<&str> = output.stdout.split_whitespace().collect();
    assert!(words.join(" ").contains(text), "`{text}` is missing: {output}");
}

/// One field of each entry in a list of a report.
fn column<'a>(report: &'a Value, list: &str, field: &str) -> Vec<&'a str> {
    report[list].as_array().unwrap().iter().filter_map(|entry| entry[field].as_str()).collect()
}

fn listed<'a>(report: &'a Value, key: &Key<'_>) -> &'a Value {
    report["keys"].as_array().unwrap().iter().find(|entry| entry["fingerprint"] == key.fingerprint.as_str()).unwrap()
}

#[test]
#[ignore = "soak long"]
fn doubtful_keys_leave_other_accounts_only_by_their_fingerprints() {
    let lab = cluster(2);
    let [own, device, colleague, server, other] = [
        ("own", "plain@desk"),
        ("device", "plain-laptop"),
        ("colleague", "asked@desk"),
        ("server", "root@nas"),
        ("other", ""),
    ]
    .map(|(name, comment)| Key::new(&lab, name, comment));
    for key in [&own, &colleague, &server] {
        key.admit("plain", "a1");
    }
    for key in [&own, &device, &colleague, &server, &other] {
        key.admit("root", "a2");
    }
    let all = lab.muster("access keys --json").success().any_json();
    assert_eq!(listed(&all, &colleague)["owner"], "asked");
    assert_eq!(listed(&all, &server)["owner_kind"], "unknown");

    let report = lab.muster("access end plain --yes --json").success().any_json();
    assert!(!own.logs_in("root", "a2"));
    assert_eq!(lab.hosts.run("a1", "cat ~plain/.ssh/authorized_keys").trim(), colleague.line);
    let left = column(&report, "remaining", "name");
    for key in [&device, &colleague, &server] {
        assert!(key.logs_in("root", "a2") && left.contains(&key.fingerprint.as_str()), "{}: {report}", key.name);
    }
    assert_eq!(listed(&report, &other)["owner_kind"], "unknown");

    // The key is still doubtful, although it has left the account.
    let again = lab.muster(&format!("access end plain --yes --key {}", device.fingerprint)).success();
    assert_lists(&again, "root@nas has no known owner, and was in the account plain");
    assert!(!device.logs_in("root", "a2") && server.logs_in("root", "a2"));
    assert_says(&lab.muster("access end plain --yes --key SHA256:none").exits(64), &["no node that answers"]);

    device.admit("root", "a2");
    assert_lists(&lab.muster("access show csh").success(), "plain-laptop logs in as root, although it has ended");
    lab.muster(&format!("access end plain --yes --except {}", device.fingerprint)).success();
    lab.muster("access end csh --yes").success();
    assert!(device.logs_in("root", "a2"));
}

#[test]
fn the_key_of_the_controller_is_nobodys_own() {
    let lab = cluster(1);
    let key = Key::new(&lab, "controller", "muster-controller@plain");
    key.admit("plain", "a1");
    key.admit("root", "a1");
    let installation = json!({ "server": "ssh://plain", "public_key": key.line, "backup_holders": [] });
    lab.sandbox.documents().put_json("controller/host/installation.json", &installation).unwrap();

    assert_says(&lab.muster(&format!("access end plain --yes --key {}", key.fingerprint)).exits(64), &["no person's"]);
    let report = lab.muster("access end plain --yes --json").success().any_json();
    assert_eq!(listed(&report, &key)["owner_kind"], "controller");
    assert!(!column(&report, "remaining", "name").contains(&key.fingerprint.as_str()), "{report}");
    assert!(key.logs_in("root", "a1"));
}

#[test]
fn shared_accounts_of_a_directory_are_searched() {
    let lab = cluster(1);
    let [first, second] = [("first", "eva@desk"), ("second", "ida@desk")].map(|(name, it)| Key::new(&lab, name, it));
    first.admit("remote", "a1");
    second.admit("remote", "a1");
    lab.muster("access end eva --yes").success();
    assert!(!first.logs_in("remote", "a1") && second.logs_in("remote", "a1"));

    // Like SSSD, the directory now answers only questions for a name.
    lab.replace_program("a1", "getent", r#"[ "$*" = passwd ] && exec cat /etc/passwd; exec /usr/bin/getent "$@""#);
    lab.hosts.run("a1", "ln -s /nfs/remote /home/remote");
    assert_lists(&lab.muster("access end ida --yes").success(), "searched only if their homes are in /home");
    assert!(!second.logs_in("remote", "a1"));
}

#[test]
fn a_session_whose_log_line_has_no_key_may_be_the_persons() {
    let lab = cluster(1);
    let [eva, other] = [("eva", "eva@desk"), ("other", "")].map(|(name, comment)| Key::new(&lab, name, comment));
    eva.admit("admin", "a1");
    other.admit("plain", "a1");
    let sessions = [(&eva, "admin"), (&other, "plain")].map(|(key, account)| {
        let mut session = key.ssh(account, "a1", "echo started; sleep 600");
        session.wait_line(PATIENCE, |line| line.starts_with("started")).unwrap();
        session
    });
    let message = "Accepted keyboard-interactive/pam for user from 10.91.0.1 port 4 ssh2";
    let log =
        format!(r#"for id in $(pgrep -f '^sshd.*priv'); do echo "a1 sshd[$id]: {message}"; done >/var/log/auth.log"#);
    lab.hosts.run("a1", &log);

    assert_lists(&lab.muster("access end eva --yes").success(), "`--all-sessions` closes it");
    lab.muster("access end eva --yes --all-sessions").success();
    let [shared, foreign] = sessions;
    assert_eq!(shared.wait().code, 255);
    assert!(foreign.is_running());
}

#[test]
fn holders_of_the_state_are_named_until_a_rotation() {
    let lab = Lab::new(1);
    let by = |author: &str, line: &str| muster_with(&lab.sandbox, "MUSTER_AUTHOR", author, line).success();
    lab.describe("hosts: [a1]");
    by("ann@desk", "up");
    by("bob@laptop", "exec web-1 -- true");
    lab.describe("hosts: [a1], files: { /etc/motd: carl }");
    muster_with(&lab.sandbox, "MUSTER_CALLER", "carl", "up --yes").success();
    assert_eq!(column(&by("ann@desk", "access keys --json").any_json(), "holders", "name"), ["ann@desk", "bob@laptop"]);

    lab.run(&["sh", "-c", r#"cp -a "$XDG_STATE_HOME" ../copy"#]).success();
    let copy_works = || {
        let copy = lab.sandbox.root().join("copy");
        muster_with(&lab.sandbox, "XDG_STATE_HOME", copy.to_str().unwrap(), "exec web-1 -- true").code == 0
    };
    let ended = by("ann@desk", "access end bob --yes");
    assert_says(&ended, &["bob@laptop", "stays root"]);
    assert_lists(&ended, "muster access rotate -c lab");
    assert!(copy_works());

    by("ann@desk", "access rotate --yes");
    assert!(!copy_works());
    let report = by("ann@desk", "access end bob --yes --json").any_json();
    assert_eq!(column(&report, "holders", "name"), ["ann@desk"]);
    assert!(!column(&report, "remaining", "kind").contains(&"state"), "{report}");
}

#[test]
fn a_misspelt_name_fails_and_a_repeated_one_succeeds() {
    let lab = Lab::new(1);
    lab.muster("operator add greta --role operate").success();
    lab.muster("access end greta --yes").success();
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.muster("access end greta --yes").success();

    for _ in 0..2 {
        assert_says(&lab.muster("access end plian --yes").exits(64), &["no access of plian", "`plain`"]);
        lab.muster("access end plain --yes").success();
    }
}

#[test]
fn a_host_joins_during_an_interrupted_rotation() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    let pki = lab.sandbox.documents().at("clusters/lab/pki");
    let keys = || pki.json::<Vec<String>>("gossip.keys").unwrap().unwrap();
    let before = keys();
    // The state changes its keys just before the nodes are told to encrypt with the new one.
    let rotation = lab.sandbox.start(&["access", "rotate", "--yes"]);
    while keys() == before {
        assert!(rotation.is_running() && rotation.elapsed() < PATIENCE, "{}", rotation.stderr());
        std::thread::yield_now();
    }
    rotation.kill();

    assert_says(&lab.muster("gossip keys rotate").exits(1), &["muster access rotate"]);
    lab.describe("hosts: [a1, a2]");
    lab.muster("up --yes").success();
    lab.muster("access rotate --yes").success();
    assert!(keys().len() == 1 && keys() != before);
    wait_for("both nodes in the gossip", Duration::from_mins(1), || {
        (lab.muster("gossip members").success().stdout.matches("alive").count() == 2).then_some(())
    });
}

#[test]
fn an_account_without_a_password_does_not_age_and_passes_pwck() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    on_host("echo PASS_MAX_DAYS 90 >>/etc/login.defs");
    lab.describe("hosts: [a1], users: { eva: {} }");
    lab.muster("up").success();
    on_host("LC_ALL=C chage -l eva | grep 'Password expires.*never' && ! LC_ALL=C pwck -r | grep eva");

    on_host("chage -d 80000 -M 90 eva");
    lab.muster("up --yes").success();
    on_host("LC_ALL=C chage -l eva | grep 'Password expires.*never' && ! LC_ALL=C pwck -r | grep eva");

    on_host("usermod -p '$6$own' eva");
    lab.muster("up --yes").success();
    assert_eq!(on_host("grep ^eva: /etc/shadow | cut -d : -f 5"), "90\n");
}

#[test]
fn members_of_the_owner_of_a_database_share_its_state() {
    let postgres = Postgres::start();
    let sandbox = postgres.configure(Sandbox::new(crate::program()));
    for role in ["ann", "bob"] {
        postgres.psql("muster", &format!("CREATE ROLE {role} LOGIN PASSWORD '{}' IN ROLE muster", Postgres::PASSWORD));
    }
    let sandbox = sandbox.with_variable("PGPASSWORD", Postgres::PASSWORD.to_owned());
    let by = |role: &str, line: &str| {
        muster_with(&sandbox, "MUSTER_STORE", &postgres.url().replace("muster@", &format!("{role}@")), line)
    };
    by("ann", "operator add first --role operate").success();
    by("bob", "operator add second --role operate").success();
    by("bob", "ls").success();
    assert_says(&by("ann", "operator ls").success(), &["first", "second"]);

    // Earlier versions have left it so.
    postgres.psql("muster", "REASSIGN OWNED BY muster TO ann; ALTER DATABASE muster OWNER TO muster");
    let remedy = "REASSIGN OWNED BY ann TO muster";
    let refused = by("bob", "operator ls");
    assert!(refused.code != 0 && refused.stderr.contains(remedy), "{refused}");
    postgres.psql("muster", &format!("SET ROLE ann; {remedy}"));
    by("bob", "operator ls").success();
}

#[test]
fn a_database_is_refused_if_it_lacks_what_the_variables_of_libpq_demand() {
    let postgres = Postgres::start();
    let sandbox = postgres.configure(Sandbox::new(crate::program()));
    assert_says(&muster_with(&sandbox, "PGREQUIRESSL", "1", "operator ls"), &["does not offer TLS"]);

    let folder = postgres.psql("muster", "SHOW unix_socket_directories");
    let own = muster_sys::accounts::Database::system().user_name(nix::unistd::geteuid().as_raw());
    let with_peer = |account: &str| {
        let url = format!("postgres://muster@/muster?host={folder}&port={}&requirepeer={account}", postgres.port());
        muster_with(&sandbox, "MUSTER_STORE", &url, "operator ls")
    };
    with_peer(&own).success();
    assert_says(&with_peer("another"), &["requirepeer demands another"]);
}
