//! Old files of a shared folder are deleted, except those that somebody may need.

use super::campus::{Campus, HEAD};
use crate::lab::assert_says;

const FILES: &str =
    "cd /scratch; mkdir -p /srv/kept top/empty top/mounted busy; touch /srv/kept/file busy/input top/read top/own
    mount --bind /srv/kept top/mounted; ln -s /srv/kept top/link; head -c 3M /dev/zero > top/-rf
    chown -h ada top/-rf top/link; chown student busy top/own";
const CLEAN: &str = "systemctl start slurm-clean; cd /scratch; find top busy -mindepth 1 | sort";

#[test]
#[ignore = "soak slurm"]
fn research_folders_are_cleaned_after_a_question() {
    let campus = Campus::new();
    let with_age = |age: &str| format!("shared: [{{ path: /scratch, mode: '1777', clean_after: '{age}' }}]");
    campus.up(&with_age("30d"));
    campus.root(HEAD, FILES);
    let job = campus.start_job("", "until test -e go; do sleep 0.5; done");
    campus.until(HEAD, "find /scratch -cmin -1 ! -name mounted", "");

    campus.describe(&with_age("1min"), "");
    let texts = ["the first cleaning of /scratch deletes 5 files with 3 MiB", "--allow-destroy=head-1"];
    let refused = campus.muster("up --yes");
    assert_ne!(refused.code, 0);
    assert_says(&refused, &texts);
    campus.muster("up --yes --allow-destroy=head-1").success();

    campus.root(HEAD, "systemctl stop slurmctld; systemctl start slurm-clean; test -e /scratch/top/-rf");
    assert_says(&campus.muster("status"), &["the shared folders are not cleaned"]);
    campus.root(HEAD, "systemctl start slurmctld; cd /scratch/top; touch -a read; touch -d 2001-01-01 moved");
    let left = campus.root(HEAD, CLEAN).replace('\n', " ");
    assert_eq!(left, "busy/input top/mounted top/mounted/file top/moved top/own top/read");

    campus.user("student", &format!("touch {job}/go"));
    campus.until_state(&job, "COMPLETED");
    campus.until(HEAD, &format!("{CLEAN} | grep -E 'input|own|file'"), "top/mounted/file");

    campus.up(&with_age(""));
    campus.until(HEAD, "systemctl is-active slurm-clean.timer", "inactive");
}
