//! The work of an ordinary user on virtual machines, which have the kernel's NFS and cgroup v2.

use std::process::Command;

use muster_testkit::{Qemu, Running};

use super::site::Site;
use crate::lab::assert_says;

const SNAKEMAKE: &str = r#"cat > Snakefile <<'END'
localrules: all
rule all:
    input: "n-1.txt", "n-2.txt"
rule part:
    output: "{host}.txt"
    shell: "hostname > {output}"
END
snakemake --jobs 2 --latency-wait 120 --cluster 'sbatch --mem=400M -w {wildcards.host}' >&2 && cat n-?.txt"#;

const SUBMITIT: &str = r#"cat > job.py <<'END'
import socket, submitit

def work():
    for name in submitit.JobEnvironment().hostnames:
        socket.gethostbyname(name)
    return socket.gethostname()

executor = submitit.SlurmExecutor(folder="logs")
executor.update_parameters(nodes=2, ntasks_per_node=1, time=10, mem="300M")
print(*executor.submit(work).results())
END
PYTHONPATH=$HOME/libraries python3 job.py"#;

#[test]
#[ignore = "soak slurm"]
fn research_workflows_run_in_homes_of_the_head_and_of_another_server() {
    let libraries = tempfile::tempdir().unwrap();
    let mut install = Command::new("python3");
    install.args(["-m", "pip", "install", "--no-compile", "submitit==1.5.2", "--target"]).arg(libraries.path());
    Running::start(install).wait().success();

    let keys = "count: 3, provider: qemu, size: { memory: 1536M }";
    let site = Site::new(keys, "nfs-kernel-server, snakemake", Some(&Qemu::unpacked()));
    site.hosts.run("n-3", "systemctl stop slurmd mariadb");
    let file = Site::file().replace("slurm/head", "[slurm/head, slurm/compute]");
    site.up(&file).success();
    assert_eq!(site.hosts.run("n-2", "findmnt -no FSTYPE /home/student"), "nfs4\n");
    assert_eq!(site.student("srun -N 2 grep -c '^0::.*/job_' /proc/self/cgroup"), "1\n1\n");

    let mut copy = Command::new("scp");
    copy.arg("-rF").arg(&site.hosts.config).arg(libraries.path()).arg("n-1:/home/student/libraries");
    Running::start(copy).wait().success();
    site.hosts.run("n-1", "chown -R student: /home/student/libraries");
    assert_eq!(site.student(SNAKEMAKE), "n-1\nn-2\n");
    assert_eq!(site.student(SUBMITIT), "n-1 n-2\n");

    // This server does not trust root.
    let export =
        "install -d -o 2001 -g 2001 -m 700 /srv/homes/student; echo '/srv/homes *(rw,no_subtree_check)' > /etc/exports
        systemctl restart nfs-server; hostname -I";
    let source = format!("{}:/srv/homes", site.hosts.run("n-3", export).split_whitespace().next().unwrap());
    site.write(&file.replace("vars:\n", &format!("vars:\n  shared: [{{ path: /home, from: '{source}' }}]\n")));
    assert_says(&site.muster("up").exits(1), &["/home/student has files or keys here"]);
    site.until("squeue -h", "");
    site.hosts.run("n-1", "mv /home/student /srv/former");
    site.muster("up").success();

    site.student("cp -r /srv/former/libraries .");
    assert_eq!(site.student(SUBMITIT), "n-1 n-2\n");
    assert_eq!(site.hosts.run("n-3", "ls /srv/homes/student | xargs"), "job.py libraries logs\n");
    assert_eq!(site.hosts.run("n-1", "exportfs"), "");
    site.muster("down --yes").success();
}
