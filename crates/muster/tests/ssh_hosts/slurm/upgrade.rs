//! A cluster of version 0.5 with running jobs, which one `up` of today's program upgrades.

use muster_testkit::{install_released, replace_program};
use serde_json::{Value, json};

use super::site::Site;

const HOSTS: [&str; 3] = ["n-1", "n-2", "n-3"];
const COMMANDS: &str = "cloud_init: { bootcmd: [echo boot >> /srv/runs], runcmd: [echo run >> /srv/runs] }, hosts:";
const JOB: &str = "echo before >dates; until test -e /tmp/go; do sleep 0.2; done; echo after >>dates";
/// Changes when a home is covered, replaced or edited, when a command of the file runs, and when the host boots.
const HISTORY: &str = "awk '$5 ~ \"^/home\"' /proc/self/mountinfo; stat -c '%d %i %U %a' /home/student; \
                       cat /home/student/notes-$(hostname) /srv/runs; stat -c %y /proc/1";

struct Upgrade {
    site: Site,
    /// The result of `HISTORY` on each host, and the machine of each node.
    before: (Vec<String>, Vec<Value>),
    folder: tempfile::TempDir,
}

impl Upgrade {
    /// The released program creates the cluster. One job runs on n-2, and another waits for it.
    fn begin(top: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let site = Site::with_program(&install_released(folder.path()));
        let file = Site::file().replace("[n-2]", "[n-2, n-3]").replace("hosts:", COMMANDS);
        site.write(&format!("{top}{file}"));
        site.muster("up --yes").success();

        for host in HOSTS {
            site.hosts.run(host, &format!("su - student -c 'echo {host} >notes-{host}'"));
        }
        let node = site.hosts.run("n-2", "sed -n 's/^node=//p' /etc/slurm/settings");
        site.student(&format!("sbatch --no-requeue --mem=50 -w {} --wrap '{JOB}'", node.trim()));
        site.student("sbatch --mem=50 -d afterok:1 --wrap true");
        site.until("squeue -h -S i -o %T", "RUNNING PENDING");

        let before = observe(&site);
        Self { site, before, folder }
    }

    fn install_today(&self) {
        replace_program(&crate::program(), &self.folder.path().join("muster"));
    }

    fn kept_defaults(&self) -> Value {
        self.site.muster("plan --json").success().json()["kept_defaults"].clone()
    }

    fn assert_undisturbed(&self, nodes: &str) {
        let site = &self.site;
        assert_eq!(observe(site), self.before);
        site.muster("plan --detailed-exitcode").success();
        site.until("sinfo -hN -o %N", nodes);
        site.until("squeue -h -S i -o %T", "RUNNING PENDING");

        site.hosts.run("n-2", "touch /tmp/go");
        site.until("sacct -aXnP -o state", "COMPLETED COMPLETED");
        assert_eq!(site.hosts.run("n-2", "cat /home/student/dates"), "before\nafter\n");
    }
}

fn observe(site: &Site) -> (Vec<String>, Vec<Value>) {
    let status = site.muster("status --json").json();
    let machines: Vec<Value> = status["nodes"].as_array().unwrap().iter().map(|node| node["id"].clone()).collect();
    assert!(machines.iter().all(Value::is_string), "{status}");
    (HOSTS.iter().map(|host| site.hosts.run(host, HISTORY)).collect(), machines)
}

fn former_defaults() -> Value {
    json!({ "slurm/homes": "local", "slurm/node_names": "cluster", "slurm/production": "false" })
}

#[test]
#[ignore = "soak slurm-upgrade"]
fn a_cluster_without_the_edition_keeps_its_jobs_and_local_homes() {
    let upgrade = Upgrade::begin("");
    upgrade.install_today();
    assert_eq!(upgrade.kept_defaults(), former_defaults());

    upgrade.site.muster("up --yes").success();
    upgrade.assert_undisturbed("compute-1 compute-2");
    assert_eq!(upgrade.kept_defaults(), former_defaults());
    upgrade.site.hosts.run("n-1", "grep -x production=no /etc/slurm/settings && test ! -e /home/student/dates");
}

#[test]
#[ignore = "soak slurm-upgrade"]
fn a_cluster_with_the_edition_keeps_its_jobs_and_shared_homes() {
    let upgrade = Upgrade::begin("edition: 2027\n");
    upgrade.install_today();

    upgrade.site.muster("up --yes").success();
    upgrade.assert_undisturbed("n-2 n-3");
    assert_eq!(upgrade.kept_defaults(), Value::Null);
    upgrade.site.hosts.run("n-1", "grep -x production=yes /etc/slurm/settings && test -e /home/student/dates");
}

#[test]
#[ignore = "soak slurm-upgrade"]
fn a_host_that_was_off_gets_the_values_of_the_others() {
    let upgrade = Upgrade::begin("");
    let site = &upgrade.site;
    // The test keeps a way in at a port that the cluster does not know.
    let config = fs_err::read_to_string(&site.hosts.config).unwrap();
    let address = site.hosts.run("n-3", "hostname -I | cut -d ' ' -f 1");
    fs_err::write(&site.hosts.config, format!("{config}Host console\n  Port 23\n  HostName {address}")).unwrap();
    let moved = "/etc/ssh/sshd_config.d/off.conf";
    site.hosts.run("n-3", &format!("systemctl stop muster-agent slurmd; echo Port 23 >{moved}; systemctl restart ssh"));
    upgrade.install_today();

    assert_ne!(site.muster("up --yes").code, 0);
    site.until("squeue -h -S i -o %T", "RUNNING PENDING");
    site.hosts.run("n-1", "grep -x production=no /etc/slurm/settings && test -e /etc/muster/kept-defaults.json");

    site.hosts.run("console", &format!("rm {moved}; systemctl start muster-agent slurmd; systemctl restart ssh"));
    site.muster("up --yes").success();
    upgrade.assert_undisturbed("compute-1 compute-2");
    site.hosts.run("n-3", "grep -x production=no /etc/slurm/settings && test -e /etc/muster/kept-defaults.json");
}
