//! Inventories with vaults, which the real Ansible encrypts and reads.

use muster_testkit::{Sandbox, guide, program, scenarios};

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

scenarios! {
    "inventories.scenarios.md":
    a_table_has_one_message_for_each_mistake,
}

#[test]
#[ignore = "soak long"]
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
