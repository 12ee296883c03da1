//! The access that a cluster gives to users ends with their entry or with the cluster, and that of Muster itself never does.

mod catch_up;

use crate::lab::{Lab, assert_says};

fn public_key(lab: &Lab) -> String {
    fs_err::read_to_string(lab.hosts.key().with_extension("pub")).unwrap().trim().to_owned()
}

/// Makes sshd read only the keys in homes, and gives `admin` the key there.
fn use_keys_of_homes(lab: &Lab) {
    lab.hosts.run(
        "a1",
        "mkdir /home/admin/.ssh; for home in /root /home/admin; do cp /etc/ssh/authorized $home/.ssh/authorized_keys; done
         chown -R admin /home/admin; : >/etc/ssh/authorized",
    );
}

#[test]
fn a_removed_user_loses_what_the_file_declared_and_nothing_else() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    use_keys_of_homes(&lab);
    on_host("usermod -aG users,audio asked");
    let state = "grep ^asked: /etc/shadow";
    let before = on_host(state);
    let access = format!("sudo: ALL=(ALL) ALL, groups: [adm, users], ssh_authorized_keys: ['{}']", public_key(&lab));
    let password = "lock_passwd: false, hashed_passwd: $6$ours";
    lab.describe(&format!(
        "hosts: [a1], cloud_init: {{ users: [{{ name: asked, {access}, {password}, expire_on_removal: false }},
           {{ name: guest, {access}, {password} }},
           {{ name: remote, {access} }}] }}"
    ));
    lab.muster("up").success();
    assert!(lab.try_on("guest@a1", "touch thesis") && lab.try_on("asked@a1", "true"));

    lab.describe("hosts: [a1]");
    let plan = lab.muster("plan --diff").success();
    let expected = [
        "guest (keys, sudo, password, group adm, group users, account)",
        "/home/guest/.ssh/authorized_keys on web-1: loses the key",
        "loses the rule asked ALL=(ALL) ALL",
        "guest loses the password",
        "asked leaves the group users",
    ];
    assert_says(&plan, &expected);
    assert_says(&lab.muster("up --yes").success(), &["remote keeps the keys in /nfs/remote/.ssh/authorized_keys"]);
    on_host(&format!("echo '{} own' >>/home/guest/.ssh/authorized_keys", public_key(&lab)));
    assert!(["guest@a1", "asked@a1", "remote@a1"].iter().all(|account| !lab.try_on(account, "true")));
    assert_eq!(on_host(state), before);
    assert_eq!(on_host("id -nG asked"), "asked audio\n");
    let rest = "ls /etc/sudoers.d /home/guest/thesis | grep -e muster -e thesis; grep ^guest: /etc/shadow | cut -d: -f2; id -nG guest";
    assert_eq!(on_host(rest), "/home/guest/thesis\n*\nguest\n");
    lab.muster("plan --detailed-exitcode").success();

    lab.describe("hosts: [a1], users: { guest: {} }");
    lab.muster("up --yes").success();
    assert!(lab.try_on("guest@a1", "test -e thesis"));

    on_host("usermod -aG adm asked");
    assert_says(&lab.muster("down --yes").success(), &["the expired accounts guest;"]);
    on_host("id -nG asked | grep adm");
    assert!(!lab.try_on("guest@a1", "true"));

    // The account with which Muster logs in never expires, also if a cluster has created it.
    on_host("usermod --expiredate '' guest; echo 'guest ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers");
    lab.describe("hosts: [guest@a1], users: { guest: {} }");
    for command in ["up --yes", "down --yes"] {
        lab.muster(command).success();
    }
    assert!(lab.try_on("guest@a1", "true"));
}

#[test]
fn down_removes_the_passwords_that_the_cluster_gave_to_its_users() {
    let lab = Lab::new(1);
    let users = ["daemon2, system: true", "given", "changed"]
        .map(|name| format!("{{ name: {name}, lock_passwd: false, plain_text_passwd: first }}"));
    lab.describe(&format!("hosts: [a1], cloud_init: {{ users: [{}] }}", users.join(", ")));
    lab.muster("up").success();
    lab.hosts.run("a1", "usermod -p own changed; usermod -p own daemon2");
    let down = lab.muster("down --yes").success();
    assert_says(&down, &["the password of the created user daemon2", "the expired accounts changed, given;"]);
    assert!(!down.stderr.contains("created user changed"), "{down}");
    assert_eq!(
        lab.hosts.run("a1", "tail -3 /etc/shadow | cut -d: -f1,2,8"),
        "daemon2:own:\ngiven:*:2\nchanged:own:2\n"
    );
}

#[test]
fn changes_that_take_the_key_or_sudo_from_the_login_account_are_refused() {
    let lab = Lab::new(1);
    use_keys_of_homes(&lab);
    let describe =
        |account: &str, config: &str| lab.describe(&format!("hosts: [{account}@a1], cloud_init: {{ {config} }}"));
    let refused = |account: &str, config: &str, reason: &str| {
        describe(account, config);
        assert_says(&lab.muster("up --yes").exits(64), &[&format!("Muster logs in as {account}"), reason]);
    };
    refused("admin", "users: [{ name: admin, shell: /bin/missing }]", "/bin/missing is not installed");
    refused("admin", "users: [{ name: admin, homedir: /srv/admin }]", "its new home /srv/admin lacks the key");
    refused("admin", "users: [{ name: admin, sudo: ALL=(ALL) ALL }]", "asks for a password");
    refused("admin", "mounts: [[homes, /home, tmpfs]]", "the mount on /home hides the key");

    lab.hosts.run("a1", "echo @includedir /etc/sudoers.d >>/etc/sudoers");
    let (keys, sudo) = (format!("ssh_authorized_keys: ['{}']", public_key(&lab)), "sudo: 'ALL=(ALL) NOPASSWD:ALL'");
    let plain = format!("{{ name: plain, {keys}, {sudo} }}");
    describe("admin", &format!("users: [{{ name: admin, {keys}, {sudo} }}, {plain}]"));
    lab.muster("up").success();
    // It has both without the cluster, too.
    describe("admin", &format!("users: [{plain}]"));
    lab.muster("up").success();
    refused("plain", &format!("users: [{{ name: plain, {sudo} }}]"), "the key that it uses is removed");
    refused("plain", &format!("users: [{{ name: plain, {keys} }}]"), "its only right to use sudo");
    assert!(lab.try_on("plain@a1", "sudo -n true"));
}

#[test]
fn files_that_the_login_account_needs_are_not_removed() {
    let lab = Lab::new(1);
    use_keys_of_homes(&lab);
    let up = |files: &str| {
        lab.describe(&format!("hosts: [admin@a1], files: {{ {files} }}"));
        lab.muster("up --yes")
    };
    let needed = ["/home/admin/.ssh/authorized_keys", "/etc/sudoers", "/etc/ssh/host_key", "/etc/ssh/sshd_config"];
    let absent = needed.map(|path| format!("{path}: {{ absent: true }}")).join(", ");
    let reasons = ["is removed from /home/admin", "sudo needs", "needs the host key", "needs /etc/ssh/sshd_config"];
    assert_says(&up(&absent).exits(64), &reasons);

    let rule = r#"{ content: "admin ALL=(ALL) NOPASSWD: ALL\n", mode: '0440' }"#;
    up(&format!("/etc/sudoers.d/first: {rule}")).success();
    lab.hosts.run("a1", "echo @includedir /etc/sudoers.d >/etc/sudoers");
    assert_says(&up("").exits(64), &["its right to use sudo is removed", "prune: false"]);

    up(&format!("/etc/sudoers.d/second: {rule}, /root/.ssh/authorized_keys: {{ absent: true }}")).success();
    assert!(lab.try_on("admin@a1", "sudo -n test ! -e /etc/sudoers.d/first"));
}

#[test]
fn links_to_files_of_keys_are_followed_only_to_what_the_user_owns() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    on_host(
        "cd /home/plain; mkdir .ssh dotfiles; echo ssh-rsa own >dotfiles/keys; ln -s ../dotfiles/keys .ssh/authorized_keys
         cd /home/asked; mkdir real; ln -s real .ssh; chown -hR plain /home/plain; chown -hR asked /home/asked
         echo ssh-rsa site >/etc/ssh/root_keys; ln -sf /etc/ssh/root_keys /root/.ssh/authorized_keys
         mkdir /home/csh/.ssh; ln -s /etc/ssh/root_keys /home/csh/.ssh/authorized_keys; chown -hR csh /home/csh",
    );
    let state = "find /root/.ssh /home -printf '%p %y %u\\n' | sort; cat /etc/ssh/root_keys /home/plain/dotfiles/keys";
    let before = on_host(state);
    let describe = |names: &[&str]| {
        let users = names.iter().map(|name| format!("{{ name: {name}, ssh_authorized_keys: [ssh-rsa for-{name}] }}"));
        lab.describe(&format!("hosts: [a1], cloud_init: {{ users: [{}] }}", users.collect::<Vec<_>>().join(", ")));
    };
    describe(&["root", "plain", "asked"]);
    lab.muster("up").success();
    lab.muster("plan --detailed-exitcode").success();
    describe(&["root", "plain", "asked", "csh"]);
    assert_says(&lab.muster("up").exits(1), &["is a symbolic link"]);
    let keys = on_host("cat /etc/ssh/root_keys /home/plain/dotfiles/keys /home/asked/real/authorized_keys | grep for-");
    assert_eq!(keys, "ssh-rsa for-root\nssh-rsa for-plain\nssh-rsa for-asked\n");
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
    assert_eq!(on_host(state), before);
}

#[test]
fn down_keeps_the_key_of_its_login_if_only_the_cluster_lists_it() {
    let lab = Lab::new(1);
    use_keys_of_homes(&lab);
    let key = public_key(&lab);
    lab.describe(&format!(
        "hosts: [admin@a1], cloud_init: {{ user: admin, ssh_authorized_keys: ['{key}', ssh-rsa team] }}"
    ));
    lab.muster("up").success();
    lab.hosts.run("a1", "sed -i '1c ssh-rsa colleague' /home/admin/.ssh/authorized_keys");
    assert_says(&lab.muster("down --yes").success(), &["remaining on a1: your key", "~admin/.ssh/authorized_keys"]);
    assert_eq!(lab.hosts.run("a1", "cat /home/admin/.ssh/authorized_keys"), format!("ssh-rsa colleague\n{key}\n"));
    assert!(lab.try_on("admin@a1", "true"));
}

#[test]
fn the_login_account_keeps_the_accepted_key_and_loses_the_others_despite_a_failed_rollout() {
    let lab = Lab::new(2);
    let unused = lab.hosts.key().with_file_name("host_key");
    let settings = fs_err::read_to_string(lab.hosts.config()).unwrap();
    fs_err::write(lab.hosts.config(), format!("IdentityFile {}\n{settings}", unused.display())).unwrap();

    let own = public_key(&lab);
    let describe = |keys: &str, command: &str| {
        let settings = format!("ssh_authorized_keys: [{keys}], runcmd: [{command}]");
        lab.describe(&format!("hosts: [a1, a2], rollout: true, cloud_init: {{ {settings} }}"));
    };
    describe(&format!("'{own}', ssh-ed25519 AAAD leaver"), "");
    lab.muster("up").success();
    for host in ["a1", "a2"] {
        lab.hosts.run(host, ": >/etc/ssh/authorized");
    }

    describe("ssh-ed25519 AAAD leaver", "");
    assert_says(&lab.muster("up --yes"), &["Muster logs in as root"]);

    describe(&format!("'{own}'"), "exit 1");
    assert_says(&lab.muster("up --yes"), &["was not applied"]);
    for host in ["a1", "a2"] {
        lab.hosts.run(host, "! grep leaver /root/.ssh/authorized_keys");
    }
    lab.muster("down --yes").success();
    lab.hosts.run("a2", "true");
}

#[test]
fn a_leaver_expires_also_with_sudo_from_elsewhere_and_after_the_cluster_was_rebuilt() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], rollout: false, users: { guest: {} }");
    for (command, expiry) in [("up", ""), ("down --yes", "2"), ("up --yes", "")] {
        lab.muster(command).success();
        assert_eq!(lab.hosts.run("a1", "grep ^guest: /etc/shadow | cut -d : -f 8").trim(), expiry, "{command}");
    }
    lab.hosts.run("a1", "echo 'guest ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers; sudo -nlU guest /bin/sh");

    lab.describe("hosts: [a1], rollout: false");
    lab.muster("up --yes").success();
    assert_ne!(lab.hosts.run("a1", "grep ^guest: /etc/shadow | cut -d : -f 8").trim(), "");
    lab.muster("down --yes").success();
}
