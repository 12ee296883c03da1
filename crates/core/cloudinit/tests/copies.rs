//! Tests how copies are ordered, watched and refused.

use muster_cloudinit::content::{Content, FileSum};
use muster_cloudinit::{CloudConfig, parse_document};

const FILES: &str = "write_files: [{path: /srv/site/a, content: one}, {path: /srv/site/lib/b, content: two}]";

fn tree(keys: &str) -> String {
    format!("{{kind: copies, name: /srv/site, manifest: '{}', size: 1, {keys}}}", Content::of(keys.as_bytes()).hash)
}

fn text(steps: &str, rest: &str) -> String {
    format!("muster: {{version: 2, steps: [{steps}]}}\n{rest}")
}

fn read(steps: &str, rest: &str) -> CloudConfig {
    parse_document(&text(steps, rest)).expect("a valid document")
}

fn sum(path: &str, content: &str) -> FileSum {
    FileSum::of_file(path.as_bytes(), Content::of(content.as_bytes()).hash, None, None)
}

#[test]
fn a_watcher_is_the_same_however_its_files_are_written() {
    let (a, b) = (sum("/srv/site/a", "one"), sum("/srv/site/lib/b", "two"));
    for kind in ["kind: units, name: app.service", "kind: reload, name: app, command: 'true'"] {
        let watcher = format!("{{{kind}, files: [/srv/site, /srv/site/lib]}}");
        let with_tree = |all: FileSum, rest: &str| {
            let tree = tree(&format!("watched: {{/srv/site: '{all}', /srv/site/lib: '{b}'}}"));
            read(&format!("{watcher}, {tree}"), rest).steps.pop().expect("the watcher is last")
        };
        let single = read(&watcher, FILES).steps.pop().expect("the watcher is last");

        assert!(with_tree(a + b, "").is_same_as(&single));
        assert!(with_tree(b, "write_files: [{path: /srv/site/a, content: one}]").is_same_as(&single));
        assert!(!with_tree(b, "").is_same_as(&single));
        assert_ne!(with_tree(b, "").hash, with_tree(a + b, "").hash);
    }
}

#[test]
fn a_copy_runs_where_its_files_would() {
    let ids = |keys: &str, rest: &str| {
        let document = read(&tree(keys), &format!("packages: [vim]\nruncmd: [date]\n{rest}"));
        let kinds = document.steps.iter().map(|step| step.id.as_str().split('[').next().unwrap_or_default());
        kinds.filter(|kind| ["copies", "mounts", "packages", "runcmd"].contains(kind)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(ids("", ""), "copies packages runcmd");
    assert_eq!(ids("defer: true", ""), "packages copies runcmd");
    assert_eq!(ids("", "mounts: [[/dev/sdb, /srv/site/data]]"), "mounts copies packages runcmd");
}

#[test]
fn settings_follow_the_packages_without_changing_a_hash() {
    let paths = ["/etc/app.conf", "/etc/apt/apt.conf", "/etc/sudoers.d/a", "/opt/app", "/etc/first, defer: false"];
    let files = format!("write_files: [{}]", paths.map(|path| format!("{{path: {path}}}")).join(", "));
    let watchers = "{kind: units, name: a.service, files: [/etc, /opt]}, {name: b, command: b, files: [/etc, /opt]}";
    let steps = read(watchers, &format!("{files}\npackages: [app]\nruncmd: [date]")).steps;

    let order: Vec<&str> = steps.iter().map(|step| step.file().map_or(step.id.as_str(), String::as_str)).collect();
    assert_eq!(
        order[..7].join(" "),
        "/etc/apt/apt.conf /etc/sudoers.d/a /opt/app /etc/first packages /etc/app.conf runcmd[0]"
    );
    assert_eq!(steps[7..], read(watchers, &files).steps[5..]);
}

#[test]
fn settings_follow_the_repositories_of_recipes_unless_an_earlier_step_may_need_them() {
    let repository = "{kind: repositories, name: v, source: 'http://vendor main', key: key, packages: store-17}";
    let order = |earlier: &str, rest: &str| {
        let files = format!("write_files: [{{path: /etc/store/a}}, {{path: /etc/other}}]\n{rest}");
        let steps = read(&format!("{earlier}{repository}"), &files).steps;
        steps.iter().map(|step| step.file().map_or(step.id.as_str(), String::as_str)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(order("", "packages: [app]"), "packages repositories[v] /etc/store/a /etc/other");
    assert_eq!(order("", "runcmd: [date]"), "/etc/other runcmd[0] repositories[v] /etc/store/a");
    assert_eq!(
        order("", "packages: [store]\nruncmd: [date]"),
        "packages /etc/store/a /etc/other runcmd[0] repositories[v]"
    );
    assert_eq!(
        order("{kind: units, name: a.service, files: [/etc/store]}, ", ""),
        "/etc/store/a /etc/other units[a.service] repositories[v]"
    );
}

#[test]
fn what_a_copy_cannot_do_is_refused() {
    let file = |path: &str| format!("{{kind: copies, name: {path}, sha256: '{}', size: 0}}", Content::of(b"").hash);
    for (steps, rest, message) in [
        (file("/etc/sudoers.d/x"), "", "gives access"),
        (file("/a"), "write_files: [{path: /a}]", "would undo each other"),
        (format!("{}, {{kind: lines, name: /a, lines: [x]}}", file("/a")), "", "would undo each other"),
        (format!("{0}, {0}", file("/a")), "", "is copied twice"),
        (
            format!("{}, {{kind: units, name: a.service, files: [/srv/site/typo]}}", tree("")),
            "",
            "writes `/srv/site/typo`",
        ),
    ] {
        let found = parse_document(&text(&steps, rest)).expect_err(&steps);
        assert!(found[0].message.contains(message), "{found:?}");
    }
}

#[test]
fn a_document_takes_five_thousand_users() {
    let user = |number: u32| {
        format!(
            "- {{name: u{number}, groups: [lab, g{number}], hashed_passwd: x, ssh_authorized_keys: [ssh-rsa A{number}]}}\n"
        )
    };
    let users: Vec<String> = (0..5000).map(user).collect();
    assert_eq!(read("", &format!("users:\n{}", users.concat())).steps.len(), 10_000);
}
