//! Inventories with vaults, which the real Ansible encrypts and reads.

use muster_testkit::{Sandbox, guide, program};

/// The programs of the environment name the folder in which it was built, so they are written again.
const PREPARE: &str = r#"
mkdir -p bin group_vars host_vars
for name in inventory vault; do
  printf '#!/bin/sh\nexec %s -m ansible %s "$@"\n' "$PYTHON" $name > bin/ansible-$name
done
printf '#!/bin/sh\nexit 255\n' > bin/ssh
chmod +x bin/*
echo open > password
printf 'a\nb\n' > hosts.ini
echo 'ansible_host: "{{ inventory_hostname }}.file.invalid"' > group_vars/all.yml
bin/ansible-vault encrypt --vault-password-file password group_vars/all.yml
bin/ansible-vault encrypt_string --vault-password-file password --name ansible_host value.invalid > host_vars/b.yml
"#;

#[test]
fn encrypted_settings_are_read_by_ansible_or_refused_by_name() {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "ansible-1", &["ansible-core==2.19.15"]);
    let sandbox = Sandbox::new(program!());
    let run = |script: &str| {
        guide::shell(
            &sandbox,
            &format!("export LC_ALL=C.UTF-8 PATH=$PWD/bin:$PATH PYTHON={}\n{script}", python.display()),
        )
        .wait()
    };
    let file = |keys: &str| {
        sandbox.write(
            "cluster.yaml",
            &format!("cluster: lab\ngroups: {{ w: {{ hosts: {{ inventory: hosts.ini, {keys} }} }} }}"),
        )
    };
    run(PREPARE).success();
    file("");
    let plan = run("ANSIBLE_VAULT_PASSWORD_FILE=password muster plan --json").success().stdout;
    assert!(plan.contains("a.file.invalid") && plan.contains("value.invalid"), "{plan}");
    assert!(run("muster validate --json").exits(65).stdout.contains("ignore: [group_vars/all.yml]"));
    file("group: a, ignore: group_vars/all.yml");
    run("muster validate").success();
    sandbox.write("ansible.cfg", "[ssh_connection]\nssh_args = -C -J gate\n");
    let said = run("ANSIBLE_REMOTE_PORT=2200 muster validate --json").exits(65).stdout;
    assert!(said.contains("`ssh_args in ansible.cfg`") && said.contains("`ANSIBLE_REMOTE_PORT`"), "{said}");
    sandbox.write("hosts.ini", "a ansible_ssh_extra_args='-F site.cfg'");
    assert!(run("muster validate --json").exits(65).stdout.contains("`-F` of a cannot be used"));
}

#[test]
fn a_table_has_one_message_for_each_mistake() {
    let sandbox = muster_testkit::Sandbox::new(program!());
    let file = "cluster: rack\nprovider: metal\nmetal: { interface: boot0, subnet: 10.9.0.0/24 }\ngroups:\n  \
                a: { hosts: { inventory: t.csv, group: a } }\n  \
                b: { hosts: { inventory: ./t.csv, group: b, ignore: [spare] } }\n";
    sandbox.write("cluster.yaml", file);

    let table = "group;mac\na;@1\nb;@2\nspare;@3\nbb;@4\n";
    sandbox.write("t.csv", &table.replace('@', "52:54:00:00:09:0"));
    let valid = sandbox.muster(&["validate"]).success();
    assert!(valid.stderr.contains("t.csv:5: 52:54:00:00:09:04 is left out"), "{valid}");
    assert_eq!(valid.stderr.matches("is left out").count(), 1, "{valid}");

    sandbox.write("t.csv", table);
    let refused = sandbox.muster(&["validate"]).exits(65);
    assert!(refused.stderr.contains("2 mistakes"), "{refused}");
}
