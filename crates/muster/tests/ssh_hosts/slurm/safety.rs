//! What protects jobs from full disks, log-outs and power cuts, and their temporary folders.

use super::campus::{COMPUTE, Campus, HEAD};
use crate::lab::assert_says;

const WAIT: &str = "until test -e go; do sleep 0.5; done";
const REASONS: &str = "sinfo -hR -o %E";

#[test]
#[ignore = "soak slurm"]
fn research_jobs_are_safe_from_full_disks_log_outs_and_power_cuts() {
    let campus = Campus::new();
    assert_says(&campus.up(""), &["with SFTP, jobs that use a shared folder fail"]);

    survives_a_log_out(&campus);
    waits_for_space(&campus);
    gets_a_temporary_folder(&campus);
    ends_with_a_power_cut(&campus);
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_that_meet_a_full_disk_before_its_check_return_to_the_queue() {
    let campus = Campus::new();
    campus.up("");
    campus.root(COMPUTE, "cd /usr/local/sbin; mv slurm-health paused; ln -s /bin/true slurm-health");
    campus.lab.hosts.host(COMPUTE).fill("/tmp");

    let job = campus.user("student", "sbatch --parsable --wrap true");
    campus.until(HEAD, &format!("squeue -h -j {job} -O state,restartcnt"), "PENDING 1");
    campus.root(COMPUTE, "rm /tmp/filler; cd /usr/local/sbin; mv paused slurm-health");
    campus.until_state(&job, "COMPLETED");
}

fn survives_a_log_out(campus: &Campus) {
    let job = campus.start_job("", &format!("touch /dev/shm/work; {WAIT}; rm /dev/shm/work"));
    campus.until(COMPUTE, "ls /dev/shm/work", "/dev/shm/work");
    assert!(campus.lab.try_on(&format!("student@{COMPUTE}"), "test -d /run/user/5001"));
    campus.until(COMPUTE, "loginctl list-users | grep -c student", "0");
    campus.user("student", &format!("touch {job}/go"));
    campus.until_state(&job, "COMPLETED");
}

fn waits_for_space(campus: &Campus) {
    campus.lab.hosts.host(COMPUTE).fill("/tmp");
    campus.until(HEAD, REASONS, "health check: the disk of /tmp is full");
    let job = campus.user("student", "sbatch --parsable --wrap 'echo text > $(mktemp)'");
    campus.until_state(&job, "PENDING");
    campus.root(COMPUTE, "rm /tmp/filler");
    campus.until_state(&job, "COMPLETED");
}

fn gets_a_temporary_folder(campus: &Campus) {
    let folders = "ls -d /var/tmp/slurm-job* /tmp/slurm-job*";
    let script = format!("touch $TMPDIR/own; ln -s /srv/kept $TMPDIR/link; {WAIT}; srun sh -c 'rm $TMPDIR/own'");
    campus.root(COMPUTE, "mkdir -p /srv/kept; touch /srv/kept/file");

    let earlier = campus.start_job("", &format!("{WAIT}; srun true"));
    campus.up("job_tmp: /var/tmp");
    campus.user("student", &format!("touch {earlier}/go"));
    campus.until_state(&earlier, "COMPLETED");

    // Each job outlasts the next edit.
    for (folder, next) in [("/var/tmp", "job_tmp: /tmp"), ("/tmp", "")] {
        let job = campus.start_job("", &script);
        campus.until(COMPUTE, &format!("stat -c '%U %a' {folder}/slurm-job.{job}"), "student 700");
        campus.up(next);
        campus.user("student", &format!("touch {job}/go"));
        campus.until_state(&job, "COMPLETED");
        campus.until(COMPUTE, folders, "");
    }
    campus.root(COMPUTE, "test -e /srv/kept/file");
    assert_eq!(campus.user("student", "srun printenv TMPDIR"), "/tmp");

    campus.up("job_tmp: /var/tmp");
    assert_eq!(campus.user("student", "TMPDIR=$PWD srun printenv TMPDIR"), "/home/student");
}

fn ends_with_a_power_cut(campus: &Campus) {
    let (head, compute) = (campus.lab.hosts.host(HEAD), campus.lab.hosts.host(COMPUTE));
    // A controller that stops saves its state.
    let save = "systemctl restart slurmctld; sync";
    let job = campus.start_job("", "sleep 1d");
    campus.root(HEAD, save);
    campus.root(COMPUTE, "sync");
    head.cut_power();
    compute.cut_power();
    head.power_on();
    campus.until_state(&job, "RUNNING");
    compute.power_on();
    campus.until_state(&job, "PENDING");
    campus.root(HEAD, &format!("scancel {job}"));
    campus.until(HEAD, "sinfo -h -o %T", "idle");
    campus.until(COMPUTE, "ls -d /var/tmp/slurm-job*", "");

    // An interactive job keeps its step, and ends with it although its client is gone.
    let client = "systemd-run --uid=student srun -D /tmp --mem=50 -J client sh -c";
    campus.root(HEAD, &format!("{client} '{WAIT}'"));
    campus.until(HEAD, "squeue -h -s -o %j", "client");
    let job = campus.root(HEAD, "squeue -h -o %i");
    campus.until(HEAD, "cut -d ' ' -f 1 /var/lib/slurm/clients", &job);
    campus.root(HEAD, save);
    head.cut_power();
    head.power_on();
    campus.until_state(&job, "RUNNING");
    campus.root(HEAD, "systemd-run --wait /usr/local/sbin/slurm-lost-jobs clients");
    campus.until_state(&job, "RUNNING");
    campus.root(COMPUTE, "touch /tmp/go");
    campus.until_state(&job, "CANCELLED");

    // This one has no step, but its client is on another node.
    campus.root(COMPUTE, "systemd-run --uid=student salloc --mem=50 -J remote sleep 1d");
    campus.until(HEAD, "squeue -h -t R -o %j", "remote");
    let job = campus.root(HEAD, &format!("/usr/local/sbin/slurm-lost-jobs clients; {save}; squeue -h -t R -o %i"));
    head.cut_power();
    head.power_on();
    campus.until_state(&job, "RUNNING");
    let state = format!("/usr/local/sbin/slurm-lost-jobs clients; squeue -h -t all -j {job} -o %T");
    assert_eq!(campus.root(HEAD, &state), "RUNNING");
}
