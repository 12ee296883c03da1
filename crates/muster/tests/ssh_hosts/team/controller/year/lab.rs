//! The lab: the head `n1`, the compute nodes `n2` and `n3`, which also serve a page, a spare host `n5`, and `n4` outside the cluster.

use std::time::Instant;

use muster_testkit::{Imitation, MailServer, Output, Package, SshHosts, install_released, wait_for};

use super::users::Users;
use crate::lab::{PATIENCE, assert_says};
use crate::systems::SLURM;
use crate::team::controller::lab_guides::copy_recipes;
use crate::team::controller::site::{Person, Site};

const FILE: &str = r#"cluster: lab
vars:
  users:
    - { name: ada, uid: 2001, ssh_authorized_keys: ["KEY"] }
groups:
  head: { recipe: slurm/head, hosts: [n1] }
  compute:
    recipe: slurm/compute
    hosts: [n2, n3]
    cloud_init:
      packages: [report]
      write_files:
        - { path: /etc/nginx/conf.d/lab.conf, content: "server { listen 8080; return 200 ''; add_header Page first; }" }
      muster:
        reload: [{ name: nginx, files: [/etc/nginx/conf.d/lab.conf], command: systemctl reload nginx }]
    health: { command: "curl -fs http://127.0.0.1:8080", timeout: 10s }
"#;
pub(super) const MOVE: &str = "muster state move ssh://n4 --backup-to sftp://vault@n3/home/vault/muster";

/// The fields are dropped in this order, so the hosts end last.
pub(super) struct Institute {
    pub(super) users: Users,
    /// The last one does the work.
    pub(super) administrators: Vec<Person>,
    pub(super) mail: MailServer,
    pub(super) site: Site,
    /// As in the repository that the administrators share.
    file: String,
}

pub(super) fn publish_report(hosts: &SshHosts, version: &str) {
    let program = format!("#!/bin/sh\necho {version}\n");
    hosts
        .repository()
        .add("report", &Package { version, files: &[("/usr/bin/report", &program)], ..Package::default() });
}

impl Institute {
    pub(super) fn of_released_program() -> Self {
        let packages = [SLURM, "acl,curl,nginx-light,restic"];
        let site = Site::on(SshHosts::imitating(Imitation::Ubuntu2404, 5, &packages, &crate::program()), 5);
        publish_report(&site.hosts, "1");
        let (ann, ada) = (site.person("ann"), site.without_account("ada"));
        let file = FILE.replace("KEY", &ada.public_key());
        ann.laptop.write("cluster.yaml", &file);
        let folder = ann.laptop.root().join("released");
        fs_err::create_dir(&folder).unwrap();
        ann.types(&format!("{} up", install_released(&folder).display())).success();
        // Version 0.4 does not make an sshd that a socket has started read the keys of Slurm's users.
        site.hosts.run("a1", "systemctl restart ssh");
        ada.ssh("n1", "srun --mem=50 true").success();

        let users = Users::start(ada, ["a2", "a3"].map(|host| site.hosts.host(host).address()));
        let mut lab = Self { users, administrators: vec![ann], mail: MailServer::start("10.91.0.1:0"), site, file };
        lab.users.assert_jobs_finish();
        lab
    }

    pub(super) fn upgrade(&mut self) {
        assert_says(&self.types("muster upgrade --dry-run").success(), &["from 0.4", "restarts `slurmctld`"]);
        self.types("muster upgrade; muster up").success();
        self.assert_works();
    }

    /// As in the guides for a lab.
    pub(super) fn add_controller_and_backups(&mut self) {
        let ann = self.administrator();
        copy_recipes(&self.site, ann, "a4");
        for host in ["a3", "a4"] {
            self.site.hosts.run(host, "useradd --system --create-home vault");
            self.site.authorize(ann, host, "vault");
        }
        self.types(MOVE).success();

        self.file = format!(
            "{}notify: {{ mail: {{ to: admins@example.org, server: '{}' }} }}\n\
             secrets: {{ vault: 'file:~/.lab-backup-password' }}\n\
             backup: {{ to: 'sftp://vault@{}/home/vault/data', password: vault }}\n",
            self.file,
            self.mail.url(),
            self.site.hosts.host("a4").address()
        );
        let refused = self.types("(umask 077; openssl rand -base64 24 >~/.lab-backup-password); muster up");
        let key = refused.stdout.split_whitespace().rfind(|word| word.starts_with("AAAAC3"));
        let key = key.unwrap_or_else(|| panic!("{refused}"));
        self.administrator().ssh("vault@n4", &format!("echo ssh-ed25519 {key} >>.ssh/authorized_keys")).success();
        self.types("muster up; muster data backups run; muster data backups test").success();
        self.assert_works();
    }

    pub(super) fn administrator(&self) -> &Person {
        self.administrators.last().unwrap()
    }

    pub(super) fn types(&self, commands: &str) -> Output {
        self.administrator().laptop.write("cluster.yaml", &self.file);
        self.administrator().types(commands)
    }

    #[track_caller]
    pub(super) fn edit(&mut self, old: &str, new: &str) {
        assert!(self.file.contains(old), "{old}");
        self.file = self.file.replacen(old, new, 1);
    }

    /// Causes a fault, and waits for a mail with these words while no laptop runs anything.
    pub(super) fn notifies(&self, words: &[&str], fault: impl FnOnce()) {
        let earlier = self.mail.mails().len();
        fault();
        let deadline = Instant::now() + PATIENCE;
        wait_for("a mail", 2 * PATIENCE, || {
            let new = self.mail.mails().split_off(earlier);
            let is_told = new.iter().any(|mail| words.iter().all(|word| mail.body.contains(word)));
            assert!(is_told || Instant::now() < deadline, "no mail has {words:?}: {new:?}");
            is_told.then_some(())
        });
    }

    pub(super) fn assert_works(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        wait_for("a healthy cluster", 2 * PATIENCE, || {
            let status = self.administrator().runs("muster status");
            assert!(status.code == 0 || Instant::now() < deadline, "{status}");
            (status.code == 0).then_some(())
        });
        self.types("muster plan --detailed-exitcode").success();
        self.users.assert_jobs_finish();
        self.users.assert_requests_were_answered();
    }
}
