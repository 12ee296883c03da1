//! All hosts and the state are lost. The cluster file, the password and the target bring the cluster back.

use muster_testkit::{PATIENCE, wait_for};

use super::{PACKAGES, SCHEDULED, Site};
use crate::lab::assert_says;
use crate::systems;

const RECIPE: &str = "name: safe
secrets: { key: , other: }
data: { notes: { paths: /srv/notes, secrets: key } }
files:
  /etc/safe.key: { template: key.j2, mode: '0600' }
  /etc/safe.other: { template: other.j2, mode: '0600' }
  /srv/notes: { folder: true }
";

fn lose_everything(site: &Site, hosts: &[&str]) {
    for host in hosts.iter().map(|name| site.lab.hosts.host(name)) {
        host.reinstall();
        host.accept_host_key();
    }
    site.lab.sandbox.use_state_home("new-laptop");
}

#[test]
#[ignore = "soak data-backups"]
fn slurm_returns_with_its_users_files_and_jobs() {
    let site = Site::with(3, &[systems::SLURM, PACKAGES]);
    let groups =
        "groups: { head: { recipe: slurm/head, hosts: [a1] }, compute: { recipe: slurm/compute, hosts: [a2] } }";
    let vars = "vars: { users: [{ name: bob, uid: 2001 }, { name: eve, uid: 2002 }] }";
    site.describe("to: 'sftp://plain@10.91.0.13/data/backups'", &format!("{vars}\n{groups}"));
    site.authorise_on("a3", &site.fails("up --yes", &["refuses the key"]));
    site.run("up --yes").success();
    let job = |name: &str| {
        format!("su - bob -c \"timeout 200 sbatch --parsable --wait -J {name} --wrap 'echo result >{name}'\"")
    };
    let first = site.on("a2", &job("before"));
    site.on("a1", "setfacl -m u:eve:r ~bob/before; until sacct -anP -o state | grep COMPLETED; do sleep 1; done");
    site.run("data backups run").success();
    site.run("data backups test").success();

    lose_everything(&site, &["a1", "a2"]);
    assert_says(&site.run("up --yes --restore *").success(), &["knows no revocations"]);
    assert_eq!(
        site.on("a1", "stat -c %U ~bob ~bob/before; getfacl -cp ~bob/before | grep eve"),
        "bob bob user:eve:r--"
    );
    assert_eq!(site.on("a2", "su - bob -c 'cat before'"), "result");
    assert_eq!(
        site.on("a1", "sacct -u bob -XnP -S now-1days -o jobid,jobname,state"),
        format!("{first}|before|COMPLETED")
    );
    assert!(site.on("a2", &job("after")).parse::<u32>().unwrap() > first.parse().unwrap());
    site.run("data backups run").success();
    site.run("status").success();
}

#[test]
#[ignore = "soak data-backups"]
fn a_head_that_computes_returns_and_loses_no_job_to_an_unfinished_restore() {
    let site = Site::with(1, &[systems::SLURM, PACKAGES]);
    let groups = "groups: { head: { recipe: [slurm/head, slurm/compute, slurm/login], hosts: [a1] } }";
    site.describe("to: /data/backups", groups);
    site.run("up --yes").success();
    let job = "timeout 200 sbatch --parsable --wait --output /dev/null --wrap true";
    site.on("a1", job);
    let array = site.on("a1", "sbatch --parsable --output /dev/null --array 1-3%1 --wrap 'sleep 1000'");
    site.on("a1", &format!("until sacct -XnP -j {array} -o state | grep RUNNING; do sleep 1; done"));

    // The timer repeats a run that has saved only the accounting. Its queue must not be newer than that dump.
    let restic = r#"case "$*" in *" backup "*saved/slurm/jobs) exit 1 ;; esac; exec /usr/bin/restic "$@""#;
    site.on("a1", &format!("cd /usr/local/bin; echo '#!/bin/sh\n{restic}' >restic; chmod +x restic"));
    site.on("a1", &format!("! {SCHEDULED} && rm /usr/local/bin/restic"));
    site.on("a1", &format!("sbatch --hold --job-name latecomer --wrap true && {SCHEDULED}"));
    let saved = "/var/lib/muster-backup/saved/slurm/jobs";
    let dump = format!("dump --path {saved} latest {saved}/jobs/job_state | grep -aoE 'latecomer|wrap' | sort -u");
    assert_eq!(site.restic("a1", "/data/backups/lab/head", &dump), "wrap");

    // Any other run never takes the queue that an earlier one has copied.
    site.run("data backups run slurm/accounting").success();
    let waiting = site.on("a1", "sbatch --parsable --begin now+1day --wrap true");
    site.run("data backups run slurm/jobs").success();
    site.on("a1", "sync");

    // The first restore fails while it holds the jobs.
    lose_everything(&site, &["a1"]);
    let squeue = r#"case "$*" in *--array*) exit 1 ;; esac; exec /usr/bin/squeue "$@""#;
    site.on("a1", &format!("cd /usr/local/bin; echo '#!/bin/sh\n{squeue}' >squeue; chmod +x squeue"));
    site.fails("up --yes --restore *", &["`load` has failed"]);
    // So does one that replaces it, which the checks of the new node must not stop before its load.
    let all = "--restore-data slurm/shared-folders --restore-data slurm/accounting --restore-data slurm/jobs";
    site.fails(&format!("up --yes --restore head-1 {all}"), &["`load` has failed"]);
    site.on("a1", "rm /usr/local/bin/squeue; test -e /var/lib/slurm/ids-of-restore");
    site.on("a1", "slurm-state finish-restore 2>&1 | grep 'the restore would replace the jobs'");
    site.run("up --yes").success();
    assert_eq!(site.on("a1", &format!("squeue -h -j {waiting} -o %r")), "JobHeldAdmin");
    site.on("a1", job);
    assert!(!site.on("a1", &format!("sacct -DXnP -j {array} -o state")).contains("CANCELLED"));

    // The head as a restore leaves it before the load: neither a reboot nor a person can start the controller.
    let (jobs, marker) = ("/var/lib/slurm/slurmctld/job_state", "/var/lib/muster-backup/to-load/slurm");
    site.on("a1", &format!("systemctl stop slurmctld; mv {jobs} /root; mkdir -p {marker}; touch {marker}/jobs"));
    assert_eq!(site.on("a1", "systemctl start slurmctld 2>/dev/null || echo refused"), "refused");
    site.on("a1", &format!("mv /root/job_state {jobs}; rm -r {marker}; systemctl restart slurmctld"));

    // And as it is left by a restore that was given up during the load. The owner of the jobs has another id now.
    site.on("a1", "echo 'user 0 2001' >/var/lib/slurm/ids-of-restore");
    let limit = "sacctmgr -i modify cluster lab set GrpJobs=0 GrpSubmitJobs=0";
    site.on("a1", &format!("echo '|' >/var/lib/slurm/limit-before-restore; {limit}"));
    let status_says = |text| site.run("status").stdout.contains(text).then_some(());
    wait_for("the fault in the status", PATIENCE, || status_says("Slurm accepts no jobs"));
    site.run("data backups run").success();
    site.run("exec head-1 -- slurm-state finish-restore").success();
    site.on("a1", job);
    assert_eq!(site.on("a1", "squeue -h"), "");

    // The backup of that time does not bring the limits of 0 back.
    site.run("up --yes --restore head-1 --restore-data slurm/accounting --restore-data slurm/jobs").success();
    site.on("a1", &format!("{job} && squeue -h -o %F | xargs -r scancel"));

    // Somebody has lifted the limits by hand, and jobs run again. Two jobs of the backup still wait; one has an old id.
    let later = "sbatch --parsable --begin now+1day --wrap true";
    let restored = site.on("a1", later);
    site.on("a1", &format!("{later} --gid 65534; sleep 1; echo 'group 65534 2001' >/var/lib/slurm/ids-of-restore"));
    let running = site.on("a1", "sbatch --parsable --output /dev/null --wrap 'sleep 1000'");
    let newer = site.on("a1", later);
    site.on("a1", "until squeue -h -t R | grep .; do sleep 1; done; echo '|' >/var/lib/slurm/limit-before-restore");
    site.run("exec head-1 -- slurm-state finish-restore").success();
    assert_eq!(
        site.on("a1", "squeue -h --sort i -o '%i %T %r'"),
        format!("{restored} PENDING JobHeldAdmin {running} RUNNING None {newer} PENDING BeginTime")
    );
    site.run("up --yes").success();
}

#[test]
#[ignore = "soak data-backups"]
fn the_secrets_of_data_return_with_it_but_not_the_key_of_the_ca() {
    let site = Site::new(1);
    site.lab.sandbox.write("recipes/safe/recipe.yaml", RECIPE);
    site.lab.sandbox.write("recipes/safe/key.j2", "{{ secrets.key }}\n");
    site.lab.sandbox.write("recipes/safe/other.j2", "{{ secrets.other }}\n");
    site.describe("to: /data/backups", "groups: { safe: { recipe: safe, hosts: [a1] } }");
    site.run("up --yes").success();
    let key = site.on("a1", "echo note >/srv/notes/note; cat /etc/safe.key");
    site.on("a1", r#"sed -i 's|"safe/key":|"safe/other": "from-the-node", &|' /etc/muster/backup.json"#);
    site.run("data backups run").success();
    let record =
        site.restic("a1", "/data/backups/lab/safe", "dump --tag muster-record latest muster-record.json; sync");
    assert!(record.contains(&key) && !record.contains("PRIVATE KEY"), "{record}");

    // The blank cluster backs up its emptiness before anybody thinks of the restore.
    lose_everything(&site, &["a1"]);
    site.lab.sandbox.write("vault", "not-the-password-of-the-user");
    site.fails("up --yes", &["the password does not open"]);
    site.lab.sandbox.write("vault", super::PASSWORD);
    site.run("up --yes").success();
    site.run("data backups run --prune").success();
    site.expect("failed", "created anew");

    let output = site.run("up --yes --restore safe-1").success();
    assert!(!output.to_string().contains(&key), "{output}");
    assert_eq!(site.on("a1", "cat /srv/notes/note /etc/safe.key"), format!("note {key}"));
    assert!(record.contains("from-the-node") && site.on("a1", "cat /etc/safe.other") != "from-the-node");
    site.run("plan --detailed-exitcode").success();
}
