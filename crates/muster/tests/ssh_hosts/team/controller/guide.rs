//! Follows the page "A controller for a small team" with two laptops and three used hosts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use muster_testkit::{HttpMock, MailServer, guide, wait_for};

use super::site::{CONTROLLER_KEYS, Person, Site};
use crate::lab::{PATIENCE, assert_says};

const PAGE: &str = include_str!("../../../../../../docs/guides/small-team.md");
const PROCESSES: &str = "systemctl show -P MainPID nginx muster-agent; cat /proc/sys/kernel/random/boot_id";
/// Longer than the controller needs for two passes.
const QUIET: Duration = Duration::from_secs(40);

/// The commands of the page in their order, each with a word that it must have.
struct Steps(std::vec::IntoIter<String>);

impl Steps {
    fn new() -> Self {
        let blocks = guide::blocks(PAGE).into_iter().filter(|block| block.info == ["sh", "example"]);
        Self(blocks.map(|block| block.text).collect::<Vec<_>>().into_iter())
    }

    fn next(&mut self, words: &str) -> String {
        let commands = self.0.next().unwrap();
        assert!(commands.contains(words), "the page has `{commands}` instead of `{words}`");
        commands
    }
}

#[test]
#[ignore = "soak team"]
fn two_people_share_a_controller_and_one_recovers_it() {
    let site = Site::new(3);
    let (ann, bob, mut steps) = (site.person("ann"), site.person("bob"), Steps::new());
    site.hosts.run("a3", "useradd -m vault");
    site.hosts.run("a1", "useradd -m carol");
    let (mail, beats) = (MailServer::start("10.91.0.1:0"), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&beats);
    let watcher = HttpMock::start("10.91.0.1:0", move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        (200, Vec::new())
    });
    let file = guide::blocks(PAGE).swap_remove(0).text.replace("smtp://mail.example.org", &mail.url());
    let file = file.replace("https://watch.example.org", &watcher.url()).replace("every: 1m", "every: 2s");
    for person in [&ann, &bob] {
        site.authorize(person, "a3", "vault");
        person.laptop.write("cluster.yaml", &file);
    }
    ann.types("muster up").success();

    assert_says(
        &ann.types(&steps.next("state move")).success(),
        &["Root on n1, which is a node itself", "Healing begins"],
    );
    ann.types(&steps.next("notify test")).success();
    assert_eq!(mail.wait_mails(1)[0].to, ["admins@example.org"]);
    assert_says(&bob.types("muster up"), &["muster context add lab --server ssh://n1"]);
    assert_says(&bob.types(&steps.next("context add")).success(), &["Connected as bob with the role admin"]);
    bob.types(&steps.next("operator add")).success();
    both_edit(&site, [&ann, &bob], &file);

    a_host_dies(&site, &mail);
    bob.types("muster status").success();

    let old_backup = "$XDG_STATE_HOME/muster/lab-*.muster-backup --key-file ~/.config/muster/lab-backup.key";
    assert_says(&bob.types(&steps.next("access end")).success(), &["backup"]);
    bob.types(&steps.next("access rotate")).success();
    wait_for("a backup with the new keys", PATIENCE, || {
        (!bob.runs("muster status --json").success().stdout.contains("replaced after the last backup")).then_some(())
    });
    assert_ne!(ann.runs("muster status").code, 0);
    for host in ["n1", "n2", "n3", "vault@n3"] {
        assert_eq!(ann.ssh(host, "true").code, 255, "{host}");
    }
    ann.runs(&format!("muster context use local; muster state restore {old_backup} --yes"));
    assert_ne!(ann.runs("muster exec node-2 -- true").code, 0);

    let before = ["a2", "a3"].map(|host| site.hosts.run(host, PROCESSES));
    let former_key = site.hosts.run("a1", "cut -d ' ' -f 2 /root/.local/state/muster/controller/ssh/key.pub");
    let lost = site.hosts.host("a1");
    lost.reinstall();
    let last = beats.load(Ordering::Relaxed);
    assert!(last > 0);
    lost.accept_host_key();
    site.admit(&bob, "a1", "sudo");
    assert_says(&bob.runs("muster status").exits(69), &["state restore"]);
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(beats.load(Ordering::Relaxed), last);

    bob.types(&steps.next("state restore")).success();
    assert_eq!(steps.0.next(), None);
    wait_for("the heartbeat", PATIENCE, || (beats.load(Ordering::Relaxed) > last).then_some(()));
    assert_says(&bob.runs("muster status; muster history").success(), &["ann", "bob"]);
    assert_eq!(["a2", "a3"].map(|host| site.hosts.run(host, PROCESSES)), before);
    assert_eq!(site.hosts.run("a1", "cat /etc/motd").trim(), "Edited by bob");
    for host in ["a2", "a3"] {
        assert!(!site.hosts.run(host, "cat /home/*/.ssh/authorized_keys").contains(former_key.trim()), "{host}");
    }
    assert_eq!(site.hosts.run("a2", CONTROLLER_KEYS), "1\n");
    assert_eq!(ann.ssh("n2", "true").code, 255);
}

fn both_edit(site: &Site, people: [&Person; 2], file: &str) {
    for person in people {
        let text = format!("Edited by {}", person.name);
        person.laptop.write("cluster.yaml", &file.replace("Welcome to the lab", &text));
        person.types("muster up").success();
        assert_eq!(site.hosts.run("a3", "cat /etc/motd").trim(), text);
    }
    let history = people[0].runs("muster history --json").success().json();
    let authors: Vec<_> = history["versions"].as_array().unwrap().iter().map(|version| &version["author"]).collect();
    assert!(authors.contains(&&"ann".into()) && authors.contains(&&"bob".into()), "{history}");
}

/// No laptop runs anything meanwhile.
fn a_host_dies(site: &Site, mail: &MailServer) {
    std::thread::sleep(QUIET);
    assert_eq!(mail.mails().len(), 1, "{:?}", mail.mails());
    site.hosts.host("a2").cut_power();
    let failure = mail.wait_mails(2).remove(1);
    assert!(failure.body.contains("node-2"), "{failure:?}");
    std::thread::sleep(2 * QUIET);
    assert_eq!(mail.mails().len(), 2, "{:?}", mail.mails());
    site.hosts.host("a2").power_on();
    mail.wait_mails(3);
}
