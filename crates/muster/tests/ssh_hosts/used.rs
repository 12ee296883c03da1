//! Hosts that have accounts, files and mounts already, and an administrator who goes on changing them.

use muster_testkit::wait_for;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::lab::{Lab, PATIENCE, TRACES, assert_says};

const ACCESS: &str =
    r#"getfacl -p /etc/site.conf; python3 -Sc 'import os; print(os.getxattr("/etc/site.conf", "user.origin"))'"#;
const SHARED_KEYS: &str = "/nfs/remote/.ssh/authorized_keys";

#[test]
fn only_what_the_plan_shows_is_changed_and_all_of_it_is_undone() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    on_host("echo same >/etc/same; chown plain /etc/same; chmod 600 /etc/same");
    let everything = format!(
        "{ACCESS}; cd /etc; cat passwd shadow group fstab site.conf /proc/mounts {SHARED_KEYS}; ls -l same site.conf; ls -AR /home/asked /srv"
    );
    let (before, access, shadow) = (on_host(&everything), on_host(ACCESS), on_host("cat /etc/shadow"));
    lab.describe_with(
        &format!("secrets: {{ pw: 'command:echo {}' }}", lab.hosts.password()),
        "sudo_password: pw",
        r#"hosts: [asked@a1],
           files: { /etc/site.conf: new, /etc/same: { content: "same\n", mode: "0644", owner: "remote:faculty" } },
           cloud_init: { mounts: [[memory, /srv/new/tmp, tmpfs, defaults]], users: [
             { name: asked, ssh_authorized_keys: [ssh-rsa B team] }, { name: plain, shell: /bin/bash, sudo: ALL=(ALL) ALL },
             { name: remote, groups: [adm, faculty], ssh_authorized_keys: [ssh-rsa B team] }] }"#,
    );
    let program = lab.sandbox.program().to_str().unwrap();
    let plan = lab
        .run(&["python3", "-c", include_str!("terminal.py"), lab.hosts.password(), program, "plan", "--diff"])
        .success();
    let expected = [
        "/etc/same on web-1: changed, mode 0600 to 0644, owner plain:root to remote:faculty",
        "the shell of plain changes from '/bin/sh' to '/bin/bash'",
        "gets the rule plain ALL=(ALL) ALL",
        "remote joins the group adm",
        "/nfs/remote/.ssh/authorized_keys on web-1: gets the key ssh-rsa B team",
        "/etc/fstab on web-1: gets the line memory /srv/new/tmp tmpfs",
    ];
    assert_says(&plan, &expected);
    assert!(!["/etc/shadow", "new user", "new group"].iter().any(|text| plan.stdout.contains(text)), "{plan}");
    lab.muster("up").success();
    assert_eq!((on_host(ACCESS), on_host("cat /etc/shadow")), (access, shadow));
    assert_eq!(on_host("cat /etc/site.conf; stat -c ' %u:%g' /etc/same"), "new 70001:70002\n");
    assert_eq!(lab.muster("exec web-1 --user remote -- id -Gn").success().stdout, "remote adm faculty\n");
    lab.muster("plan --detailed-exitcode").success();
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
    assert_eq!(on_host(&everything), before);
}

#[test]
fn the_first_plan_names_what_the_host_lacks_and_what_it_loses() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "echo theirs >/etc/app.conf; echo same >/etc/same");
    lab.describe(
        r#"hosts: [a1], files: { /etc/app.conf: ours, /etc/same: "same\n", /etc/new: ours },
           cloud_init: { packages: [bash, no-such-package], users: [plain, { name: anna, sudo: ALL=(ALL) ALL }] }"#,
    );
    let plan = lab.muster("plan").success();
    let expected = [
        "installs Muster's agent",
        "adds user anna, with sudo",
        "takes over user plain",
        "replaces /etc/app.conf",
        "takes over /etc/same",
        "writes /etc/new",
        "installs no-such-package\n",
    ];
    assert_says(&plan, &expected);
    assert!(!plan.says("not checked on"), "{plan}");
    assert_eq!(lab.hosts.run("a1", "cat /etc/app.conf; ls -d /var/lib/muster* 2>/dev/null; true"), "theirs\n");
}

#[test]
#[ignore = "soak long"]
fn mounts_and_directory_accounts_of_others_are_not_replaced() {
    let lab = Lab::new(1);
    let refused = |config: &str, planned: &str, error: &str| {
        lab.describe(&format!("hosts: [a1], cloud_init: {{ {config} }}"));
        assert_says(&lab.muster("plan --diff").success(), &[planned]);
        assert_says(&lab.muster("up").exits(1), &[error]);
    };
    lab.describe(
        "hosts: [a1], files: { /etc/first: x }, cloud_init: { mounts: [[memory, /data/, tmpfs], [x, /nfs, tmpfs]] }",
    );
    assert_says(&lab.muster("plan --diff").success(), &["refused: mounts[", "/data is in use for /var/disk"]);
    assert_says(&lab.muster("up").exits(64), &["/data is in use for /var/disk", "/nfs is in use for server"]);
    lab.hosts.run("a1", "test ! -e /etc/first -a ! -e /var/lib/muster-host");

    lab.describe("hosts: [a1], cloud_init: { users: [{ name: asked, uid: 7 }] }");
    assert_says(&lab.muster("up").exits(1), &["nothing was changed", "the user `asked` has the id"]);
    lab.hosts.run("a1", "test ! -e /var/lib/muster-host");
    // The line of a mount that has failed is the cluster's own.
    lab.describe("hosts: [a1], cloud_init: { mounts: [[mistyped, /mnt, no-such-type, defaults]] }");
    lab.muster("up").exits(1);
    refused("users: [{ name: remote, shell: /bin/bash }]", "refused: remote comes from", "its shell cannot be changed");
    lab.describe("hosts: [a1], cloud_init: { users: [{ name: remote, no_create_home: true }] }");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", ": >/var/lib/extrausers/passwd");
    refused("users: [remote]", "user remote", "its directory is down");
    lab.describe("hosts: [a1], cloud_init: { mounts: [[/var/disk, /data, none, 'bind,nosuid'], [memory, /mnt, tmpfs, defaults]] }");
    lab.muster("up").success();
    // Without the program, as with one that is too old, `down` copies it to the host.
    lab.hosts.run("a1", "echo result >/mnt/only; rm /usr/local/lib/muster/muster");
    let left = lab.muster("down --yes --json").success().json()["leftovers"].to_string();
    assert!(left.contains("on a1: /mnt: mounted until the next boot"), "{left}");
    let found = lab
        .hosts
        .run("a1", &format!("cat /data/measurements /mnt/only; tail -1 /etc/fstab; grep remote /etc/passwd; {TRACES}"));
    assert_eq!(found, "the only copy\nresult\n/var/disk  /data  none  bind  0 0\n");
}

#[test]
fn mounts_keep_their_files_and_the_options_that_the_file_omits() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    on_host(
        "cd /srv; mkdir real listed manual; ln -s real link; touch real/hidden; mount -t tmpfs -o ro,nosuid manual manual
         echo listed /srv/listed tmpfs nosuid,noexec >>/etc/fstab; mount /srv/listed",
    );
    let theirs = || on_host("grep listed /etc/fstab; grep -e listed -e manual /proc/mounts");
    let describe = |own: &str| {
        let mounts = format!("[listed, /srv/listed], [manual, /srv/manual, tmpfs], [own, /srv/link, {own}]");
        lab.describe(&format!("hosts: [a1], cloud_init: {{ mounts: [{mounts}] }}"));
    };
    let before = theirs();
    describe("tmpfs, size=1m");
    assert_says(&lab.muster("up --yes").exits(1), &["/srv/link would hide files such as /srv/real/hidden"]);
    on_host("test ! -e /var/lib/muster-host && mv /srv/real/hidden /srv");
    let plan = lab.muster("plan --diff").success();
    let mut differences = plan.stdout.lines().filter(|line| line.starts_with("/etc/fstab on web-1: "));
    assert!(!differences.any(|line| line.contains("/srv/listed")) && !plan.stdout.contains("mounted again"), "{plan}");
    lab.muster("up").success();
    on_host("touch /srv/link/result");
    describe("tmpfs, size=2m");
    lab.muster("up").success();
    describe("ramfs");
    assert_says(&lab.muster("up").exits(1), &["exist only in memory"]);
    assert_eq!(theirs(), before);
    assert_eq!(on_host("rm /srv/link/result && grep /srv/real /proc/mounts | grep -o 'size=[0-9]*'"), "size=2048\n");
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
    assert_eq!((theirs(), on_host("mv /srv/hidden /srv/real && ls /srv/real").as_str()), (before, "hidden\n"));
}

#[test]
fn the_account_that_logs_in_is_not_locked_out() {
    let lab = Lab::new(1);
    let describe = |config: &str| {
        let secrets = format!("secrets: {{ pw: 'command:echo {}' }}", lab.hosts.password());
        lab.describe_with(&secrets, "sudo_password: pw", &format!("hosts: [asked@a1], cloud_init: {{ {config} }}"));
    };
    let refused = |config: &str| {
        describe(config);
        assert_says(&lab.muster("up --yes").exits(64), &["web-1: Muster logs in as asked"]);
    };
    refused("users: [{ name: asked, shell: /usr/sbin/nologin }]");
    assert_says(&lab.muster("plan").success(), &["`up` will be refused"]);
    describe("users: [asked, { name: plain, lock_passwd: true, shell: /bin/false }]");
    lab.muster("up").success();
    refused("users: [{ name: asked, lock_passwd: true }]");
    refused("users: [{ name: asked, expiredate: 2001-01-01 }]");
    refused("chpasswd: { users: [{ name: asked, password: another, type: text }] }");
    describe("users: [asked]");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "id plain && test -d ~plain");
    lab.muster("down --yes").success();
}

#[test]
fn no_account_is_created_while_a_directory_is_unavailable() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "sed -i '/^passwd/s/$/ sss ldap/' /etc/nsswitch.conf");
    lab.describe("hosts: [a1], cloud_init: { users: [unseen] }");
    assert_says(&lab.muster("up").exits(1), &["the directory `ldap` does not answer"]);
    lab.hosts.run("a1", "! id unseen && sed -i 's/ ldap//' /etc/nsswitch.conf");
    lab.muster("up").success();
}

#[test]
fn no_account_is_created_while_sssd_is_offline() {
    let lab = Lab::new(1);
    lab.hosts.run(
        "a1",
        "sed -i '/^passwd/s/$/ sss/' /etc/nsswitch.conf; mkdir -p /var/lib/sss/pipes/private; cd /var/lib/sss/pipes/private
         ln -s sbus-dp_site.40 sbus-dp_site; echo false >/run/online",
    );
    // With the answers of SSSD 2.8.
    let bus = r#"case $* in *ListNames) echo 'array [ sssd.nss sssd.domain_site ]' ;; *) echo "   boolean $(cat /run/online)" ;; esac"#;
    lab.replace_program("a1", "dbus-send", bus);
    lab.describe("hosts: [a1], cloud_init: { users: [unseen] }");
    assert_says(&lab.muster("up").exits(1), &["the directory `sss` does not answer"]);
    lab.hosts.run("a1", "! id unseen && echo true >/run/online");
    lab.muster("up").success();
}

#[test]
fn an_expiry_logs_what_remains_with_the_places_of_data() {
    let lab = Lab::new(1);
    let recipe = "name: notes\ndescription: Keeps notes.\ndata: { texts: { paths: [/srv/notes, /srv/unused] } }
cloud_init: { users: [writer], runcmd: ['mkdir /srv/notes; echo x >/srv/notes/first'] }";
    lab.sandbox.write("recipes/notes/recipe.yaml", recipe);
    lab.describe("hosts: [a1], recipe: notes");
    lab.muster("up").success();
    assert_says(
        &lab.run(&["sh", "-c", "cd recipes; \"$0\" down --yes", lab.sandbox.program().to_str().unwrap()]).exits(64),
        &["was not named"],
    );
    lab.muster("up --expires 2s --yes").success();
    wait_for("the expiry", PATIENCE, || lab.muster("status --json").stdout.contains("stays because").then_some(()));
    lab.describe("hosts: [a1], recipe: notes, keep: false");
    lab.muster("up --expires 2s --yes").success();
    let log = wait_for("the list of what remains", PATIENCE, || {
        Some(lab.muster("logs --cluster lab")).filter(|log| log.stdout.contains("remaining on a1: users writer"))
    });
    assert_says(&log, &["remaining on a1: the data `notes/texts`: /srv/notes\n"]);
    assert_eq!(log.stdout.matches("notes/texts").count(), 1, "{log}");
    assert_says(&lab.muster("status --cluster lab").exits(1), &["it was removed at"]);
}

#[test]
fn a_shared_home_is_cleaned_only_with_the_cluster() {
    let lab = Lab::new(3);
    let up = |hosts: &str| {
        let users = "{ name: remote, ssh_authorized_keys: [ssh-rsa B team] }, \
                     { name: new, uid: 5000, homedir: /nfs/new, ssh_authorized_keys: [ssh-rsa C new] }";
        lab.describe(&format!("hosts: [{hosts}], cloud_init: {{ users: [{users}] }}"));
        lab.muster("up --yes").success()
    };
    up("a1, a2, a3");
    assert_says(&up("a2, a3"), &["remaining on a1: /nfs/remote/.ssh/authorized_keys: other nodes may use it"]);
    assert_eq!(
        lab.hosts.run("a2", "cat /nfs/*/.ssh/* | grep ssh-rsa; ls -A /nfs"),
        "ssh-rsa C new\nssh-rsa B team\nnew\nremote\n"
    );
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a2", "cat /nfs/*/.ssh/*"), "ssh-ed25519 AAAA laptop\n");
}

#[test]
fn keys_reach_homes_that_root_may_not_enter() {
    let lab = Lab::new(1);
    // Without these capabilities, root has as few rights in a home as with NFS and `root_squash`.
    let sshd = "setpriv --bounding-set -dac_override,-dac_read_search,-fowner,-chown /usr/sbin/sshd -p 23";
    lab.hosts.run("a1", &format!("chmod 700 /nfs/remote /home/plain; {sshd}"));
    lab.wait_login("ssh://a1:23");
    assert!(!lab.try_on("ssh://a1:23", "ls /nfs/remote"));
    let users = ["remote", "plain"].map(|name| format!("{{ name: {name}, ssh_authorized_keys: [ssh-rsa B team] }}"));
    lab.describe(&format!("hosts: ['a1:23'], cloud_init: {{ users: [{}] }}", users.join(", ")));
    lab.muster("up").success();
    lab.hosts.run("a1", &format!("grep team {SHARED_KEYS} && grep team /home/plain/.ssh/authorized_keys"));
    lab.muster("plan --detailed-exitcode").success();
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
    assert_eq!(lab.hosts.run("a1", &format!("cat {SHARED_KEYS}; ls -A /home/plain")), "ssh-ed25519 AAAA laptop\n");
}

#[test]
fn the_recipe_slurm_changes_only_shells_that_the_file_names() {
    let lab = Lab::new(2);
    let file = format!(
        "cluster: lab\nssh: {{ config: {} }}
groups: {{ head: {{ recipe: slurm/head, hosts: [a1] }}, compute: {{ recipe: slurm/compute, hosts: [a2] }} }}
vars: {{ users: [{{ name: asked, uid: 4002 }}, {{ name: remote, uid: 70001 }}, {{ name: plain, uid: 4003, shell: /bin/bash }}] }}",
        lab.hosts.config().display()
    );
    lab.sandbox.write("cluster.yaml", &file);
    let plan = lab.muster("plan --diff").success();
    assert_says(&plan, &["the shell of plain changes"]);
    assert!(!plan.stdout.contains("of asked") && !plan.stdout.contains("of remote"), "{plan}");
}

#[test]
fn a_unit_of_the_cluster_is_stopped_unless_somebody_has_edited_it() {
    let lab = Lab::used(1);
    let unit = r#""[Service]\nExecStart=sleep 900\n[Install]\nWantedBy=multi-user.target\n""#;
    let group = format!(
        "hosts: [a1],
         files: {{ /etc/systemd/system/own.service: {unit}, /etc/systemd/system/edited.service: {unit} }},
         cloud_init: {{ runcmd: [systemctl enable --now own edited] }}"
    );
    lab.describe_with("", "user: admin", &group);
    lab.muster("up").success();
    lab.hosts.run("a1", "echo '# ours now' >>/etc/systemd/system/edited.service");
    assert_says(&lab.muster("down --yes").success(), &["edited.service: it was changed", "whatever the commands"]);
    let found = lab.hosts.run("a1", &format!("systemctl is-active own edited; find /etc -name own.service; {TRACES}"));
    assert_eq!(found, "inactive\nactive\n");
}

/// Each edit, and the command that succeeds while it is in effect. `#N` stands for the number of the round.
const EDITS: [(&str, &str); 9] = [
    ("echo ssh-rsa own#N >>/nfs/remote/.ssh/authorized_keys", "grep own#N /nfs/remote/.ssh/authorized_keys"),
    (
        "sed -i 's/AAAA laptop/BBBB desk/' /nfs/remote/.ssh/authorized_keys",
        "! grep laptop /nfs/remote/.ssh/authorized_keys",
    ),
    ("echo LABEL=disk#N /disk#N xfs >>/etc/fstab", "grep disk#N /etc/fstab"),
    ("sed -i '1i # note#N' /etc/profile", "grep note#N /etc/profile"),
    ("echo tuned#N >>/etc/site.conf", "grep -qsr tuned#N /etc/site.conf /var/backups/muster /var/lib/muster-host"),
    ("setfacl -m u:600#N:r /etc/site.conf", "getfacl /etc/site.conf | grep 600#N"),
    ("useradd -G adm staff#N", "id staff#N | grep adm"),
    ("usermod -p changed asked", "grep ^asked:changed: /etc/shadow"),
    ("mkdir -p /srv/app; echo >/srv/app/result#N", "test -e /srv/app/result#N"),
];

#[test]
fn all_edits_of_an_administrator_survive_up_and_down() {
    let seed = std::env::var("MUSTER_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (lab, mut random) = (Lab::new(1), StdRng::seed_from_u64(seed));
    let mut checks = vec!["test -e /data/measurements".to_owned()];
    let run = |command: &str, checks: &[String]| {
        let output = lab.muster(command).success();
        let script: Vec<String> =
            checks.iter().map(|check| format!("({check}) >/dev/null 2>&1 || echo '{check}'")).collect();
        assert_eq!(lab.hosts.run("a1", &script.join("\n")), "", "after `{command}` with MUSTER_SEED={seed}");
        output
    };
    lab.hosts.run("a1", "ln /usr/local/lib/muster/muster /opt/program");
    for round in ["1", "2", "3"] {
        // Saves the transfer.
        lab.hosts.run("a1", "mkdir -p /usr/local/lib/muster; cp -ln /opt/program /usr/local/lib/muster/muster; true");
        let mut steps: Vec<_> = EDITS.iter().map(Some).chain([None; 3]).collect();
        steps.shuffle(&mut random);
        for (version, step) in steps.into_iter().enumerate() {
            if let Some((edit, check)) = step {
                lab.hosts.run("a1", &edit.replace("#N", round));
                checks.push(check.replace("#N", round));
                continue;
            }
            lab.describe(&format!(
                r##"hosts: [a1], files: {{ /etc/site.conf: "{version}\n", /srv/app/config: cluster }}, cloud_init: {{
                   write_files: [{{ path: /etc/profile, append: true, content: "# cluster {version}\n" }}],
                   mounts: [[cluster{version}, /srv/tmp, tmpfs, defaults]],
                   users: [{{ name: asked, groups: [adm] }}, {{ name: remote, ssh_authorized_keys: [ssh-rsa cluster{version}] }}] }}"##
            ));
            run("up --yes", &checks);
        }
        let down = run("down --yes", &checks);
        assert_ne!(down.stderr.contains("remaining on"), down.stderr.contains("nothing is left"), "{down}");
        let own = format!(
            "grep -s cluster /etc/profile /etc/fstab /proc/mounts /srv/app/config {SHARED_KEYS}; id asked | grep adm; {TRACES}"
        );
        assert_eq!(lab.hosts.run("a1", &own), "", "MUSTER_SEED={seed}");
    }
}
