//! Each fault of a server, for three recipes: the status names it, and the commands that it prints lead back.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use muster_testkit::{Imitation, Output, SshHosts, UsedHost};
use serde_json::Value;

use super::describe;
use crate::lab::{Lab, PATIENCE, assert_says};
use crate::systems;

/// The host that fails.
const SERVER: &str = "a1";
const RUN_TIME_MAX: Duration = Duration::from_mins(10);

struct Site {
    hosts: u8,
    packages: &'static str,
    file: &'static str,
    /// The node on `SERVER`.
    node: &'static str,
    /// The folders that the server's administrator has put on its data disk, in `/etc/fstab`.
    on_data_disk: &'static str,
    /// Stores `$item` through the second host.
    write: &'static str,
    /// Succeeds there if `$item` is stored.
    read: &'static str,
}

const NFS: Site = Site {
    hosts: 2,
    packages: systems::SERVERS,
    file: "groups:
  files: { recipe: nfs/server, hosts: [a1], cloud_init: { mounts: [[/dev/sdb, /srv/nfs, ext4]] } }
  client: { recipe: nfs/client, hosts: [a2] }",
    node: "files-1",
    on_data_disk: "",
    write: "mountpoint /shared && echo $item >/shared/$item",
    read: "grep $item /shared/$item",
};

const GALERA: Site = Site {
    hosts: 3,
    packages: "galera-4,mariadb-server,rsync,stunnel4",
    file: "groups: { db: { recipe: galera, hosts: [a1, a2, a3] } }",
    node: "db-1",
    on_data_disk: "/var/lib/mysql",
    write: r#"mariadb app -e "CREATE TABLE $item (id INT PRIMARY KEY); INSERT INTO $item VALUES (7)""#,
    read: r#"export MYSQL_PWD=$(sed -n "s/^ALTER.* BY '\(.*\)';/\1/p" /etc/mysql/database.sql)
             for server in 10.91.0.11 10.91.0.41; do
                 mariadb --connect-timeout 1 -h $server -u app app -Nse "SELECT id FROM $item"
             done | grep -x 7"#,
};

const SLURM: Site = Site {
    hosts: 2,
    packages: systems::SLURM,
    file: "vars: { users: [{ name: student, uid: 5001 }] }
groups: { head: { recipe: slurm/head, hosts: [a1] }, compute: { recipe: slurm/compute, hosts: [a2] } }",
    node: "head-1",
    on_data_disk: "/home /var/lib/mysql /var/lib/slurm",
    write: r#"su - student -c "timeout 200 sbatch --wait -J $item --wrap 'touch $item'" || { squeue -l; sinfo -R; exit 1; }"#,
    read: "su - student -c \"test -e $item\" && sacct -anP -S now-1days -o jobname | grep -x $item",
};

#[derive(Debug, Clone, Copy)]
enum Fault {
    PowerCut,
    FullDisk,
    MissingDisk,
    NewAddress,
    Reinstallation,
}

/// Each fault, with the words of its cause.
const FAULTS: [(Fault, &str); 5] = [
    (Fault::PowerCut, "a1: host unreachable"),
    (Fault::FullDisk, "is full"),
    (Fault::MissingDisk, "not mounted"),
    (Fault::NewAddress, "a1 has a new address"),
    (Fault::Reinstallation, "a1 was reinstalled"),
];

struct Trial {
    lab: Lab,
    site: Site,
    items: Vec<String>,
}

impl Trial {
    fn new(site: Site) -> Self {
        let lab = Lab::on(SshHosts::imitating(Imitation::Ubuntu2404, site.hosts, &[site.packages], &crate::program()));
        lab.hosts.host(SERVER).replace_disk("600M");
        describe(&lab, site.file);
        let mut trial = Self { lab, site, items: Vec::new() };
        trial.mount_data();
        trial.run("up --yes").success();
        trial.store_and_read("Start");
        trial
    }

    fn run(&self, line: &str) -> Output {
        self.lab.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(RUN_TIME_MAX)
    }

    /// What the administrator does at each installation of the server.
    fn mount_data(&self) {
        let script = format!(
            r#"systemctl stop mariadb; set -e
               for folder in {}; do
                   copy=/data/${{folder##*/}}
                   [ -e $copy ] || cp -a $folder $copy
                   echo "$copy $folder none bind,nofail" >>/etc/fstab
                   mount $folder
               done
               systemctl daemon-reload"#,
            self.site.on_data_disk
        );
        self.lab.hosts.host(SERVER).console(&script).success();
    }

    fn cause(&self, fault: Fault) {
        let host = self.lab.hosts.host(SERVER);
        match fault {
            Fault::PowerCut => host.cut_power(),
            Fault::FullDisk => host.fill("/data"),
            Fault::MissingDisk => {
                host.cut_power();
                host.detach_disk();
                host.power_on();
            }
            Fault::NewAddress => {
                host.cut_power();
                host.set_address(Ipv4Addr::new(10, 91, 0, 41));
                host.power_on();
            }
            Fault::Reinstallation => {
                host.reinstall();
                self.mount_data();
                self.expect_cause(self.site.node, "the host key has changed");
                host.accept_host_key();
            }
        }
    }

    fn repair(&self, fault: Fault) {
        let host = self.lab.hosts.host(SERVER);
        match fault {
            Fault::PowerCut => host.power_on(),
            Fault::FullDisk => drop(host.console("rm /data/filler").success()),
            Fault::MissingDisk => host.attach_disk(),
            Fault::NewAddress | Fault::Reinstallation => {}
        }
    }

    fn expect_cause(&self, node: &str, words: &str) {
        eventually(words, || {
            let status = self.run("status --json");
            let is_it = |found: &Value| text(found, "name").contains(node) && text(found, "cause").contains(words);
            (status.code != 0 && outages(&status).iter().any(is_it), status)
        });
    }

    /// Runs the command with which a remedy begins, until all is well. Each has to succeed, and is needed only once.
    fn follow_remedies(&self, after: &str) -> Vec<String> {
        let mut followed: Vec<String> = Vec::new();
        eventually(&format!("a working cluster after {after}"), || {
            let status = self.run("status --json");
            let outages = outages(&status);
            let first = outages.iter().filter_map(|found| text(found, "remedy").split('`').nth(1));
            let mut changes = first.filter_map(|command| command.strip_prefix("muster "));
            let is_new = |line: &str| !followed.iter().any(|earlier| earlier == line);
            if let Some(line) = changes.find(|line| is_new(line) && (*line == "up" || line.starts_with("node resume")))
            {
                let output = self.run(if line == "up" { "up --yes" } else { line });
                assert_eq!(output.code, 0, "after {after}: {outages:#?}\n{output}");
                followed.push(line.to_owned());
            }
            (status.code == 0, status)
        });
        followed
    }

    fn store_and_read(&mut self, item: &str) {
        let client = self.lab.hosts.host("a2");
        client.console(&format!("item={item}\n{}", self.site.write)).success();
        self.items.push(item.to_owned());
        for stored in &self.items {
            eventually(&format!("the item {stored} after {item}"), || {
                let read = client.console(&format!("item={stored}\n{}", self.site.read));
                (read.code == 0, read)
            });
        }
        self.lab.hosts.host(SERVER).console("mariadb -e 'FLUSH LOCAL ENGINE LOGS'; sync").success();
    }

    fn pass_all_faults(&mut self) {
        for (fault, words) in FAULTS {
            self.cause(fault);
            self.expect_cause(self.site.node, words);
            self.repair(fault);
            self.follow_remedies(&format!("{fault:?}"));
            self.store_and_read(&format!("{fault:?}"));
        }
    }
}

/// Shows the last output if the condition never holds.
fn eventually(what: &str, mut attempt: impl FnMut() -> (bool, Output)) {
    let deadline = Instant::now() + PATIENCE;
    muster_testkit::wait_for(what, PATIENCE + RUN_TIME_MAX, || {
        let is_last = Instant::now() > deadline;
        let (holds, output) = attempt();
        assert!(holds || !is_last, "missing: {what}\n{output}");
        holds.then_some(())
    });
}

fn outages(status: &Output) -> Vec<Value> {
    let mut conditions = status.json()["conditions"].as_array().unwrap().clone();
    conditions.retain(|found| matches!(text(found, "state"), "failed" | "unknown"));
    conditions
}

fn text<'a>(condition: &'a Value, key: &str) -> &'a str {
    condition[key].as_str().unwrap()
}

#[test]
#[ignore = "soak failures"]
fn nfs() {
    Trial::new(NFS).pass_all_faults();
}

#[test]
#[ignore = "soak failures"]
fn galera() {
    Trial::new(GALERA).pass_all_faults();
}

/// The copy on the server's data disk survives the first time, and none the second.
#[test]
#[ignore = "soak failures"]
fn galera_after_the_reinstallation_of_all_hosts() {
    const FOUND: &str = "exec db-1 -- /etc/mysql/galera-quorum --found";
    let mut trial = Trial::new(GALERA);
    let reinstall_all = |trial: &Trial| {
        let hosts = ["a1", "a2", "a3"].map(|name| trial.lab.hosts.host(name));
        hosts.iter().for_each(UsedHost::cut_power);
        hosts.iter().for_each(UsedHost::reinstall);
        hosts.iter().for_each(UsedHost::accept_host_key);
    };

    reinstall_all(&trial);
    trial.mount_data();
    assert_says(&trial.run("up --yes").exits(64), &["its disk has survived", "`--allow-destroy=3`"]);
    let run = trial.lab.sandbox.start(&["up", "--yes", "--allow-destroy=3"]);
    eventually("the remedy", || {
        let status = trial.run("status");
        let has_begun = run.is_running() || !status.stdout.contains("was reinstalled");
        assert!(has_begun, "{}", run.stderr());
        (status.stderr.contains(FOUND), status)
    });
    trial.run(FOUND).success();
    run.wait_within(RUN_TIME_MAX);
    trial.run("up --yes").success();
    trial.store_and_read("Survivor");

    reinstall_all(&trial);
    trial.lab.hosts.run(SERVER, "umount /data && mkfs.ext4 -qF /dev/sdb");
    let refused = trial.run("up --yes --allow-destroy=3");
    assert_ne!(refused.code, 0, "{refused}");
    assert_says(&refused, &["only copy is gone"]);
    trial.run("up --yes --allow-destroy=*").success();
    trial.items.clear();
    trial.store_and_read("Founder");
}

#[test]
#[ignore = "soak failures"]
fn slurm() {
    let mut trial = Trial::new(SLURM);
    let drain = "scontrol update nodename=a2 state=drain reason='Kill task failed'";
    trial.lab.hosts.host(SERVER).console(drain).success();
    trial.expect_cause("compute-1", "Kill task failed");
    let followed = trial.follow_remedies("a drain by Slurm");
    assert!(followed.len() == 1 && followed[0].starts_with("node resume compute-1"), "{followed:?}");
    trial.pass_all_faults();
}

#[test]
#[ignore = "soak failures"]
fn slurm_resumes_a_node_that_has_not_registered_yet() {
    let trial = Trial::new(SLURM);
    let head = trial.lab.hosts.host(SERVER);
    let shows = |state: &str| {
        eventually(state, || {
            let shown = head.console("scontrol show node a2");
            (shown.stdout.contains(state), shown)
        });
    };
    head.console("scontrol update nodename=a2 state=drain reason='Kill task failed'").success();
    trial.lab.hosts.run("a2", "systemctl kill --signal=STOP slurmd");
    head.console("systemctl restart slurmctld").success();
    shows("State=UNKNOWN+DRAIN");

    head.console("/usr/local/sbin/slurm-resume a2").success();
    trial.lab.hosts.run("a2", "systemctl kill --signal=CONT slurmd");
    assert!(!head.console("scontrol show node a2").success().stdout.contains("DRAIN"));
}
