//! A Slurm that was installed by hand keeps its name, its history and its job numbers.

use super::campus::{Campus, HEAD};
use crate::lab::assert_says;

const BY_HAND: &str = include_str!("by_hand.sh");
const JOBS: &str = "sacct -anXP -S now-1days -o jobid,jobname,cluster,state";
const SETTING: &str = "existing_cluster: old_physics";

#[test]
#[ignore = "soak slurm"]
fn research_history_outlasts_a_takeover() {
    let campus = Campus::new();
    let take = || campus.muster("up --yes --allow-destroy=head-1");
    let sql = |statement: &str| campus.root(HEAD, &format!("mariadb acct -Nse '{statement}'"));
    campus.root(HEAD, BY_HAND);

    campus.describe("", "");
    assert_says(&campus.muster("plan"), &["set `existing_cluster: old_physics`"]);
    campus.describe("existing_cluster: physics", "");
    assert_says(&take().exits(1), &["is called old_physics, not physics"]);

    // As the slurmdbd of version 24.11 leaves it.
    campus.describe(SETTING, "");
    sql("UPDATE convert_version_table SET version = version + 4");
    assert_says(&take().exits(1), &["cannot be downgraded"]);
    sql("UPDATE convert_version_table SET version = version - 4");

    // The dump fails, and the head boots before the next attempt.
    campus.root(HEAD, "ln -s /bin/false /usr/local/bin/mariadb-dump");
    assert_says(&take().exits(1), &["continues the accounting of old_physics with its 2 jobs"]);
    campus.root(HEAD, "rm /usr/local/bin/mariadb-dump");
    campus.lab.hosts.host(HEAD).reboot();
    campus.until(HEAD, "systemctl is-active mariadb slurmdbd slurmctld", "active inactive inactive");

    take().success();
    let job = campus.start_job("-J third", "until test -e go; do sleep 0.5; done");
    assert_eq!(job, "702");
    campus.describe("", "");
    assert_says(&campus.muster("up --yes").exits(1), &["belong to the name old_physics, not lab"]);
    campus.describe(SETTING, "");
    campus.muster("plan --detailed-exitcode").success();

    campus.user("student", "touch 702/go");
    let expected = ["700|first", "701|second", "702|third"].map(|job| format!("{job}|old_physics|COMPLETED")).join(" ");
    campus.until(HEAD, JOBS, &expected);
    assert_eq!(campus.root(HEAD, "sinfo -h -o %R"), "debug");
    assert_eq!(sql("SELECT COUNT(*) FROM old_physics_job_table"), "2");
    campus
        .root(HEAD, "cd /var/backups/slurm-takeover-*; grep -q second databases.sql; grep Old_Physics etc/slurm.conf");

    // The `bootcmd` that has saved the former settings runs again.
    campus.lab.hosts.host(HEAD).reboot();
    campus.until(HEAD, "systemctl is-active slurmctld; ls -d /var/backups/slurm-takeover-* | wc -l", "active 1");
    assert_eq!(campus.user("student", "sbatch --parsable --wrap true"), "703");
}
