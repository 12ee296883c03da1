//! The settings for production on sandbox nodes: resources, shared folders, users, health checks, and the loss of the head.

use muster_testkit::{Output, PATIENCE, Sandbox, assert_says, scenarios, wait_for};

use crate::jobs::{as_root, wait_until_printed};
use crate::{COLD_TIMEOUT, new_sandbox, require_debian_nodes};

const SMALL: &str = include_str!("../../../../examples/slurm.yaml");
const GROUP: &str = include_str!("../../../../examples/slurm-group.yaml");
const DIRECTORY: &str = include_str!("directory.yaml");
const RANKS: &str = include_str!("ranks.c");
const SETTINGS: &str = r#"vars:
  shared: [{ path: /scratch, mode: "1777" }]
  accounts: [{ name: physics, share: 3, max_cpus: 2, max_gpus: 1 }]
  node_check: |
    #!/bin/sh
    ! cat /tmp/fault 2>/dev/null
"#;
pub(super) const SSH: &str = "ssh -o StrictHostKeyChecking=no -o BatchMode=yes -o LogLevel=error";

pub(super) fn up(sandbox: &Sandbox, file: &str) -> Output {
    sandbox.write("cluster.yaml", file);
    sandbox.start(&["up", "--yes"]).wait_within(COLD_TIMEOUT)
}

pub(super) fn as_student(sandbox: &Sandbox, node: &str, script: &str) -> Output {
    sandbox.muster(&["exec", node, "--user", "student", "--cwd", "/home/student", "--", "bash", "-lc", script])
}

/// Adds what a cluster with an LDAP server needs, and returns its file.
pub(super) fn with_directory(sandbox: Sandbox) -> (Sandbox, String) {
    let sandbox = sandbox.with_variable("LDAP_PASSWORD", "password-of-the-test".to_owned());
    let request = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out certificate.pem -subj /CN=directory-1";
    let made = std::process::Command::new("openssl").args(request.split(' ')).current_dir(sandbox.work()).output();
    assert!(made.unwrap().status.success());
    let certificate = fs_err::read_to_string(sandbox.work().join("certificate.pem")).unwrap();
    (sandbox, DIRECTORY.replace("CERTIFICATE", &certificate.replace('\n', "\\n")))
}

scenarios! {
    "production.scenarios.md":
    the_example_is_valid_unless_only_a_cloud_knows_its_sizes,
}

#[test]
#[ignore = "soak slurm"]
fn a_cluster_in_use_gets_the_settings_and_keeps_its_jobs_and_homes() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let plain = SMALL.replace("vars:\n", "vars:\n  production: false\n  homes: local\n");
    up(&sandbox, &plain).success();
    let jobs =
        "cd /tmp; sbatch -w compute-1 --wrap 'until test -e go; do sleep 0.2; done'; sbatch -d afterok:1 --wrap true";
    as_student(&sandbox, "head-1", jobs).success();
    as_student(&sandbox, "compute-1", "echo text > thesis").success();
    as_root(&sandbox, "compute-2", "mkdir /scratch; echo old > /scratch/result").success();

    let file = SMALL.replace("vars:\n", SETTINGS);
    assert_says(&up(&sandbox, &file).exits(1).unwrapped(), "/scratch has files on this node");
    as_root(&sandbox, "compute-2", "grep old /scratch/result; rm /scratch/result").success();
    assert_says(&up(&sandbox, &file).exits(1).unwrapped(), "/home/student has files or keys here");
    as_root(&sandbox, "compute-1", "mv /home/student/thesis /root").success();
    assert_says(&up(&sandbox, &file).success().unwrapped(), "these waiting jobs may never start, or be ended: 2");
    as_root(&sandbox, "compute-1", "touch /tmp/go; mountpoint /home/student").success();
    wait_until_printed(&sandbox, "sacct -aXnP -o state | xargs", "COMPLETED COMPLETED");
    let status = sandbox.muster(&["status"]);
    assert_says(&status.unwrapped(), "compute-[1-2]: Slurm does not confine jobs");

    as_root(&sandbox, "head-1", "useradd -m keeper && slurm-shares apply").success();
    assert_eq!(as_root(&sandbox, "compute-1", "ls /run/slurm-shares/home | xargs").success().stdout, "student tutor\n");
    as_root(&sandbox, "compute-1", "unshare -m sh -c 'umount -l /home/student && ! touch /home/student/lost'")
        .success();

    let job = "srun -w compute-2 sh -ec 'mkdir own; echo shared > own/file; ! ls /home/tutor'; stat -c %U own/file";
    assert_eq!(as_student(&sandbox, "head-1", job).success().stdout, "student\n");
    assert_says(
        &as_student(&sandbox, "head-1", "srun --mem=1G true").unwrapped(),
        "Memory specification can not be satisfied",
    );

    as_root(&sandbox, "compute-2", "echo the disk is gone > /tmp/fault").success();
    wait_until_printed(&sandbox, "sinfo -hR -o '%N %E'", "compute-2 health check: the disk is gone");
    as_root(&sandbox, "compute-2", "rm /tmp/fault").success();
    wait_until_printed(&sandbox, "sinfo -h -o %T", "idle");
    let limits = "sacctmgr -nP show assoc account=physics format=share,grptres | head -n 1";
    wait_until_printed(&sandbox, limits, "3|cpu=2,gres/gpu=1");

    let key =
        as_root(&sandbox, "head-1", "ssh-keygen -qt ed25519 -N '' -f /root/id; cat /root/id.pub").success().stdout;
    up(&sandbox, &file.replace("uid: 2001", &format!("uid: 2001, ssh_authorized_keys: ['{}']", key.trim()))).success();
    let log_in = format!("{SSH} -i /root/id student@localhost true");
    as_root(&sandbox, "head-1", &log_in).success();
    for other in ["tutor", "slurm-keys"] {
        as_root(&sandbox, "head-1", &log_in.replace("student", other)).exits(255);
    }

    // A home that is a link is refused, and that of a former user is no longer exported.
    as_root(&sandbox, "head-1", "mkdir /srv/guest; ln -s /srv/guest /home/guest").success();
    assert_says(
        &up(&sandbox, &file.replace("tutor, uid: 2002", "guest, uid: 2103")).exits(1).unwrapped(),
        "/home/guest is a link",
    );
    up(&sandbox, &file.replace("- { name: tutor", "# { name: tutor")).success();
    wait_for("the withdrawal of the home", PATIENCE, || {
        (as_root(&sandbox, "compute-1", "ls /run/slurm-shares/home").stdout == "student\n").then_some(())
    });
    as_root(&sandbox, "head-1", "test -d /home/tutor").success();

    up(&sandbox, &plain).success();
    as_root(&sandbox, "head-1", &log_in).exits(255);
    as_root(&sandbox, "compute-2", "! mountpoint /scratch").success();
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_outlast_the_removal_of_their_folder() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let plain = format!("{SMALL}  storage: {{ recipe: slurm/storage, image: debian-12 }}\n");
    let with =
        |settings: &str| plain.replace("vars:\n", &format!("vars:\n  shared: [{{ path: /srv/slurm }}]\n{settings}"));
    up(&sandbox, &with("  production: true\n  state_folder: /srv/slurm\n")).success();
    as_student(&sandbox, "head-1", "sbatch --hold --wrap true").success();
    assert_says(&up(&sandbox, &plain).exits(1).unwrapped(), "the jobs are in /srv/slurm");
    up(&sandbox, &with("  production: false\n")).success();
    wait_until_printed(&sandbox, "squeue -h -o %T", "PENDING");

    let without_recipe: Vec<&str> = SMALL.lines().filter(|line| !line.contains("recipe:")).collect();
    up(&sandbox, &format!("{}\n  storage: {{ image: debian-12 }}\n", without_recipe.join("\n"))).success();
    as_root(&sandbox, "*", "! pidof slurmctld slurmdbd slurmd munged mariadbd && ! mountpoint /srv/slurm").success();
    up(&sandbox, &with("")).success();
    wait_until_printed(&sandbox, "squeue -h -o %T; systemctl is-enabled slurmctld", "PENDING\nenabled");
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_use_mpi_and_modules_and_outlast_the_head() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    up(&sandbox, GROUP).success();
    let mpi = format!("cat > ranks.c <<'END'\n{RANKS}END\nmpicc ranks.c && srun -C compute -N 2 ./a.out | sort");
    assert_eq!(as_student(&sandbox, "login-1", &mpi).success().stdout, "compute-1 1\ncompute-2 1\n");
    let module =
        r#"mkdir -p /opt/software/modules/tool; echo 'setenv("TOOL", "one")' > /opt/software/modules/tool/1.lua"#;
    as_root(&sandbox, "storage-1", module).success();
    assert_eq!(
        as_student(&sandbox, "login-1", "module load tool; srun -C compute printenv TOOL").success().stdout,
        "one\n"
    );

    let jobs =
        "sbatch -C compute --wrap 'until test -e go; do sleep 1; done'; sbatch -C compute -d afterok:3 --wrap true";
    as_student(&sandbox, "login-1", jobs).success();
    let query = "promtool query instant http://localhost:9090 'sum(slurm_jobs)' | grep -o '=> [0-9]*'";
    wait_until_printed(&sandbox, query, "=> 2");
    as_root(&sandbox, "head-1", "slurm-state save > /srv/slurm/saved; systemctl mask --runtime slurmctld").success();
    as_root(&sandbox, "head-1", "systemctl kill -s KILL slurmctld").success();
    sandbox.muster(&["node", "stop", "head-1", "--yes"]).success();
    wait_for("the backup controller to finish the jobs", PATIENCE, || {
        let states = as_student(&sandbox, "login-1", "touch go; squeue -h -t all -j 3,4 -o %T").stdout;
        (states == "COMPLETED\nCOMPLETED\n").then_some(())
    });
    sandbox.muster(&["node", "replace", "head-1", "--allow-destroy=head-1", "--yes"]).success();
    as_root(&sandbox, "head-1", "slurm-state restore-accounting < /srv/slurm/saved").success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 1,2 -o state | xargs", "COMPLETED COMPLETED");
    as_student(&sandbox, "login-1", "srun -C compute -N 2 true").success();
}

/// Slurm 24.11 gives the cluster another id in each new database.
#[test]
#[ignore = "soak slurm"]
fn research_jobs_outlast_the_head_and_its_database_on_debian_13() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let settings = "vars:\n  production: true\n  shared: [{ path: /srv/slurm }]\n  state_folder: /srv/slurm\n";
    let file = format!("{SMALL}  storage: {{ recipe: slurm/storage, image: debian-12 }}\n");
    up(&sandbox, &file.replace("vars:\n", settings).replace("debian-12", "debian-13")).success();
    as_student(&sandbox, "head-1", "cd /tmp; srun true && sbatch --hold --wrap true").success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 1,2 -o state | xargs", "COMPLETED PENDING");
    let saved = as_root(&sandbox, "head-1", "slurm-state save > /tmp/saved; base64 /tmp/saved").success().stdout;

    sandbox.muster(&["node", "replace", "head-1", "--allow-destroy=head-1", "--yes"]).success();
    let restore = format!("echo '{saved}' | base64 -d | slurm-state restore-accounting && scontrol release 2");
    as_root(&sandbox, "head-1", &restore).success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 1,2 -o state | xargs", "COMPLETED COMPLETED");
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_and_accounting_are_restored_to_a_new_head() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    up(&sandbox, &SMALL.replace("vars:\n", "vars:\n  production: true\n")).success();
    as_student(&sandbox, "head-1", "cd /tmp; srun true && sbatch --hold --wrap true").success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 1 -o state", "COMPLETED");
    let saved = as_root(&sandbox, "head-1", "slurm-state save > /tmp/saved; base64 /tmp/saved").success().stdout;
    let restore = format!("echo '{saved}' | base64 -d | slurm-state restore");
    assert_says(&as_root(&sandbox, "head-1", &restore).unwrapped(), "this cluster has jobs");
    sandbox.muster(&["node", "replace", "head-1", "--allow-destroy=head-1", "--yes"]).success();
    as_root(&sandbox, "head-1", &format!("{restore}; scontrol release 2")).success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 1,2 -o state | xargs", "COMPLETED COMPLETED");

    // Job 3 is newer than the dumps. It is not in the queue of that backup, and does not take the record of job 4.
    let dumps = "mkdir /tmp/accounting /tmp/queue; slurm-state save > /tmp/saved &&
        MUSTER_BACKUP_RUN=one MUSTER_BACKUP_FOLDER=/tmp/accounting slurm-state save-accounting";
    as_root(&sandbox, "head-1", dumps).success();
    as_student(&sandbox, "head-1", "cd /tmp; sbatch --hold --job-name latecomer --wrap true").success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 3 -o state", "PENDING");
    let queue = "MUSTER_BACKUP_RUN=one MUSTER_BACKUP_FOLDER=/tmp/queue slurm-state save-jobs &&
        grep -c latecomer /tmp/queue/jobs/job_state";
    assert_eq!(as_root(&sandbox, "head-1", queue).stdout, "0\n");

    as_root(&sandbox, "head-1", "slurm-state restore-accounting < /tmp/saved").success();
    as_student(&sandbox, "head-1", "cd /tmp; sbatch --wait --wrap false").exits(1);
    wait_until_printed(&sandbox, "sacct -aXnP -j 4 -o state", "FAILED");
    as_root(&sandbox, "head-1", "scontrol release 3").success();
    as_student(&sandbox, "head-1", "cd /tmp; sbatch --wait --dependency afterany:3 --wrap true").success();
    wait_until_printed(&sandbox, "sacct -aXnP -j 5 -o state", "COMPLETED");
    assert_eq!(as_root(&sandbox, "head-1", "sacct -aXnP -j 4 -o state").stdout, "FAILED\n");
}

#[test]
#[ignore = "soak slurm"]
fn research_users_of_a_directory_reach_compute_nodes_only_with_a_job() {
    require_debian_nodes();
    let (sandbox, file) = with_directory(new_sandbox());
    up(&sandbox, &file).success();
    wait_until_printed(
        &sandbox,
        "stat -c %U /home/ada; sacctmgr -nP show user ada format=defaultaccount",
        "ada\nphysics",
    );
    let as_ada =
        |node: &str, line: &str| as_root(&sandbox, "directory-1", &format!("{SSH} -i /srv/id ada@{node} {line}"));
    wait_for("the home", PATIENCE, || (as_root(&sandbox, "compute-1", "mountpoint /home/ada").code == 0).then_some(()));
    as_ada("compute-1", "true").exits(255);
    as_ada("head-1", r#""sbatch --array=1-2 --wrap 'sleep 1000'""#).success();
    wait_until_printed(&sandbox, "squeue -h -o '%T %r' | sort | xargs", "PENDING AssocGrpJobsLimit RUNNING None");
    wait_for("the log-in", PATIENCE, || (as_ada("compute-1", "pwd").stdout == "/home/ada\n").then_some(()));
    // Administrators need no job.
    as_root(&sandbox, "compute-1", "PAM_USER=eva slurm-logins restricts").exits(1);
    let (start, end) = (DIRECTORY.find("  ldap:").unwrap(), DIRECTORY.find("  accounts:").unwrap());
    up(&sandbox, &[&DIRECTORY[..start], &DIRECTORY[end..]].concat()).success();
    wait_for("the end of the log-ins", PATIENCE, || (as_ada("head-1", "true").code == 255).then_some(()));
    as_root(&sandbox, "head-1", "systemctl start sssd; ! systemctl is-active sssd").success();
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_run_on_one_machine_whose_accounting_starts_slowly() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let file = "cluster: one
vars: { users: [{ name: student, uid: 2001 }] }
groups: { head: { recipe: [slurm/head, slurm/compute], image: debian-12 } }";
    up(&sandbox, file).success();
    assert_eq!(as_student(&sandbox, "head-1", "srun hostname").success().stdout, "head-1\n");

    // slurmdbd waits for the table as it does for a conversion, and for longer than systemd's default limit.
    let lock = "systemctl stop slurmdbd
        systemd-run mariadb slurm_acct_db -e 'LOCK TABLES convert_version_table WRITE; SELECT SLEEP(120)'";
    as_root(&sandbox, "head-1", lock).success();
    let run = up(&sandbox, file).success();
    assert!(run.elapsed.as_secs() > 100, "{run}");
    assert_eq!(as_root(&sandbox, "head-1", "systemctl show --value -p NRestarts slurmdbd").stdout, "0\n");

    let newer = file.replace("debian-12 }", "debian-12 }, newer: { recipe: slurm/compute, image: debian-13 }");
    assert_says(&up(&sandbox, &newer).exits(1).unwrapped(), "newer than the head's 22.05");
}

#[test]
#[ignore = "soak slurm"]
fn research_administrators_keep_their_shared_homes_and_can_use_tokens() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    up(&sandbox, SMALL).success();
    as_student(&sandbox, "head-1", "echo text > thesis").success();
    as_root(&sandbox, "compute-1", "usermod -aG sudo student").success();
    sandbox.muster(&["node", "reboot", "compute-1", "--yes"]).success();
    assert_eq!(as_student(&sandbox, "compute-1", "cat thesis").success().stdout, "text\n");

    // The trial of the configuration has an empty state folder, and so lacks this key.
    let key = "head -c 32 /dev/urandom | install -m 600 -o slurm /dev/stdin /var/lib/slurm/slurmctld/jwt_hs256.key";
    as_root(&sandbox, "head-1", key).success();
    up(&sandbox, &SMALL.replace("vars:\n", "vars:\n  extra_conf: AuthAltTypes=auth/jwt\n")).success();
    assert_says(&as_student(&sandbox, "head-1", "scontrol token").success(), "SLURM_JWT=");
}

fn assert_recipe_test_passes(sandbox: &Sandbox, options: &str) {
    require_debian_nodes();
    let line = format!("recipe test slurm {options}");
    sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(COLD_TIMEOUT * 3).success();
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_outlast_edits_on_debian_13() {
    assert_recipe_test_passes(&new_sandbox(), "--only edit --image debian-13");
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_outlast_edits_and_the_upgrade_of_the_recipe() {
    let sandbox = new_sandbox();
    let mut export = std::process::Command::new("sh");
    export.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    export.args(["-c", r#"git archive ad2c402 recipes/slurm | tar -xC "$0""#]).arg(sandbox.root());
    muster_testkit::Running::start(export).wait().success();
    assert_recipe_test_passes(&sandbox, "--only edit,remove,upgrade --from ../recipes/slurm");
}

#[test]
#[ignore = "soak slurm"]
fn research_partitions_outlast_a_reboot_and_a_restore_returns_no_rights() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let file = "cluster: one
vars: { restrict_logins: true, users: [{ name: student, uid: 2001, gid: 100, groups: [sudo], admin: true, max_jobs: 5 }] }
groups: { head: { recipe: [slurm/head, slurm/compute], image: debian-12 } }";
    up(&sandbox, file).success();
    let by_hand =
        "test $(grep -c pam_slurm /etc/pam.d/sshd) = 0; test $(id -gn student) = users; slurm-state save > /root/saved
        scontrol create partitionname=course nodes=head-1; scontrol update partitionname=debug state=down
        sbatch --hold -p course --wrap true";
    as_root(&sandbox, "head-1", by_hand).success();
    sandbox.muster(&["node", "reboot", "head-1", "--yes"]).success();
    wait_until_printed(&sandbox, "{ squeue -h -o %T; sinfo -h -o '%R %a'; } | xargs", "PENDING debug down course up");

    as_root(&sandbox, "head-1", "scontrol update partitionname=debug allowgroups=sudo").success();
    let run = up(&sandbox, &file.replace(", admin: true, max_jobs: 5", "")).success();
    assert_says(&run.unwrapped(), "AllowGroups=sudo of the partition debug was set by hand");
    as_root(&sandbox, "head-1", "slurm-state restore-accounting < /root/saved").success();
    wait_until_printed(
        &sandbox,
        "sacctmgr -nP show user student withassoc format=admin,grpjobs; squeue -h -o %P",
        "None|\ncourse",
    );
}
