//! Hosts that get their /home from a file server before they become a cluster.

use super::site::Site;
use crate::lab::assert_says;

/// Mounts /srv/home of n-3. The kernel of sandbox nodes need not have NFS.
fn mount_home(site: &Site, host: &str) {
    let key = site.hosts.run(host, "ssh-keygen -qt ed25519 -N '' -f /root/home-key; cat /root/home-key.pub");
    let prepare = format!("mkdir -p /srv/home; echo '{}' >>/root/.ssh/authorized_keys; hostname -I", key.trim());
    let addresses = site.hosts.run("n-3", &prepare);
    let server = addresses.split_whitespace().next().unwrap();
    let options = "allow_other,IdentityFile=/root/home-key,StrictHostKeyChecking=no";
    site.hosts.run(host, &format!("sshfs -o {options} root@{server}:/srv/home /home >/dev/null 2>&1"));
}

#[test]
#[ignore = "soak slurm"]
fn research_hosts_keep_a_home_that_is_shared_already() {
    let site = Site::on_sandbox_nodes();
    mount_home(&site, "n-1");
    assert_says(&site.up(&Site::file()).exits(1), &["but this one has its own", "nothing was changed"]);

    mount_home(&site, "n-2");
    assert_says(&site.up(&Site::file()).success(), &["the cluster uses it as it is"]);
    site.muster("plan --detailed-exitcode").success();
    site.student("echo input >data; srun cp data result");
    assert_eq!(site.hosts.run("n-3", "cat /srv/home/student/result"), "input\n");
    for host in ["n-1", "n-2"] {
        assert_eq!(site.hosts.run(host, "findmnt -rno TARGET | grep home"), "/home\n", "{host}");
    }

    site.hosts.run("n-2", "umount --lazy /home");
    assert_says(&site.muster("status --json"), &["/home is not mounted from its server"]);
}
