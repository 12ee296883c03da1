//! Slurm from the administrator's repository. Its packages have the upstream names, but only depend on those of the system.

use muster_testkit::Package;

use super::campus::{COMPUTE, Campus, HEAD};
use crate::lab::assert_says;

const INSTALLED: &str = "dpkg-query -Wf '${Package} ${Version}\\n' 'slurm-smd*' | xargs";

fn publish(campus: &Campus, version: &str) {
    for (name, own) in
        [("client", "slurm-client"), ("slurmctld", "slurmctld"), ("slurmdbd", "slurmdbd"), ("slurmd", "slurmd")]
    {
        let package = Package { version, fields: &format!("Depends: {own}\n"), ..Package::default() };
        campus.lab.hosts.repository().add(&format!("slurm-smd-{name}"), &package);
    }
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_run_while_the_packages_come_from_another_repository() {
    let campus = Campus::new();
    campus.up("");
    let job = campus.start_job("", "until test -e go; do sleep 0.5; done");
    let setting = |release: &str| format!("own_packages: {{ release: '{release}', names: slurm-smd }}");

    publish(&campus, "22.05.8-1");
    assert_says(&campus.up("own_packages: { release: '22.05' }"), &["a newer Slurm converts the accounting"]);
    for (release, refusal) in [
        ("25.05", "Slurm 25.05 cannot read the jobs and the accounting of version 22.05"),
        ("22.05", "other packages of Slurm would end all jobs"),
    ] {
        campus.describe(&setting(release), "");
        assert_says(&campus.muster("up --yes").exits(1), &[refusal]);
    }
    campus.up("");
    campus.user("student", &format!("touch {job}/go"));
    campus.until_state(&job, "COMPLETED");

    campus.up(&setting("22.05"));
    assert_eq!(campus.root(COMPUTE, INSTALLED), "slurm-smd-client 22.05.8-1 slurm-smd-slurmd 22.05.8-1");
    assert!(campus.root(HEAD, INSTALLED).contains("slurm-smd-slurmdbd 22.05.8-1"));
    campus.until_state(&campus.start_job("", "true"), "COMPLETED");
    campus.muster("plan --detailed-exitcode").success();
}
