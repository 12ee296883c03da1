//! Old files of a shared folder are deleted, except those that somebody may need.

use super::campus::{Campus, HEAD};
use crate::lab::assert_says;

/// `größe` has a mount, and `source` is mounted elsewhere.
const FILES: &str = "cd /scratch; mkdir -p /srv/kept /srv/other top/empty top/größe top/source busy /srv/project/deep
    touch /srv/kept/file busy/input top/read top/own top/source/file /srv/project/deep/file
    mount --bind /srv/kept top/größe; mount --bind top/source /srv/other
    ln -s /srv/kept top/link; head -c 3M /dev/zero > top/-rf
    chown -h ada top/-rf top/link; chown student busy top/own";
const CLEAN: &str = "systemctl start slurm-clean; cd /scratch; find top busy -mindepth 1 | LC_ALL=C sort";

#[test]
#[ignore = "soak slurm"]
fn research_folders_are_cleaned_after_a_question() {
    let campus = Campus::new();
    let with_age = |age: &str| format!("shared: [{{ path: /scratch, mode: '1777', clean_after: '{age}' }}]");
    campus.up(&with_age("30d"));
    campus.muster("plan --detailed-exitcode").success();
    campus.root(HEAD, FILES);
    let job = campus.start_job("", "until test -e go; do sleep 0.5; done");
    campus.until(HEAD, "find /scratch -cmin -1 ! -name größe", "");

    campus.describe(&with_age("1min"), "");
    let texts = ["the first cleaning of /scratch deletes 5 files with 3 MiB", "--allow-destroy=head-1"];
    let refused = campus.muster("up --yes");
    assert_ne!(refused.code, 0);
    assert_says(&refused, &texts);
    campus.muster("up --yes --allow-destroy=head-1").success();

    campus.root(HEAD, "systemctl stop slurmctld; systemctl start slurm-clean; test -e /scratch/top/-rf");
    assert_says(&campus.muster("status"), &["the shared folders are not cleaned"]);
    campus.root(HEAD, "systemctl start slurmctld; cd /scratch/top; touch -a read; touch -d 2001-01-01 moved");
    campus.root(HEAD, "mv /srv/project /scratch/top");
    let left = campus.root(HEAD, CLEAN).replace('\n', " ");
    let mounted = "top/größe top/größe/file";
    let moved = "top/moved top/own top/project top/project/deep top/project/deep/file";
    assert_eq!(left, format!("busy/input {mounted} {moved} top/read top/source top/source/file"));

    campus.user("student", &format!("touch {job}/go"));
    campus.until_state(&job, "COMPLETED");
    campus.until(HEAD, &format!("{CLEAN} | grep -E 'input|own|file'"), "top/größe/file top/source/file");

    campus.up(&with_age(""));
    campus.until(HEAD, "systemctl is-active slurm-clean.timer; ls /var/lib/slurm/cleaning", "inactive");
}
