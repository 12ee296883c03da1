//! Takes over used hosts that others have set up, and asks sshd, sudo, nginx and cron whether removals have their effect.

use muster_testkit::{SshHosts, install_release, replace_program, wait_for};

use crate::lab::{Lab, PATIENCE, assert_says};
use crate::unmanaged::{assert_found, assert_quiet, describe, separately_installed_hosts};

const HOSTS: [&str; 3] = ["a1", "a2", "a3"];

const PLAYBOOK: &str = r#"
- hosts: all
  become: true
  gather_facts: false
  tasks:
    - apt: { name: [nginx-light, postgresql, cron] }
    - user: { name: "{{ item.name }}", uid: "{{ item.uid }}", groups: sudo, shell: /bin/bash, password: "*" }
      loop: [{ name: ada, uid: 2001 }, { name: ben, uid: 2002 }]
    - file: { path: "/home/{{ item }}/.ssh", state: directory, owner: "{{ item }}", mode: "0700" }
      loop: [ada, ben]
    - lineinfile: { path: "/home/{{ item }}/.ssh/authorized_keys", line: "{{ lookup('file', item + '.pub') }}", create: true, owner: "{{ item }}" }
      loop: [ada, ben]
    - copy: { dest: "/etc/sudoers.d/{{ item }}", content: "{{ item }} ALL=(ALL) NOPASSWD: ALL\n", mode: "0440" }
      loop: [ada, ben]
    - copy: { dest: /srv/www/, src: www/ }
    - copy: { dest: "/etc/nginx/sites-available/{{ item }}", src: "{{ item }}" }
      loop: [shop, wiki]
      notify: nginx
    - file: { path: "/etc/nginx/sites-enabled/{{ item }}", src: "/etc/nginx/sites-available/{{ item }}", state: link }
      loop: [shop, wiki]
      notify: nginx
    - copy: { dest: /etc/postgresql/15/main/conf.d/memory.conf, content: "work_mem = 8MB\n" }
      notify: postgresql
    - lineinfile: { path: /etc/postgresql/15/main/pg_hba.conf, line: host all all 10.91.0.0/24 scram-sha-256 }
      notify: postgresql
    - cron: { cron_file: "{{ item }}", name: "{{ item }}", user: root, job: "touch /run/{{ item }}" }
      loop: [purge, report]
    - service: { name: "{{ item }}", state: started, enabled: true }
      loop: [nginx, postgresql, cron]
  handlers:
    - { name: nginx, service: { name: nginx, state: restarted } }
    - { name: postgresql, service: { name: postgresql, state: restarted } }
"#;

/// Changes when one of the daemons restarts or reloads.
const DAEMONS: &str = "systemctl show -P InvocationID nginx postgresql@15-main cron; pgrep nginx; \
                       runuser -u postgres -- psql -Atc 'select pg_conf_load_time()'";

/// The host, a change by hand, and the subject that the report must name for that host.
const BY_HAND: [(&str, &str, &str); 12] = [
    ("a1", "apt-mark hold nginx", "hold nginx"),
    ("a2", "apt-get update && apt-get install --yes tool", "package tool"),
    (
        "a3",
        "ln -s /etc/nginx/sites-available/shop /etc/nginx/sites-enabled/shop-old",
        "file /etc/nginx/sites-enabled/shop-old",
    ),
    (
        "a1",
        "runuser -u postgres -- psql -c \"ALTER SYSTEM SET work_mem = '64MB'\"",
        "file /var/lib/postgresql/15/main/postgresql.auto.conf",
    ),
    ("a2", "chmod 0666 /etc/crontab", "cron /etc/crontab"),
    ("a3", "rm /etc/logrotate.d/nginx", "file /etc/logrotate.d/nginx"),
    ("a1", "useradd -o -u 0 -g 0 -M -s /bin/bash toor", "account toor"),
    ("a2", "usermod -e '' -s /bin/bash ada && usermod -aG adm ada", "account ada"),
    (
        "a3",
        "install -d -m 700 /root/.ssh && ssh-keygen -qt ed25519 -N '' -C contractor -f /tmp/contractor && \
         cat /tmp/contractor.pub >>/root/.ssh/authorized_keys2",
        "key root SHA256:",
    ),
    ("a1", "umask 337; echo 'ben ALL=(postgres) NOPASSWD: ALL' >/etc/sudoers.d/zz-ben", "sudo /etc/sudoers.d/zz-ben"),
    ("a2", "systemctl mask apt-daily.timer", "file /etc/systemd/system/apt-daily.timer"),
    ("a3", "echo '15 2 * * * pg_dumpall >all.sql' | crontab -u postgres -", "cron /var/spool/cron/crontabs/postgres"),
];

fn new_key(lab: &Lab, name: &str) -> String {
    lab.run(&["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", name, "-f", name]).success();
    fs_err::read_to_string(lab.sandbox.work().join(format!("{name}.pub"))).unwrap().trim().to_owned()
}

/// With the person's own key, and no other.
fn logs_in(lab: &Lab, name: &str, host: &str) -> bool {
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    let own = config.replace(lab.hosts.key().to_str().unwrap(), lab.sandbox.work().join(name).to_str().unwrap());
    let config = lab.sandbox.write("person_config", &own);
    lab.run(&["ssh", "-F", config.to_str().unwrap(), "-oBatchMode=yes", "-l", name, host, "true"]).code == 0
}

fn holds(lab: &Lab, host: &str, script: &str) -> bool {
    lab.hosts.host(host).console(script).code == 0
}

/// The keys of the group for what the playbook has set up, with only these people, sites and jobs.
fn site(people: &[(&str, &str)], sites: &[&str], jobs: &[&str]) -> String {
    let user = |(name, key): &(&str, &str)| format!("{name}: {{ groups: [sudo], ssh_authorized_keys: ['{key}'] }}");
    let rule = |(name, _): &(&str, &str)| {
        format!("/etc/sudoers.d/{name}: {{ content: \"{name} ALL=(ALL) NOPASSWD: ALL\\n\", mode: '0440' }}")
    };
    let site = |name: &&str| {
        let path = format!("/etc/nginx/sites-available/{name}");
        format!("{path}: {{ source: {name} }}, /etc/nginx/sites-enabled/{name}: {{ link: {path} }}")
    };
    let job = |name: &&str| format!("/etc/cron.d/{name}: \"* * * * * root touch /run/{name}\\n\"");
    let users = people.iter().map(user).collect::<Vec<_>>().join(", ");
    let files = people.iter().map(rule).chain(sites.iter().map(site)).chain(jobs.iter().map(job));
    format!(
        "hosts: [a1, a2, a3], packages: [nginx-light, postgresql, cron], users: {{ {users} }}, \
         files: {{ {}, /srv/www: {{ source: www }}, /etc/postgresql/15/main/conf.d/memory.conf: \"work_mem = 8MB\\n\", \
         /etc/postgresql/15/main/pg_hba.conf: {{ lines: [host all all 10.91.0.0/24 scram-sha-256] }} }}, \
         units: {{ nginx: {{ files: [/etc/nginx] }}, postgresql: {{ files: [/etc/postgresql] }}, cron: {{}} }}",
        files.collect::<Vec<_>>().join(", ")
    )
}

#[test]
#[ignore = "soak takeover"]
fn hosts_of_ansible_are_taken_over_without_a_restart_and_lose_what_leaves_the_file() {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "ansible-1", &["ansible-core==2.19.15"]);
    let lab = separately_installed_hosts();
    let keys = ["ada", "ben"].map(|name| new_key(&lab, name));
    let people = [("ada", keys[0].as_str()), ("ben", keys[1].as_str())];
    lab.sandbox.write("www/index.html", "welcome\n");
    lab.sandbox.write("shop", "server { listen 8081; root /srv/www; }\n");
    lab.sandbox.write("wiki", "server { listen 8082; root /srv/www; }\n");
    lab.sandbox.write("site.yml", PLAYBOOK);
    for host in HOSTS {
        // Only the image of test hosts has it masked.
        lab.hosts.run(host, "systemctl unmask apt-daily.timer");
    }
    let play = format!(
        "LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 {} -m ansible playbook -i a1,a2,a3 --ssh-common-args '-F {}' \
         -e '{{ansible_become_password: {}}}' site.yml",
        python.display(),
        lab.hosts.config().display(),
        lab.hosts.password()
    );
    lab.run(&["sh", "-c", &play]).success();
    let daemons = || HOSTS.map(|host| lab.hosts.run(host, DAEMONS));
    let before = daemons();

    describe(&lab, &site(&people, &["shop", "wiki"], &["purge", "report"]));
    let first = lab.muster("up --yes").success();
    assert_says(&first, &["takes over the account, the membership in sudo", "takes over the host's link"]);
    assert_eq!(daemons(), before);
    assert_quiet(&lab);

    describe(&lab, &site(&people[1..], &["wiki"], &["report"]));
    assert_says(&lab.muster("up").exits(64), &["undo file /etc/cron.d/purge", "it expires"]);
    assert!(HOSTS.iter().all(|host| logs_in(&lab, "ada", host) && holds(&lab, host, "curl -fs localhost:8081")));
    lab.muster("up --yes").success();
    for host in HOSTS {
        assert!(!logs_in(&lab, "ada", host) && logs_in(&lab, "ben", host), "{host}");
        assert!(!holds(&lab, host, "sudo -lU ada true") && holds(&lab, host, "sudo -lU ben true"), "{host}");
        assert!(
            !holds(&lab, host, "curl -fs localhost:8081") && holds(&lab, host, "curl -fs localhost:8082"),
            "{host}"
        );
    }
    // cron starts all jobs of a minute together, and reads its folder before.
    for _ in 0..2 {
        assert!(HOSTS.iter().all(|host| holds(&lab, host, "rm -f /run/report /run/purge")));
        let has_run = || HOSTS.iter().all(|host| holds(&lab, host, "test -e /run/report"));
        wait_for("the remaining job", PATIENCE, || has_run().then_some(()));
    }
    assert!(HOSTS.iter().all(|host| holds(&lab, host, "test ! -e /run/purge")));
    assert_says(&lab.muster("status").success(), &["file:/etc/nginx/sites-available/shop"]);
    assert_quiet(&lab);

    for (host, script, _) in BY_HAND {
        lab.hosts.run(host, script);
    }
    assert_eq!(assert_found(&lab, &BY_HAND), ["a2 membership ada in adm"]);

    lab.muster("down --yes").success();
    assert!(!logs_in(&lab, "ada", "a1") && logs_in(&lab, "ben", "a1"));
    assert!(holds(&lab, "a1", "test -e /etc/cron.d/purge && test ! -e /etc/sudoers.d/ada && sudo -lU ben true"));
}

/// Gives `a1` a person and a job. Returns the keys of a group that declares both.
fn set_up_by_hand(lab: &Lab) -> String {
    let key = new_key(lab, "ada");
    let job = "0 3 * * * root true";
    let script = format!(
        "useradd -m -p '*' -G sudo ada && install -d -o ada ~ada/.ssh && echo '{key}' >~ada/.ssh/authorized_keys && \
         echo '{job}' >/etc/cron.d/purge"
    );
    lab.hosts.run("a1", &script);
    format!(
        "files: {{ /etc/cron.d/purge: \"{job}\\n\" }}, users: {{ ada: {{ groups: [sudo], ssh_authorized_keys: ['{key}'] }}"
    )
}

fn assert_has_person_and_job(lab: &Lab, has: bool) {
    assert_eq!(logs_in(lab, "ada", "a1"), has);
    assert_eq!(holds(lab, "a1", "id -nG ada | grep -w sudo"), has);
    assert_eq!(holds(lab, "a1", "test -e /etc/cron.d/purge"), has);
}

#[test]
fn a_revert_restores_the_host_and_a_removal_spares_only_the_owner() {
    let lab = Lab::used(1);
    let declared = set_up_by_hand(&lab);
    let key = fs_err::read_to_string(lab.hosts.key().with_extension("pub")).unwrap();
    let owner = format!("asked: {{ groups: [sudo], ssh_authorized_keys: ['{}'] }}", key.trim());

    let unit = "[Service]\\nExecStart=sleep infinity\\n[Install]\\nWantedBy=multi-user.target\\n";
    lab.hosts.run("a1", &format!("printf '{unit}' >/etc/systemd/system/own.service; systemctl enable --now own"));
    let unit_state = || lab.hosts.host("a1").console("systemctl show -P UnitFileState,ActiveState,MainPID own").stdout;
    let before = unit_state();
    let declared = format!("units: {{ own: {{}} }}, {declared}");

    let lockout = "rollout: { confirm_within: 5s }, \
                   cloud_init: { runcmd: [{ command: touch /etc/nologin, undo: rm -f /etc/nologin }] }";
    lab.describe_used(&format!("hosts: [a1], {declared}, {owner} }}, {lockout}"));
    assert_ne!(lab.muster("up --yes").code, 0);
    assert!(!holds(&lab, "a1", "grep muster-config ~ada/.ssh/authorized_keys"), "the run was not reverted");
    assert_has_person_and_job(&lab, true);
    assert_eq!(unit_state(), before);

    lab.describe_used(&format!("hosts: [a1], {declared}, {owner} }}"));
    lab.muster("up --yes").success();
    // The unit ends with its entry, and runs again when that edit is reverted.
    let without_unit = declared.replace("units: { own: {} }, ", "");
    lab.describe_used(&format!("hosts: [a1], {without_unit}, {owner} }}, {lockout}"));
    assert_ne!(lab.muster("up --yes").code, 0);
    assert!(holds(&lab, "a1", "systemctl is-active own && systemctl is-enabled own"));
    assert_ne!(unit_state(), before, "the unit has never stopped");

    lab.describe_used("hosts: [a1]");
    assert_says(&lab.muster("up --yes").success(), &["asked stays in the group sudo", "Muster may log in with it"]);
    assert_has_person_and_job(&lab, false);
    assert!(!holds(&lab, "a1", "systemctl is-active own || systemctl is-enabled own"));
    assert!(lab.try_on("a1", &format!("echo {} | sudo -S true", lab.hosts.password())));
}

#[test]
#[ignore = "soak takeover"]
fn a_cluster_of_0_5_takes_over_what_it_declares() {
    let folder = tempfile::tempdir().unwrap();
    let program = install_release("0feac4ab", folder.path());
    let lab = Lab::with_program(SshHosts::used(1, &crate::program()), &program);
    let secrets = format!("edition: 2027\nsecrets: {{ sudo: {{ command: echo {} }} }}", lab.hosts.password());
    lab.describe_with(&secrets, "sudo_password: sudo", &format!("hosts: [a1], {} }}", set_up_by_hand(&lab)));
    lab.muster("up --yes").success();
    assert_has_person_and_job(&lab, true);

    replace_program(&crate::program(), &program);
    lab.describe_used("hosts: [a1]");
    assert_says(&lab.muster("up --yes").success(), &["the host had this account before the cluster"]);
    assert_has_person_and_job(&lab, false);
}
