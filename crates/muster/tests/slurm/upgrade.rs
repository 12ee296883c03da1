//! A cluster of the released program gets today's recipe while it still has the released agents.

use muster_testkit::{PATIENCE, Sandbox, assert_says, install_released, program, replace_program, stripped, wait_for};

use crate::jobs::{as_root, wait_until_printed};
use crate::production::{SSH, as_student, up, with_directory};
use crate::require_debian_nodes;

/// What decides on log-ins. The update fails at these while they are mount points.
const LOGIN_FILES: &str = "/etc/ssh/sshd_config.d/61-slurm-keys.conf /etc/systemd/system/sssd.service.d/slurm.conf";

fn wait_for_logins(sandbox: &Sandbox) {
    for user in ["ada", "student"] {
        let log_in = format!("{SSH} -i /srv/id {user}@head-1 true");
        wait_for(&log_in, PATIENCE, || (as_root(sandbox, "directory-1", &log_in).code == 0).then_some(()));
    }
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_and_logins_outlast_the_upgrade_of_muster() {
    require_debian_nodes();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = install_released(folder.path());

    let (sandbox, directory) = with_directory(Sandbox::new(&program).with_images());
    up(&sandbox, &directory).success();
    let key = as_root(&sandbox, "directory-1", "cat /srv/id.pub").success().stdout;
    let student = format!("{{ name: student, uid: 2001, ssh_authorized_keys: ['{}'] }}", key.trim());
    let with = |other: &str| directory.replace("vars:\n", &format!("vars:\n  users: [{student}, {other}]\n"));
    let file = with("{ name: cleo, uid: 2002 }");
    up(&sandbox, &file).success();
    wait_for_logins(&sandbox);
    let jobs = "sbatch --no-requeue --wrap 'until test -e go; do sleep 1; done'; sbatch -d afterok:1 --wrap true";
    as_student(&sandbox, "head-1", jobs).success();
    wait_until_printed(&sandbox, "squeue -h -j 1 -o %T", "RUNNING");

    replace_program(&stripped(program!(), env!("CARGO_TARGET_TMPDIR")), &program);
    as_root(&sandbox, "head-1", &format!("for path in {LOGIN_FILES}; do mount -o bind,ro $path $path; done")).success();
    assert_ne!(up(&sandbox, &file).code, 0);
    as_root(&sandbox, "head-1", "grep read.sh /usr/local/sbin/slurm-check && systemctl restart sssd").success();
    wait_for_logins(&sandbox);

    as_root(&sandbox, "head-1", &format!("umount {LOGIN_FILES}")).success();
    up(&sandbox, &file).success();
    wait_for_logins(&sandbox);

    let in_group = with("{ name: cleo, uid: 2002, groups: [lab] }");
    for edited in [&in_group, &with("")] {
        let refused = up(&sandbox, edited);
        assert_ne!(refused.code, 0, "{refused}");
        assert_says(&refused.unwrapped(), "need an agent of version 0.4");
    }

    // Sandbox nodes get their new agents by a reboot, which waits for jobs.
    as_student(&sandbox, "head-1", "touch go").success();
    wait_until_printed(&sandbox, "sacct -aXnP -o state | xargs", "COMPLETED COMPLETED");
    sandbox.muster(&["upgrade"]).success();
    up(&sandbox, &with("")).success();
    as_root(&sandbox, "head-1,compute-1", "! su cleo -c true").success();
    wait_for_logins(&sandbox);
}
