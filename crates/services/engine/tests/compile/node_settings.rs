//! Tests the keys that groups and recipes have in common.

use muster_cloudinit::{Step, StepKind, parse_document};
use muster_engine::compile::Compiled;

use super::common::{compile_beside, compiled, refused, rendered};

/// In the reverse of the order in which they are applied.
const KEYS: &str = "units: { app: {} }, \
    ensure: { late: { test: 'true', command: 'true', after: app }, early: { test: 'true', command: 'true' } }, \
    files: { /etc/app.conf: { lines: [a] }, /srv/app/a/file: text, /srv/app/a: { folder: true }, /srv/app: { folder: true } }, \
    filesystems: { /srv: { device: LABEL=data } }, users: { app: {} }, packages: [{ name: app, version: 1 }]";

fn steps(compiled: &Compiled, node: &str) -> Vec<Step> {
    parse_document(rendered(compiled, node).document.text())
        .expect("it is valid")
        .steps
        .into_iter()
        .filter(|step| step.id.as_str() != "hostname")
        .collect()
}

fn ids(compiled: &Compiled, node: &str) -> String {
    steps(compiled, node).iter().map(|step| step.id.as_str()).collect::<Vec<_>>().join(" ")
}

fn cluster(group: &str) -> String {
    format!("cluster: lab\ngroups: {{ web: {{ {group} }} }}\n")
}

#[test]
fn a_group_and_a_recipe_get_the_same_steps_in_the_same_order() {
    let expected = "packages holds[app] users[app] users[app].password mounts[/srv] folders[/srv/app] folders[/srv/app/a] \
        write_files[/srv/app/a/file] lines[/etc/app.conf] ensure[early] units[app.service] ensure[late]";
    let recipe = format!("{{ name: app, description: A test., {KEYS} }}");
    for compiled in [compiled(&cluster(KEYS)), compile_beside(&[("app/recipe.yaml", &recipe)], &cluster("recipe: app"))]
    {
        assert_eq!(ids(&compiled, "web-1"), expected);
    }
}

#[test]
fn keys_of_cloud_config_have_the_same_order_and_hold_nothing() {
    let compiled = compiled(&cluster("files: { /etc/a: text }, cloud_init: { packages: [app=1], groups: [staff] }"));
    assert_eq!(ids(&compiled, "web-1"), "groups[staff] packages write_files[/etc/a]");
}

#[test]
fn a_group_adds_to_the_settings_of_all_and_replaces_entries_of_the_same_name() {
    let compiled = compiled(
        "cluster: lab\nall: { packages: [vim], files: { /a: text, /b: { lines: [one] } } }\n\
         groups: { db: {}, web: { packages: [{ name: vim, absent: true }], files: { /a: { link: b }, /b: { lines: [two] } } } }",
    );
    assert_eq!(ids(&compiled, "db-1"), "write_files[/a] packages lines[/b]");
    assert_eq!(ids(&compiled, "web-1"), "absent_packages[vim] links[/a] lines[/b]");
    assert!(matches!(&steps(&compiled, "web-1")[2].kind, StepKind::Lines(lines) if lines.rules.len() == 2));
}

#[test]
fn trees_and_lists_become_files() {
    let files = [("tree/bin/run.j2", "#!/bin/sh\n"), ("tree/{{ name }}", "text")];
    let group = "files: { /opt: { template: recipes/tree/ }, '/{{ item.key }}': { content: '{{ item.value }}', each: { a: 1, b: 2 } } }";
    let compiled = compile_beside(&files, &cluster(group));
    assert_eq!(
        ids(&compiled, "web-1"),
        "write_files[/opt/bin/run] write_files[/opt/{{ name }}] write_files[/a] write_files[/b]"
    );
    assert!(matches!(&steps(&compiled, "web-1")[0].kind, StepKind::File(file) if file.mode == Some(0o755)));
}

#[test]
fn a_recipe_can_delete_a_file_and_undo_a_reload() {
    let recipe = "name: app\ndescription: A test.\nfiles: { /a: { content: text }, /b: { absent: true } }\n\
                  reload: [{ name: app, files: [/a], command: start, undo: stop }]\n";
    let steps = steps(&compile_beside(&[("app/recipe.yaml", recipe)], &cluster("recipe: app")), "web-1");
    assert!(steps.iter().any(|step| matches!(step.kind, StepKind::Absent(_))), "{steps:?}");
    assert!(steps.iter().any(|step| step.undo.is_some()), "{steps:?}");
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    for (group, expected) in [
        ("files: { /a: { content: a, each: [1, 2] } }", "two items of `each` give `/a`"),
        ("files: { /a: { folder: true, link: b } }", "exactly one of"),
        ("files: { /a: { link: a } }", "leads to itself"),
        ("files: { /a: { lines: [{ match: '(', line: a }] } }", "not a regular expression"),
        ("files: { /etc/ssh/sshd_config: { lines: [Match Group sftp] } }", "would apply to everybody"),
        ("files: { /etc/sudoers: { lines: [a] } }", "/etc/sudoers"),
        ("files: { /a: { git: 'https://example.org/a', commit: main } }", "commit"),
        ("ensure: { a: { command: 'true' } }", "`test`"),
        ("ensure: { a: { test: 'true', command: 'true', after: other } }", "other"),
        ("users: { anna: { state: absent } }", "`state`"),
    ] {
        let found = refused(&cluster(group));
        assert!(found.iter().any(|found| found.message.contains(expected)), "{group}: {found:?}");
    }
}

#[test]
fn a_group_can_take_away_what_a_recipe_gives_a_user() {
    let recipe = "name: app\nusers: { anna: { sudo: ALL=(ALL) ALL, shell: /bin/bash } }\n";
    let group = cluster("recipe: app, users: { anna: { sudo: false, shell: /bin/false } }");
    let steps = steps(&compile_beside(&[("app/recipe.yaml", recipe)], &group), "web-1");
    assert!(
        matches!(&steps[0].kind, StepKind::User(user) if user.sudo.is_empty() && user.shell.as_deref() == Some("/bin/false")),
        "{steps:?}"
    );
}

#[test]
fn commands_precede_the_units_that_they_prepare() {
    let files = "files: { /srv/app/a: x, /etc/db: x }, units: { app: { files: [/srv/app] }, db: { files: [/etc/db] } }";
    let order = |more: &str| {
        let ids = ids(&compiled(&cluster(&format!("{files}, {more}"))), "web-1").replace(".service", "");
        ids.split(' ').filter_map(|id| id.strip_suffix(']')?.rsplit('[').next()).skip(2).collect::<Vec<_>>().join(" ")
    };
    let reload = |keys: &str| format!("reload: [{{ name: run, files: [/srv/app/a], {keys} }}]");
    assert_eq!(order(&reload("command: migrate")), "run app db");
    assert_eq!(order(&reload("command: migrate, after: db")), "db run app");
    assert_eq!(order(&reload("command: warm, after: app")), "app db run");
    assert_eq!(order(&reload("command: check && systemctl kill app")), "app db run");
    assert_eq!(order("ensure: { new: { test: t, command: c, after: db, before: app } }"), "db new app");

    let circle = "ensure: { a: { test: t, command: c, after: db, before: app }, b: { test: t, command: c, after: app, before: db } }";
    assert!(refused(&cluster(&format!("{files}, {circle}")))[0].message.contains("which starts first"));
}

#[test]
fn the_options_of_a_repository_share_one_pair_of_brackets() {
    let source = "[arch=amd64 signed-by=/other.gpg] https://example.org/debian stable main";
    let compiled =
        compiled(&cluster(&format!("repositories: {{ v: {{ source: '{source}', key: 'https://example.org/k' }} }}")));
    let StepKind::Repository(repository) = steps(&compiled, "web-1").remove(0).kind else { panic!("it comes first") };
    let line = "deb [signed-by=/etc/apt/keyrings/v.asc arch=amd64] https://example.org/debian stable main\n";
    assert_eq!(String::from_utf8_lossy(&repository.list_file().content), line);
}
