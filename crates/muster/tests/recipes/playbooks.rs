//! Playbooks of the real Ansible through the agents, inventories, and the commands and files of Flock.

use std::os::unix::fs::PermissionsExt as _;

use muster_testkit::{Sandbox, assert_says, scenarios};
use serde_json::json;

use crate::administration::{running, shell};

/// The packages are those of the browser test, which saves an image.
const FILE: &str = r#"cluster: lab
vars: { motto: "a {{ '{{' }} b" }
groups:
  core: { image: debian-12, count: 2, vars: { port: 81, ansible_groups: [db] }, cloud_init: { packages: [python3, x11-utils, x11vnc, xvfb] } }
  bare: { image: debian-12 }
"#;
const PLAYBOOK: &str = r#"
- hosts: db
  handlers:
    - { name: note, shell: echo ran >> /srv/handled }
  tasks:
    - user: { name: eva }
    - { template: { src: app.j2, dest: /etc/app.conf }, notify: note }
    - { copy: { content: mine, dest: /home/eva/note }, become: true, become_user: eva }
    - { command: printenv WORD, environment: { WORD: "not\\nlogged\nhere" }, register: word, changed_when: false }
    - assert: { that: "word.stdout_lines | length == 2" }
    - { command: test -e cluster.yaml, connection: local, changed_when: false }
    - { command: sleep 60, async: 1, poll: 1, register: late, failed_when: "'time' not in late.msg | lower", changed_when: false }
    - fetch: { src: /etc/app.conf, dest: fetched }
- hosts: localhost
  gather_facts: false
  tasks: [{ assert: { that: "groups.bare == ['bare-1']" } }]
"#;
const TEMPLATE: &str = "{{ inventory_hostname }} {{ port + 1 }} {{ ansible_facts.distribution }} {{ groups.core | join(',') }} {{ motto }}\n";

/// Returns the command that puts Ansible on the path. The shell script `mitogen` selects that strategy.
pub(crate) fn with_ansible(sandbox: &Sandbox, environment: &str, libraries: &[&str]) -> String {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), environment, libraries);
    for name in ["playbook", "inventory"] {
        let script = format!("#!/bin/sh\nLC_ALL=C.UTF-8 exec {} -m ansible {name} \"$@\"\n", python.display());
        let path = sandbox.write(&format!("bin/ansible-{name}"), &script);
        fs_err::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let plugins = python.with_file_name("../lib/*/site-packages/ansible_mitogen/plugins/strategy");
    sandbox.write(
        "mitogen",
        &format!("export ANSIBLE_STRATEGY=mitogen_linear ANSIBLE_STRATEGY_PLUGINS=$(echo {})", plugins.display()),
    );
    "export PATH=$PWD/bin:$PATH".to_owned()
}

scenarios! {
    "playbooks.scenarios.md":
    a_kept_profile_cannot_be_forgotten_and_variables_for_playbooks_get_no_warning,
    the_files_of_flock_become_a_valid_cluster_file,
}

#[test]
#[ignore = "soak software"]
fn a_playbook_runs_through_the_agents_and_changes_nothing_the_second_time() {
    let sandbox = running(FILE);
    sandbox.write("site.yml", PLAYBOOK);
    sandbox.write("app.j2", TEMPLATE);
    let missing = shell(&sandbox, "program=$(command -v muster); PATH=/none $program play '*' site.yml").exits(1);
    assert_says(&missing, "pipx install ansible-core");
    let path = with_ansible(&sandbox, "ansible-2", &["ansible-core==2.19.15", "mitogen==0.3.54"]);
    let run = |line: &str| shell(&sandbox, &format!("{path}; {line}"));

    assert_says(&run("muster play core-2 site.yml").success(), "PLAY RECAP");
    let fetched = fs_err::read_to_string(sandbox.work().join("fetched/core-2/etc/app.conf")).unwrap();
    assert!(fetched.starts_with("core-2 82 Debian core-1,core-2 a {{"), "{fetched}");
    run("muster exec core-1 -- test ! -e /etc/app.conf").success();
    let results = run(". ./mitogen; muster play @core site.yml --json").success().json();
    let changed: Vec<_> =
        results["nodes"].as_array().unwrap().iter().map(|it| json!([it["node"], it["changed"]])).collect();
    assert_eq!(json!(changed), json!([["core-1", 5], ["core-2", 0], ["localhost", 0]]));
    let files = "sh -c 'stat -c %U /home/eva/note; cat /srv/handled'";
    for node in ["core-1", "core-2"] {
        assert_eq!(run(&format!("muster exec {node} -- {files}")).stdout, "eva\nran\n");
    }
    let audit = run("muster audit --json").success().stdout;
    assert!(audit.contains("site.yml") && !audit.contains("logged"), "{audit}");

    sandbox
        .write("parent.yml", "[{ hosts: all, gather_facts: false, tasks: [shell: grep mitogen /proc/$PPID/cmdline] }]");
    run(". ./mitogen; muster play core-1 parent.yml").success();

    sandbox.write("ping.yml", "[{ hosts: all, gather_facts: false, tasks: [ping: ] }]");
    assert_says(&run("muster play bare-1 ping.yml").exits(2), "lab:bare-1 lacks python3");
    assert_says(
        &run(". ./mitogen; muster play bare-1 ping.yml -- -e ansible_python_interpreter=python3"),
        "lacks this Python",
    );
    run("muster play core-1 ping.yml -- --limit all").exits(64);
    run("muster play core-1 ping.yml -- -vl all").exits(64);
    assert_says(&run("muster flock play @@db:!core-01 ping").success(), "ok: [core-2]");
    assert_eq!(run("muster flock command root@core-01 echo one").success().stdout, "one\n");
    assert_says(&run("muster flock bootlog @@bare").success(), "bare-1 systemd");

    sandbox.write("script", "#!/bin/sh\nexec muster node inventory \"$@\"\n");
    run("chmod +x script; muster node inventory --format static >hosts.json").success();
    for source in ["script", "hosts.json"] {
        let read = run(&format!("ansible-inventory -i {source} --list")).success().any_json();
        assert_eq!(
            (&read["db"]["hosts"], &read["_meta"]["hostvars"]["core-1"]["port"]),
            (&json!(["core-1", "core-2"]), &json!(81))
        );
    }
    let log_in = "ssh-keygen -qt ed25519 -N '' -f key; muster node inventory --format ssh >config
        muster exec bare-1 -- sh -c 'mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys; systemctl start ssh' <key.pub
        ssh -F config -i key -o UserKnownHostsFile=known -o StrictHostKeyChecking=accept-new root@bare-1 hostname";
    assert_says(&run(log_in).success(), "bare-1\n");

    run("muster node stop core-1").success();
    for strategy in ["", ". ./mitogen;"] {
        let results = run(&format!("{strategy} muster play core-1 ping.yml --json")).exits(4).json();
        assert!(results["nodes"][0]["error"].as_str().unwrap().contains("core-1 is stopped"), "{results}");
    }
}
