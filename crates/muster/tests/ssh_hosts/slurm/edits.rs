//! Edits of a cluster whose hosts have accounts, jobs and hardware of their own.

use super::site::Site;
use crate::lab::assert_says;

const STUDENT: &str = "{ name: student, uid: 2001 }";
const PLAIN: &str = "production: false\n  homes: local\n  node_names: cluster";

fn with_vars(file: &str, line: &str) -> String {
    file.replace("vars:\n", &format!("vars:\n  {line}\n"))
}

#[test]
#[ignore = "soak slurm"]
fn research_users_have_the_same_ids_and_nodes_keep_their_names() {
    let site = Site::on_sandbox_nodes();
    site.hosts.run("n-1", "useradd -m -u 1500 -g users ada; useradd -m -u 1001 -g users alice");
    site.hosts.run("n-2", "groupadd -g 2001 imaging; useradd -u 1001 ben");
    let file = with_vars(&Site::file(), PLAIN);
    let with = |users: &str| file.replace(STUDENT, &format!("{STUDENT}, {users}"));
    assert_says(&site.up(&with("{ name: eva, uid: 1001 }")).exits(1), &["belongs to ben", "nothing was changed"]);

    let more = with("{ name: ada, uid: 1500 }, { name: cleo, uid: 2002, groups: [lab], max_jobs: 1 }");
    site.up(&more).success();
    for host in ["n-1", "n-2"] {
        assert_eq!(site.hosts.run(host, "id -G student; id -G ada; id -G cleo"), "60600\n100\n2002 60601\n");
    }
    site.muster("plan --detailed-exitcode").success();
    site.until("sacctmgr -nP show assoc user=cleo format=grpjobs", "1");

    site.student("cd /tmp; sbatch --no-requeue --wrap 'sleep 1000'");
    site.write(&Site::file().replace("[n-2]", "[n-2, n-3]"));
    site.muster("up --yes").success();
    site.until("sinfo -hN -o %N", "compute-1 n-3");
    site.until("srun -D / -w n-3 getent hosts compute-1 | wc -l", "1");
    site.hosts.run("n-2", "! su cleo -c true && ! su ada -c true && mountpoint /home/student && ! test -e /home/alice");

    let moved = "  big: { recipe: slurm/compute, hosts: [{ address: n-2, node: compute-1 }] }";
    site.up_unasked(&format!("{}\n{moved}", Site::file().replace("[n-2]", "[n-3]"))).success();
    site.until("sinfo -hN -o '%N %f'", "compute-1 big n-3 compute");
    site.until("squeue -h -o '%N %T'", "compute-1 RUNNING");
    site.write(&Site::file().replace("[n-2]", "[n-3]"));
    assert_says(&site.muster("plan"), &["compute-1 leaves Slurm", "ends the jobs 1"]);
    site.hosts.run("n-1", "systemctl stop slurmctld");
    assert_says(&site.muster("plan"), &["compute-1 leaves Slurm", "slurmctld cannot list"]);

    site.write(&format!("{}\n{moved}", Site::file().replace("[n-1]", "[n-3]").replace("  compute:", "  # compute:")));
    assert_says(&site.muster("plan"), &["ends the running jobs 1", "the content of /home does not move"]);

    site.muster("down --yes").success();
    site.hosts.run("n-3", "! grep compute-1 /etc/hosts");
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_use_types_and_shards_of_gpus_whose_driver_works() {
    let site = Site::on_sandbox_nodes();
    site.hosts.run("n-2", "mknod -m 666 /dev/nvidia0 c 1 3; mknod -m 666 /dev/nvidia1 c 1 5");
    let file = Site::file();
    site.up(&file).success();
    assert!(site.hosts.run("n-2", "apt-config dump Unattended-Upgrade").contains("nvidia"));

    let kinds =
        "gpus: [{ group: compute, type: t4, shards: 2, devices: [/dev/nvidia1] }, { group: compute, type: a100 }]";
    site.student("sbatch --gres=gpu:1 --wrap 'sleep 1000'");
    site.until("squeue -h -o %T", "RUNNING");
    assert_says(
        &site.up_unasked(&with_vars(&file, kinds)).exits(64),
        &["the GPUs of n-2 change, which may end the jobs 1"],
    );
    site.student("scancel 1");
    site.muster("up").success();
    for (gres, device) in [("gpu:a100:1", "0\n"), ("gpu:t4:1", "1\n"), ("shard:1", "1\n")] {
        assert_eq!(site.student(&format!("srun -I60 --gres={gres} printenv CUDA_VISIBLE_DEVICES")), device);
    }

    let driver =
        "printf '#!/bin/sh\\necho version mismatch; exit 18\\n' > /usr/bin/nvidia-smi; chmod +x /usr/bin/nvidia-smi";
    site.hosts.run("n-2", driver);
    site.until("sinfo -hR -o %E", "health check: the driver of the GPUs fails: version mismatch");
    site.hosts.run("n-2", "rm /usr/bin/nvidia-smi /dev/nvidia1");
    site.until("sinfo -hR -o %E", "health check: the GPU /dev/nvidia1 is missing");
    assert_says(&site.up_unasked(&file).exits(64), &["has lost the GPU /dev/nvidia1"]);
    site.muster("up --yes").success();
    site.until("sinfo -h -o '%T %G'", "idle gpu:1");
}

#[test]
#[ignore = "soak slurm"]
fn research_hosts_move_to_another_group_in_one_run() {
    let site = Site::on_sandbox_nodes();
    site.up(&Site::file().replace("[n-2]", "[n-2, n-3]")).success();
    site.student("echo text > thesis; sbatch -w n-2 --no-requeue --wrap 'sleep 1000'");

    site.write(&format!("{}\n  big: {{ recipe: slurm/compute, hosts: [n-3] }}", Site::file()));
    site.muster("up --yes").success();
    site.until("sinfo -hN -o '%N %f'", "n-2 compute n-3 big");
    assert_eq!(site.student("srun -I60 -C big cat thesis"), "text\n");
    site.until("squeue -h -o '%N %T'", "n-2 RUNNING");
    site.muster("plan --detailed-exitcode").success();
}

#[test]
#[ignore = "soak slurm"]
fn research_an_edit_repairs_a_head_whose_munge_is_stopped() {
    let site = Site::on_sandbox_nodes();
    site.up(&Site::file()).success();
    site.hosts.run("n-1", "systemctl stop munge");

    site.write(&with_vars(&Site::file(), "extra_conf: MaxArraySize=77"));
    site.muster("up --yes").success();
    site.until("scontrol show config | grep MaxArraySize", "MaxArraySize = 77");
    assert_eq!(site.student("srun -I60 echo works"), "works\n");
    site.muster("plan --detailed-exitcode").success();
}

/// Makes apt offer an empty package in this version, and no others.
fn offer(site: &Site, package: &str, version: &str) {
    let script = format!(
        "set -e; mkdir -p /srv/apt/new/DEBIAN; cd /srv/apt
        printf '%s\\n' 'Package: {package}' 'Version: {version}' 'Architecture: all' 'Maintainer: none' 'Description: empty' \
            > new/DEBIAN/control
        dpkg-deb --build new new.deb
        {{ cat new/DEBIAN/control; echo Filename: ./new.deb; stat -c 'Size: %s' new.deb
            echo SHA256: $(sha256sum new.deb | cut -c 1-64); }} > Packages
        rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
        echo 'deb [trusted=yes] file:/srv/apt ./' > /etc/apt/sources.list"
    );
    site.hosts.run("n-2", &script);
}

#[test]
#[ignore = "soak slurm"]
fn research_jobs_hold_up_a_takeover_and_an_update() {
    let site = Site::on_sandbox_nodes();
    let own = "printf '%s\\n' ClusterName=old SlurmctldHost=localhost SlurmUser=slurm StateSaveLocation=/var/lib/slurm/slurmctld \
        NodeName=localhost 'PartitionName=old Nodes=ALL Default=YES' > /etc/slurm/slurm.conf
        systemctl start munge slurmctld; sbatch --hold --wrap true";
    site.hosts.run("n-2", own);
    site.write(&with_vars(&Site::file(), PLAIN));
    let take = || site.muster("up --yes --allow-destroy=compute-1");
    assert_says(&take().exits(1), &["another Slurm has jobs here", "cancel them: 1"]);
    site.hosts.run("n-2", "scancel 1; systemctl disable --now slurmctld");
    take().success();

    // The controller needs a client of its own version, so apt would hold it back.
    site.hosts.run("n-2", "dpkg --remove slurmctld");
    offer(&site, "slurm-client", "24.11.5");
    assert_says(&site.muster("node update compute-1 --yes").exits(1), &["newer than the head's 22.05"]);
    site.student("cd /tmp; sbatch --wrap 'sleep 1000'");
    site.until("squeue -h -o %T", "RUNNING");

    site.hosts.run("n-1", "scontrol update nodename=compute-1 state=drain reason=fan");
    site.muster("node reboot compute-1 --when-idle").success();
    site.muster("node resume compute-1").success();
    site.hosts.run("n-2", "slurm-when-idle continue; test ! -e /var/lib/slurm/when-idle");
    site.until("sinfo -hR -o %E", "fan");
    site.hosts.run("n-1", "scontrol update nodename=compute-1 state=resume");

    offer(&site, "bindfs", "99");
    site.muster("node update compute-1 --when-idle --yes").success();
    site.hosts.run("n-2", "slurm-when-idle continue; command -v bindfs");
    site.until("sinfo -h -o %T", "draining");

    // A session counts as work too.
    let log_in = r#"systemd-run --unit person sh -c '
            until test -e /run/leave; do sleep 1; done | script -qc "login -f root" /dev/null'
        timeout 30 sh -c 'until who | grep root; do sleep 1; done'"#;
    site.hosts.run("n-2", log_in);
    site.student("scancel 1");
    site.until("sinfo -h -o %T", "drained");
    site.hosts.run("n-2", "slurm-when-idle continue; command -v bindfs && touch /run/leave");
    site.until("sinfo -h -o %T", "idle");
    assert_eq!(site.student("srun -D / dpkg-query -W bindfs"), "bindfs\t99\n");
}
