//! Tests the edits between pairs of documents.

use super::*;

const SUDO: &str = "users: [{ name: bob, sudo: 'ALL=(ALL) ALL' }]";
const MOTD: &str = "write_files: [{ path: /etc/motd, content: one }]";
const APP: &str = "write_files: [{ path: /etc/app/one, content: one }, { path: /etc/app/two, content: two }]";
const PAGES: &str = "write_files: [{ path: /srv/site/a, content: a }, { path: /srv/sites, content: b }]";

fn document(text: &str) -> Document {
    Document::parse(&format!("#cloud-config\n{text}")).unwrap_or_else(|found| panic!("{text}: {found:?}"))
}

fn edit(old: &str, new: &str) -> NodeEdit {
    NodeEdit::between(Applied::Known(&document(old)), &document(new))
}

/// A document that copies a tree to `/srv/site`. The digit stands for its manifest.
fn site(digit: &str) -> String {
    let tree = format!("manifest: '{}', size: 99, count: 3000, bytes: 52428800", digit.repeat(64));
    format!("muster: {{ version: {}, steps: [{{ kind: copies, name: /srv/site, {tree} }}] }}", crate::STEPS_VERSION)
}

fn words(all: impl IntoIterator<Item = impl ToString>) -> String {
    all.into_iter().map(|word| word.to_string()).collect::<Vec<_>>().join(" ")
}

fn summary(edit: &NodeEdit, host: &UsedHost) -> String {
    let running: Vec<String> = edit.running.iter().map(ToString::to_string).collect();
    let recipes = ["/etc/app/one", "/etc/app/two"].map(|path| (path.to_owned(), "app".to_owned())).into();
    edit.summary(&running, &recipes, host).join("; ")
}

#[test]
fn an_edit_has_the_steps_that_run_and_the_items_that_leave() {
    for (old, new, running, left) in [
        (MOTD, MOTD, "", ""),
        (MOTD, &MOTD.replace("one", "two"), "write_files[/etc/motd]", ""),
        (MOTD, "timezone: UTC", "timezone", "file:/etc/motd"),
        ("runcmd: [one]", "runcmd: [one, two]", "runcmd[1]", ""),
        (&site("a"), &site("b"), "copies[/srv/site]", ""),
        (PAGES, &site("a"), "copies[/srv/site]", "file:/srv/sites"),
    ] {
        let edit = edit(old, new);
        assert_eq!(words(&edit.running), running, "{new}");
        assert_eq!(words(edit.changed_steps().map(|step| &step.id)), running, "{new}");
        assert_eq!(words(edit.left.iter().map(|effect| &effect.item)), left, "{new}");
        assert!(edit.edited_commands.is_none(), "{new}");
    }
}

#[test]
fn a_lock_in_place_of_the_default_is_a_change() {
    let edit = edit("users: [ops]", "users: [{ name: ops, lock_passwd: true }]");
    assert!(edit.changed_steps().any(|step| matches!(step.kind, crate::StepKind::Password(_))));
}

#[test]
fn edited_commands_leave_the_rest_of_the_edit_to_the_machine() {
    let edit = edit("runcmd: [one]", &format!("runcmd: [two]\n{MOTD}"));
    assert_eq!(words(&edit.running), "write_files[/etc/motd] runcmd[0]");

    let edited = edit.edited_commands.unwrap();
    assert_eq!(edited.reason, "runcmd[0] was changed, and the old one has run");
    assert_eq!(words(&edited.rest_steps), "write_files[/etc/motd]");
    assert_eq!(edited.rest.unwrap().steps, document(&format!("runcmd: [one]\n{MOTD}")).steps);
}

#[test]
fn hazards_name_their_steps() {
    let id = |id: &str| StepId(id.to_owned());
    let private = "write_files: [{ path: /etc/motd, content: one, permissions: '0600' }]";
    let undone = "muster: { prune: true }\nruncmd: [{ command: one, undo: back }]";
    let deletion = Hazard::Deletes {
        step: document("muster: { absent: [/srv/db] }").steps[0].id.clone(),
        path: "/srv/db".to_owned(),
    };
    for (old, new, expected) in [
        (private, MOTD, Some(Hazard::BecomesReadable(id("write_files[/etc/motd]")))),
        (MOTD, private, None),
        (undone, "muster: { prune: true }\nruncmd: [two]", Some(Hazard::FollowsUndo(id("runcmd[0]")))),
        (undone, undone, None),
        (MOTD, "muster: { absent: [/srv/db] }", Some(deletion)),
        (MOTD, "muster: { absent: [/etc/db] }", None),
    ] {
        assert_eq!(edit(old, new).hazards, Vec::from_iter(expected), "{new}");
    }
}

#[test]
fn changes_of_access_name_their_users() {
    let keys = |keys: &str| format!("users: [{{ name: bob, ssh_authorized_keys: [{keys}] }}]");
    for (old, new, gaining, losing, revoked) in [
        (MOTD, SUDO, "bob", "", ""),
        (SUDO, SUDO, "", "", ""),
        (SUDO, MOTD, "", "bob", "bob sudo bob account"),
        (&keys("ssh-rsa A"), &keys("ssh-rsa B"), "bob", "bob", ""),
    ] {
        let edit = edit(old, new);
        assert_eq!(words(&edit.access.gaining), gaining, "{new}");
        assert_eq!(words(&edit.access.losing), losing, "{new}");
        assert_eq!(words(edit.access.revoked.iter().map(crate::Grant::line)), revoked, "{new}");
        assert_eq!(edit.may_end_access(), !losing.is_empty(), "{new}");
    }
}

#[test]
fn an_unreadable_document_is_not_taken_for_none() {
    let [new, unknown] = [Applied::Nothing, Applied::Unreadable].map(|past| NodeEdit::between(past, &document(MOTD)));
    assert!(new.hazards.is_empty() && !new.may_end_access());
    assert_eq!(unknown.hazards, [Hazard::UnknownPast]);
    assert!(unknown.may_end_access());
}

#[test]
fn edits_are_told_in_the_words_of_the_file() {
    for (old, new, expected) in [
        (MOTD, APP, "sets up the recipe app"),
        (&MOTD.replace("motd", "app/one"), APP, "writes /etc/app/two"),
        ("timezone: UTC", SUDO, "adds user bob, with sudo"),
        ("users: [{ name: bob }]", SUDO, "gives user bob sudo"),
        ("users: [{ name: bob }]", "users: [{ name: bob, shell: /bin/sh }]", "updates user bob"),
        ("timezone: UTC", &format!("{MOTD}\nusers: [{{ name: ann }}]"), "adds user ann; writes /etc/motd"),
        (MOTD, &MOTD.replace("one", "two"), "changes /etc/motd"),
        ("packages: [vim]", "packages: [vim, htop]", "installs htop if missing"),
        (MOTD, "timezone: UTC", "sets the time zone"),
        ("runcmd: [date]", "runcmd: [date, echo secret]", "runs runcmd[1]"),
        (MOTD, &site("a"), "copies 3,000 files (50 MiB) to /srv/site"),
        (PAGES, &site("a"), "compares /srv/site with 3,000 files (50 MiB), and copies only what differs"),
    ] {
        assert_eq!(summary(&edit(old, new), &UsedHost::default()), expected, "{new}");
    }
}

#[test]
fn the_first_edit_of_a_used_host_is_told_from_what_the_host_has() {
    const PACKAGES: &str = "packages: [vim, htop]";
    for (new, found, lacking, expected) in [
        (MOTD, Some(Found::Missing), "file:/etc/motd", "writes /etc/motd"),
        (MOTD, Some(Found::Different), "", "replaces /etc/motd"),
        (MOTD, Some(Found::Same), "", "takes over /etc/motd"),
        (APP, Some(Found::Different), "", "replaces /etc/app/one; replaces /etc/app/two"),
        (SUDO, Some(Found::Different), "user:bob", "adds user bob, with sudo"),
        (SUDO, Some(Found::Different), "", "takes over user bob, and gives it sudo"),
        (PACKAGES, Some(Found::Missing), "package:htop", "installs htop"),
        (PACKAGES, Some(Found::Same), "", ""),
        ("packages: [vim]", None, "", "installs vim if missing"),
    ] {
        let edit = NodeEdit::between(Applied::Nothing, &document(new));
        let steps = edit.next.steps.iter().filter_map(|step| Some((step.id.to_string(), found?))).collect();
        let host = UsedHost { steps, lacking: [lacking.to_owned()].into() };
        assert_eq!(summary(&edit, &host), expected, "{new}");
    }
}
