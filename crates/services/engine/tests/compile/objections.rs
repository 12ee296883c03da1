//! Tests the mistakes that keep a file from being applied, although it compiles.

use muster_cloudinit::{Change, diff, parse_document};
use muster_engine::compile::Compiled;
use muster_types::Redacted;

use super::common::{compile_in, rendered};

const BESIDE: [(&str, &str); 7] = [
    ("app.conf", "port = 80\n"),
    ("windows.sh", "#!/bin/sh\r\necho {{ cluster }}\r\n"),
    ("windows.py", "#!/usr/bin/python3\r\nprint()\r\n"),
    ("marked.sh", "\u{feff}#!/bin/sh\n"),
    ("vault", "$ANSIBLE_VAULT;1.1;AES256\n00\n"),
    ("pointer", "version https://git-lfs.github.com/spec/v1\n"),
    ("recipes/app/recipe.yaml", "once: { init: { command: 'init {{ secrets.db }}' } }"),
];

/// `SECRET` in the keys of the group stands for a template with a secret.
fn compile(folder: &tempfile::TempDir, group: &str) -> Compiled {
    let group = group.replace("SECRET", "{{ secrets.db }}");
    let text = format!("cluster: shop\nsecrets: {{ db: env:DB }}\ngroups:\n  web: {{ {group} }}\n");
    compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"])
        .unwrap_or_else(|rejected| panic!("{group}: {:#?}", rejected.diagnostics))
}

fn project() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs_err::create_dir_all(folder.path().join("recipes/app")).expect("a folder");
    for (path, text) in BESIDE {
        fs_err::write(folder.path().join(path), text).expect("a file");
    }
    folder
}

#[track_caller]
fn assert_objections(code: &str, cases: &[(&str, &str)]) {
    let folder = project();
    for (group, words) in cases {
        let found = compile(&folder, group).objections(|| None);
        let [one] = &found[..] else { panic!("{group}: {found:#?}") };
        assert!(one.code == code && one.span.is_some(), "{group}: {one:#?}");
        assert!(one.message.contains(words) || one.hint.contains(words), "{group}: {one:#?}");
        assert!(!format!("{one:?}").contains("hunter2"), "{one:#?}");
    }
}

#[test]
fn secrets_are_refused_where_all_accounts_could_read_them() {
    assert_objections(
        "M0605",
        &[
            ("cloud_init: { runcmd: [date, 'login SECRET'] }", "under `env`"),
            ("cloud_init: { bootcmd: [[login, '{{ secrets.db | upper }}']] }", "under `env`"),
            ("cloud_init: { runcmd: [{ command: login, undo: 'logout SECRET' }] }", "under `env`"),
            ("ensure: { login: { test: 'check SECRET', command: login } }", "under `env`"),
            ("units: { app: { before: 'login SECRET' } }", "read that file"),
            ("files: { /a: { content: a, validate: 'check SECRET' } }", "read that file"),
            ("on: { 'user:deploy': 'login SECRET' }", "read that file"),
            ("recipe: app", "read that file"),
            ("files: { /etc/systemd/system/a.service: { content: 'SECRET', mode: '0600' } }", "EnvironmentFile="),
            ("files: { /etc/systemd/system/a.service.d/b.conf: { lines: ['SECRET'] } }", "EnvironmentFile="),
            ("files: { /etc/a: { lines: ['SECRET'] } }", "give the entry a mode"),
            ("cloud_init: { write_files: [{ path: /a, append: true, content: 'SECRET' }] }", "`permissions`"),
            ("filesystems: { /mnt: { device: //nas/a, type: cifs, options: 'password=SECRET' } }", "credentials="),
            ("repositories: { a: { source: 'https://a:SECRET@a.example a main', key: app.conf } }", "auth.conf.d"),
            (
                "hosts: [a, { address: b, vars: { word: 'SECRET' } }, c], cloud_init: { runcmd: ['echo {{ vars.word | default(1) }}'] }",
                "under `env`",
            ),
        ],
    );
}

#[test]
fn values_that_cannot_be_meant_are_refused() {
    assert_objections(
        "M0606",
        &[
            ("users: { anna: { ssh_authorized_keys: [./id.pub] } }", "a path, and not a key"),
            ("cloud_init: { ssh_authorized_keys: 'gh:anna' }", "no public key"),
            (
                "cloud_init: { user: { name: a, ssh-authorized-keys: ['-----BEGIN PRIVATE KEY-----'] } }",
                "a private key",
            ),
            ("cloud_init: { ssh_keys: { ed25519_private: ./host_key } }", "`file:PATH`"),
            ("users: { anna: { passwd: hunter2 } }", "`plain_text_passwd`"),
            ("cloud_init: { users: { anna: { hashed_passwd: hunter2 } } }", "`plain_text_passwd`"),
            ("cloud_init: { chpasswd: { users: [{ name: anna, password: hunter2 }] } }", "`type: text`"),
            ("users: { anna: { plain_text_passwd: $6$salt$hash } }", "`hashed_passwd`"),
            ("files: { /etc/a: app.conf }", "{ source: app.conf }"),
            ("cloud_init: { write_files: [{ path: /etc/a, content: ./misspelt.conf }] }", "only the path"),
            ("files: { /run.sh: { template: windows.sh } }", "CRLF"),
            ("files: { /run: { source: windows.sh } }", "CRLF"),
            ("files: { /run: { source: windows.py, mode: '0755' } }", "CRLF"),
            ("files: { /run: { source: marked.sh } }", "byte order mark"),
            ("files: { /a: { source: vault } }", "ansible-vault view"),
            ("files: { /a: { source: pointer } }", "git lfs pull"),
            ("files: { /etc/cron.d/a: '@daily root date' }", "line break"),
            ("files: { /etc/cron.d/a.job: \"@daily root date\\n\" }", "no dot"),
            ("files: { /etc/cron.d/a: \"0 3 * * * /bin/date -u\\n\" }", "without a user"),
            ("files: { /etc/cron.d/a: { content: \"@daily ann date\\n\", owner: ann } }", "remove `owner`"),
            ("files: { /etc/crontab: { content: \"@daily root date\\n\", mode: '0664' } }", "writable"),
            ("files: { /etc/cron.daily/a: date }", "0755"),
            ("files: { /etc/cron.daily/a.sh: { link: /opt/a } }", "no dot"),
            ("files: { /etc/cron.d: { source: recipes/app } }", "no dot"),
        ],
    );
}

#[test]
fn only_nodes_with_apt_refuse_a_dot_in_the_name_of_a_cron_job() {
    let folder = project();
    let files = "files: { /etc/cron.d/a.job: \"@daily root date\\n\", /etc/cron.daily/a.sh: { link: /opt/a } }";
    for (image, count) in [("ubuntu-24.04", 2), ("rocky-9", 0)] {
        assert_eq!(compile(&folder, &format!("image: {image}, {files}")).objections(|| None).len(), count, "{image}");
    }

    let on_hosts = compile(&folder, &format!("hosts: [a], {files}"));
    assert_eq!(on_hosts.objections(|| None), []);
    for (system, count) in [("debian 12", 2), ("rocky 9.4", 0)] {
        let known = (muster_types::NodeName::new("web-1").unwrap(), muster_recipe::System::of_fact(system).unwrap());
        assert_eq!(on_hosts.objections_on(&[known].into(), || None).len(), count, "{system}");
    }
}

#[test]
fn values_that_can_be_meant_are_accepted() {
    let folder = project();
    for group in [
        "cloud_init: { runcmd: [{ command: login, env: { PIN: 'SECRET' } }] }",
        "ensure: { login: { test: check, command: login, env: { PIN: 'SECRET' } } }",
        "files: { /etc/systemd/system/a.service.d/login.env: 'PIN=SECRET' }",
        "files: { /etc/a: { lines: ['SECRET'], mode: '0640' } }",
        "users: { anna: { passwd: 'SECRET', ssh_authorized_keys: ['SECRET', '# spare'] } }",
        "users: { anna: { passwd: '!', ssh_authorized_keys: ['from=\"a b\" sk-ssh-ed25519@openssh.com AAAA'] } }",
        "users: { anna: { hashed_passwd: abJnggxhB/yWI } }",
        "files: { /etc/a: { content: ./app.conf, verbatim: true }, /etc/b: /bin/sh, /etc/c: example.org }",
        "cloud_init: { write_files: [{ path: /etc/a, content: app.conf, verbatim: true }] }",
        "files: { /etc/cron.d/a: \"A=b\\n@daily root date\\n# end\", /etc/cron.daily/b: { content: date, mode: '0700' } }",
        "files: { /run.py: { source: windows.py }, /run.sh: { source: windows.sh, verbatim: true } }",
    ] {
        let compiled = compile(&folder, group);
        assert_eq!(compiled.objections(|| None), [], "{group}");
        assert_eq!(compiled.warnings, [], "{group}");
    }
}

#[test]
fn a_secret_that_is_no_hash_is_refused_when_its_value_is_known() {
    let mut compiled = compile(&project(), "users: { anna: { passwd: 'SECRET' } }");
    compiled.give_secrets([("db".to_owned(), Redacted::new("hunter2".to_owned()))].into_iter().collect());
    assert_eq!(compiled.objections(|| None).len(), 1);
}

#[test]
fn only_commands_may_stay_as_the_current_version_has_them() {
    let folder = project();
    let count = |applied: &str, new: &str| {
        let mut new = compile(&folder, new);
        new.give_secrets([("db".to_owned(), Redacted::new("a new value".to_owned()))].into_iter().collect());
        new.objections(|| Some(compile(&folder, applied))).len()
    };
    let command = "cloud_init: { runcmd: ['login SECRET'] }";
    assert_eq!(count(command, "cloud_init: { runcmd: ['login SECRET', date] }"), 0);
    assert_eq!(count(command, "cloud_init: { runcmd: ['login -v SECRET'] }"), 1);
    for kept in ["files: { /etc/systemd/system/a.service: 'SECRET' }", "users: { anna: { passwd: hunter2 } }"] {
        assert_eq!(count(kept, kept), 1, "{kept}");
    }
}

#[test]
fn moving_a_secret_to_env_replaces_no_machine() {
    let folder = project();
    let document = |command: &str| {
        let compiled = compile(&folder, &format!("cloud_init: {{ runcmd: [date, {command}, uptime] }}"));
        parse_document(rendered(&compiled, "web-1").document.text()).unwrap()
    };
    let change = diff(&document("'login SECRET'"), &document("{ command: login, env: { PIN: 'SECRET' } }"));
    assert!(matches!(&change, Change::Converge(steps) if steps.len() == 1), "{change:?}");
}
