//! Backups of data with the real restic, on used hosts: targets, faults, restores, and the loss of a whole lab.

mod example;
mod faults;
mod lost_lab;
mod restores;
mod safeguards;
mod targets;

use std::time::Duration;

use muster_testkit::{Imitation, Output, SshHosts};
use serde_json::Value;

use crate::lab::{Lab, assert_says};

const PACKAGES: &str = "acl,rclone,restic";
const PASSWORD: &str = "a-long-password-of-the-user";
const RUN_TIME_MAX: Duration = Duration::from_mins(10);
/// What the timer starts, without its waits.
const SCHEDULED: &str = "muster-backup scheduled --now";

/// A group on `a1` whose unit notes each start that finds no pages.
const WIKI: &str = r"
  wiki:
    hosts: [a1]
    users: { wiki: { system: true }, editor: {} }
    files:
      /data/wiki: { folder: true }
      /etc/systemd/system/wiki.service: |
        [Service]
        ExecStartPre=sh -c 'test -e /data/wiki/page || echo empty >> /var/log/wiki-starts'
        ExecStart=sleep infinity
        [Install]
        WantedBy=multi-user.target
    units: { wiki: {} }";
const PAGES: &str = "data: { pages: { paths: /data/wiki } }";
const WRITE: &str = "cd /data/wiki && echo first >page && ln page link && chown wiki:editor page && chmod 2750 page && \
                     setfacl -m u:editor:rw page && setfacl -d -m g:editor:rx .";
const READ: &str = "cd /data/wiki && cat page && stat -c '%U:%G %a %h' link && getfacl -cE page . | grep editor";
const WRITTEN: &str = "first wiki:editor 2770 2 user:editor:rw- default:group:editor:r-x";

struct Site {
    lab: Lab,
}

impl Site {
    fn new(hosts: u8) -> Self {
        Self::with(hosts, &[PACKAGES])
    }

    fn with(hosts: u8, packages: &[&str]) -> Self {
        let lab = Lab::on(SshHosts::imitating(Imitation::Ubuntu2404, hosts, packages, &crate::program()));
        lab.sandbox.write("vault", PASSWORD);
        Self { lab }
    }

    /// `backup`: the keys of that section besides the password, or none for a file without it.
    fn describe(&self, backup: &str, rest: &str) {
        let ssh = format!("ssh: {{ config: {}, user: admin }}", self.lab.hosts.config().display());
        let backup = if backup.is_empty() { String::new() } else { format!("backup: {{ password: vault, {backup} }}") };
        let secrets = if rest.contains("secrets:") { "" } else { "secrets: { vault: 'file:vault' }" };
        self.lab.sandbox.write("cluster.yaml", &format!("cluster: lab\n{ssh}\n{secrets}\n{backup}\n{rest}\n"));
    }

    /// `keys`: further lines of the group.
    fn describe_wiki(&self, backup: &str, keys: &str) {
        self.describe(backup, &format!("groups:{WIKI}\n    {keys}"));
    }

    fn run(&self, line: &str) -> Output {
        self.lab.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(RUN_TIME_MAX)
    }

    #[track_caller]
    fn fails(&self, line: &str, texts: &[&str]) -> Output {
        let output = self.run(line);
        assert_ne!(output.code, 0, "{output}");
        assert_says(&output, texts);
        output
    }

    /// The words that a script prints. It has to succeed.
    #[track_caller]
    fn on(&self, host: &str, script: &str) -> String {
        self.lab.hosts.host(host).console(script).success().stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Runs plain restic with the user's password.
    #[track_caller]
    fn restic(&self, host: &str, repository: &str, words: &str) -> String {
        self.on(host, &format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache -r {repository} {words}"))
    }

    fn backups(&self) -> Vec<Value> {
        self.run("data backups ls --json").success().json()["backups"].as_array().unwrap().clone()
    }

    /// A condition of the kind `backup` must have this state and these words.
    #[track_caller]
    fn expect(&self, state: &str, words: &str) {
        let status = self.run("status --json");
        let has_words = |it: &Value| format!("{} {}", it["cause"], it["remedy"]).contains(words);
        let is_it = |it: &Value| it["kind"] == "backup" && it["state"] == state && has_words(it);
        assert!(status.json()["conditions"].as_array().unwrap().iter().any(is_it), "no `{words}`: {status}");
        assert!(state != "failed" || status.code != 0, "{status}");
    }

    /// Lets the cluster's key in on a host outside of it. The first `up` has to name that key.
    fn authorise_on(&self, host: &str, first: &Output) {
        let text = first.to_string();
        let key = text.split_whitespace().find(|word| word.starts_with("AAAAC3")).unwrap().trim_end_matches(';');
        self.on(
            host,
            &format!("echo ssh-ed25519 {key} >>~plain/.ssh/authorized_keys; install -d -o plain /data/backups"),
        );
    }
}
