//! Steps on an existing host keep what they do not mention, and only their own changes are undone.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{GROUP, Node, PASSWD, SHADOW};
use crate::apply::steps::undo::{self, SharedFiles};
use crate::migrations;

const KEYS: &str = "home/old/.ssh/authorized_keys";
const WITH_KEY: &str = "users: [{name: old, ssh_authorized_keys: [ssh-rsa ours]}]";

impl Node {
    fn claimed() -> Self {
        let node = Self::new();
        node.write("var/lib/muster-host/claim.json", "{}");
        node.write(KEYS, "ssh-rsa first\n");
        node
    }

    /// What remains, one line each.
    async fn leave(&self, shared: SharedFiles) -> String {
        let restored = undo::restore(&self.machine, shared).await.unwrap().unwrap();
        fs_err::remove_dir_all(self.path("var/lib/muster-host/changes")).ok();
        let texts: Vec<_> = restored.remaining.into_iter().map(|remaining| remaining.text).collect();
        texts.join("\n").replace(self.machine.root().to_str().unwrap(), "")
    }

    fn edit(&self, path: &str, old: &str, new: &str) {
        assert!(self.read(path).contains(old), "{}", self.read(path));
        self.write(path, &self.read(path).replace(old, new));
    }

    fn saved(&self, path: &str) -> String {
        let versions = fs_err::read_dir(self.path("var/backups/muster").join(path)).into_iter().flatten();
        versions.map(|version| fs_err::read_to_string(version.unwrap().path()).unwrap()).collect()
    }
}

#[tokio::test]
async fn a_password_is_locked_only_on_request_and_accounts_are_restored() {
    let node = Node::claimed();
    let passwd = [PASSWD.as_bytes(), b"latin:x:1001:100:Gr\xfcn:/:/bin/sh\n"].concat();
    fs_err::write(node.path("etc/passwd"), &passwd).unwrap();
    node.apply("users: [{name: old, default_shell: /bin/zsh}]").await.unwrap();
    assert_eq!((node.read("etc/shadow").as_str(), &fs_err::read(node.path("etc/passwd")).unwrap()), (SHADOW, &passwd));
    assert!(!node.holds("users: [{name: old, lock_passwd: true}]"));
    node.apply("users: [{name: old, lock_passwd: true, shell: /bin/zsh, groups: [adm], expiredate: 2030-01-01}]")
        .await
        .unwrap();
    assert!(node.entry("etc/shadow", "old").starts_with("old:!$6$a$b:"));
    assert_eq!(node.leave(SharedFiles::Undo).await, "");
    assert_eq!([node.read("etc/shadow"), node.read("etc/group")], [SHADOW, GROUP]);
    assert_eq!(fs_err::read(node.path("etc/passwd")).unwrap(), passwd);
}

#[tokio::test]
async fn a_password_that_its_user_has_changed_stays_with_its_date() {
    let node = Node::claimed();
    node.apply("users: [{name: old, hashed_passwd: $6$ours}]").await.unwrap();
    node.edit("etc/shadow", "old:$6$ours", "old:$6$theirs");
    let before = node.read("etc/shadow");
    node.leave(SharedFiles::Undo).await;
    assert_eq!(node.read("etc/shadow"), before);
}

#[tokio::test]
async fn a_later_lock_stays_without_the_password_of_the_cluster() {
    let node = Node::claimed();
    node.apply("users: [{name: old, hashed_passwd: $6$ours}]").await.unwrap();
    node.edit("etc/shadow", "old:$6$ours", "old:!$6$ours");
    node.leave(SharedFiles::Undo).await;
    assert_eq!(node.read("etc/shadow"), SHADOW.replace("old:", "old:!"));
}

#[tokio::test]
async fn links_and_the_time_zone_survive() {
    let node = Node::claimed();
    node.write("etc/a", "the original\n");
    node.write("usr/share/zoneinfo/UTC", "zone");
    node.write("etc/localtime", "a copied zone");
    fs_err::hard_link(node.path("etc/a"), node.path("etc/b")).unwrap();
    fs_err::os::unix::fs::symlink("a", node.path("etc/c")).unwrap();
    node.apply("timezone: UTC\nwrite_files: [{path: /etc/c, content: new}, {path: /opt/x/y}]").await.unwrap();
    assert_eq!(node.read("etc/b"), "new");
    assert_eq!(node.leave(SharedFiles::Undo).await, "");
    assert_eq!([node.read("etc/b"), node.read("etc/localtime")], ["the original\n", "a copied zone"]);
    assert!(node.path("etc/c").is_symlink() && !node.path("opt").exists() && !node.path("etc/timezone").exists());
}

#[tokio::test]
async fn what_others_have_made_of_our_changes_is_kept_and_named() {
    let node = Node::claimed();
    for name in ["deleted", "commented", "secret", "linked"] {
        node.write(name, "before\n");
    }
    let files = r#"write_files: [{path: /deleted}, {path: /linked}, {path: /commented, content: "on\n", append: true},
        {path: /secret, content: key, permissions: "0600"}]"#;
    node.apply(&format!("{WITH_KEY}\n{files}")).await.unwrap();
    fs_err::remove_file(node.path("deleted")).unwrap();
    fs_err::remove_file(node.path("linked")).unwrap();
    fs_err::os::unix::fs::symlink("secret", node.path("linked")).unwrap();
    node.edit("commented", "on", "#on");
    node.edit("secret", "key", "key and more");
    node.edit(KEYS, "ssh-rsa first\n", "");
    let remaining = node.leave(SharedFiles::Undo).await;
    assert_eq!(remaining.lines().count(), 5, "{remaining}");
    assert_eq!([node.read("commented"), node.read("secret")], ["before\n#on\n", "key and more"]);
    assert_eq!(["deleted", "secret", "linked"].map(|name| node.saved(name)), ["before\n"; 3]);
    assert_eq!(fs_err::metadata(node.path("secret")).unwrap().mode() & 0o777, 0o600);
    assert!(node.read(KEYS).contains("ours") && !node.path("deleted").exists());
}

#[tokio::test]
async fn network_file_systems_and_exports_are_cleaned_only_by_the_last_host() {
    let nfs = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:9 / /home rw - nfs4 server:/home rw\n";
    for (file, text) in [("proc/self/mountinfo", nfs), ("etc/exports", "/home *(rw)\n")] {
        let node = Node::claimed();
        node.write(file, text);
        node.apply(WITH_KEY).await.unwrap();
        assert!(undo::restore(&node.machine, SharedFiles::Undecided).await.unwrap().is_none());
        assert!(node.leave(SharedFiles::Keep).await.contains("authorized_keys: other nodes may use it"));
        node.apply("users: [old]").await.unwrap();
        assert_eq!(node.apply(WITH_KEY).await.unwrap(), [false, false]);
        assert_eq!(node.leave(SharedFiles::Undo).await, "");
        assert_eq!(node.read(KEYS), "ssh-rsa first\n");
    }
}

#[tokio::test]
async fn the_backups_of_a_released_agent_are_undone_without_losing_later_edits() {
    let node = Node::claimed();
    let document = format!(
        "{WITH_KEY}\nmounts: [[/dev/x, /x, ext4]]\nwrite_files: [{{path: /same, content: ours}}, {{path: /new, content: ours}}]"
    );
    for (path, backup, current) in [
        (KEYS, "ssh-rsa revoked\n", "ssh-rsa later\n# muster-config: begin\nssh-rsa ours\n# muster-config: end\n"),
        ("same", "theirs", "ours"),
        ("dropped", "theirs", "of an earlier document"),
    ] {
        node.write(&format!("var/lib/muster-host/files/{path}"), backup);
        node.write(path, current);
    }
    let private = std::fs::Permissions::from_mode(0o600);
    fs_err::set_permissions(node.path("var/lib/muster-host/files/same"), private).unwrap();
    let other = Node::new();
    other.apply(&document).await.unwrap();
    node.write("etc/fstab", &format!("{}/dev/y /y xfs\n", other.read("etc/fstab")));
    node.write("new", "ours, and results");
    node.write("var/lib/muster-host/made", "/new\n/etc/fstab\n");
    node.write("var/lib/muster-host/inventory", "user old\n");
    let head = serde_json::json!({ "r": "head", "v": 1, "generation": 1, "hash": "0", "document": document });
    node.write("var/lib/muster/apply/journal", &format!("{head}\n"));
    let state_dir = node.path("var/lib/muster");
    migrations::before_start(&node.machine, &state_dir).unwrap();
    // The former agent may return, and needs its backups then.
    assert_eq!(node.read("var/lib/muster-host/files/same"), "theirs");
    fs_err::remove_file(state_dir.join("migrated")).unwrap();
    migrations::before_leaving(&node.machine, &state_dir).unwrap();
    assert!(!node.path("var/lib/muster-host/files").exists());
    let remaining = node.leave(SharedFiles::Undo).await;
    let expected = ["ssh-rsa later\n", "theirs", "ours, and results", "/dev/y /y xfs\n"];
    assert_eq!([KEYS, "same", "new", "etc/fstab"].map(|path| node.read(path)), expected);
    assert_eq!(
        (node.saved("dropped").as_str(), fs_err::metadata(node.path("same")).unwrap().mode() & 0o777),
        ("theirs", 0o600)
    );
    assert!(["/new: ", "/dropped: ", "account old"].iter().all(|text| remaining.contains(text)), "{remaining}");
}

#[tokio::test]
async fn lines_that_an_administrator_inserts_anywhere_survive_any_order_of_runs() {
    const FILES: [&str; 5] = [KEYS, "etc/fstab", "etc/hosts", "etc/appended", "etc/whole"];
    for seed in 0..25 {
        let (node, mut random) = (Node::claimed(), StdRng::seed_from_u64(seed));
        let mut inserted = Vec::new();
        for step in 0..16 {
            match random.random_range(0..6) {
                0 => drop(node.leave(SharedFiles::Undo).await),
                1 | 2 => {
                    let document = format!(
                        "users: [{{name: old, ssh_authorized_keys: [ssh-rsa ours{step}]}}]\nmounts: [[/dev/ours{step}, /m, ext4]]\n\
                         hostname: ours{step}\nmanage_etc_hosts: true\nwrite_files: [{{path: /etc/whole, content: \"{step}\\n\"}},\
                         {{path: /etc/appended, content: \"ours{step}\\n\", append: true}}]"
                    );
                    node.apply(&document).await.unwrap();
                }
                _ => {
                    let (path, line) = (FILES[random.random_range(0..FILES.len())], format!("theirs /{step}\n"));
                    let text = node.read(path);
                    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
                    lines.insert(random.random_range(0..=lines.len()), &line);
                    node.write(path, &lines.concat());
                    inserted.push((path, line));
                }
            }
        }
        node.leave(SharedFiles::Undo).await;
        for (path, line) in inserted {
            let saved = if path == "etc/whole" { node.saved(path) } else { String::new() };
            assert!((node.read(path) + &saved).contains(&line), "seed {seed}: {path} lacks {line}");
        }
        for text in FILES.map(|path| node.read(path)) {
            assert!(!text.contains("ours") && !text.contains("muster"), "seed {seed}: {text}");
        }
    }
}
