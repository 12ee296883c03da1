//! Has Ansible read the test inventories, for comparison.
#![expect(clippy::disallowed_types, reason = "Ansible is a program of its own")]

use std::path::Path;
use std::process::Command;

use muster_inventory::Host;
use serde_json::{Value, json};

use crate::hosts;

const LIBRARIES: [&str; 1] = ["ansible-core==2.19.15"];

/// The name of the inventory, files with their texts, and patterns.
struct Case {
    inventory: &'static str,
    files: &'static [(&'static str, &'static str)],
    patterns: &'static [&'static str],
}

const CASES: [Case; 6] = [
    Case {
        inventory: "site.yml",
        files: &[(
            "site.yml",
            r#"
gates: { hosts: { gate.lab: { outside: "{{ inventory_hostname_short }}.example.org", slot: 1, direct: true } } }
inner: { hosts: { n7.lab: { slot: 7, direct: false } } }
all:
  vars:
    ansible_port: "{{ 2200 + slot }}"
    ansible_user: "{{ login | default('ops') }}"
    ansible_ssh_private_key_file: "{{ inventory_dir }}/id"
    ansible_ssh_common_args: "{% if direct %}-C{% else %}-J {{ hostvars[groups.gates[0]].outside }}{% endif %}"
"#,
        )],
        patterns: &["gates", "inner"],
    },
    Case {
        inventory: "lab.ini",
        files: &[(
            "lab.ini",
            "front.lab ansible_port=2200 # the door\n\
             [rack:children]\nupper\nlower\n\
             [upper]\nu[08:11].lab ansible_user=up key=\"a b\"\n\
             [lower]\nl[a:c]:2022\nu10.lab\n[2001:db8::7]:22\n\
             [rack:vars]\nansible_ssh_private_key_file = '~/.ssh/the key'\nansible_user=rack\n\
             [lower:vars]\nansible_user=low\nansible_ssh_common_args='-o ProxyJump={{ hostvars[\"front.lab\"].inventory_hostname }}'\n",
        )],
        patterns: &["all", "upper", "lower", "rack:!lower", "upper:&lower", "upper[1:2]", "u*:la", "~^l[ab]$", "none"],
    },
    Case {
        inventory: "lab.yml",
        files: &[(
            "lab.yml",
            "all:\n  vars: { ansible_user: everybody }\n  children:\n    db:\n      hosts:\n        db[1:3]:\n          \
             ansible_host: 10.0.0.1\n        extra:2222:\n    web:\n      hosts: { w1: { ansible_ssh_host: w, ansible_host: v } }\n      \
             children: { inner: { hosts: { w2: ~, db2: ~ } , vars: { ansible_port: 99 } } }\n",
        )],
        patterns: &["all", "db", "web", "inner", "db:web", "ungrouped"],
    },
    Case {
        inventory: "site",
        files: &[
            ("site/1-hosts", "[a]\nx one=1\ny\n[b]\nz\n"),
            ("site/2-more.yml", "b: { hosts: { x: { ansible_port: 7 } } }\n"),
            ("site/notes.txt", "[a]\nnobody\n"),
            ("site/group_vars/all/names.yml", "ansible_user: all\nansible_host: '{{ inventory_hostname }}.site'\n"),
            ("site/group_vars/b.yaml", "ansible_user: b\n"),
            ("site/host_vars/z", "ansible_host: 10.9.8.7\n"),
        ],
        patterns: &["a", "b", "a:b"],
    },
    Case { inventory: "hosts", files: &[("hosts", "[a:children]\nmissing\n")], patterns: &["a"] },
    Case { inventory: "hosts", files: &[("hosts", "[a]\nn[1:]\n")], patterns: &["a"] },
];

fn as_json(host: &Host) -> Value {
    let Host { name, address, user, port, key, arguments, connection, .. } = host;
    let port = port.map(|port| port.to_string());
    json!({
        "name": name, "connection": connection, "address": address, "user": user, "port": port, "key": key,
        "arguments": arguments,
    })
}

#[test]
#[ignore = "soak long"]
fn ansible_reads_the_same_hosts() {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "ansible-1", &LIBRARIES);
    for case in &CASES {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in case.files {
            let path = folder.path().join(name);
            fs_err::create_dir_all(path.parent().unwrap()).unwrap();
            fs_err::write(path, text).unwrap();
        }
        let expected = ask(&python, folder.path(), case);
        for (number, pattern) in case.patterns.iter().enumerate() {
            let found = hosts(folder.path(), case.inventory, pattern);
            let shown = format!("{} {pattern}", case.files[0].1);
            match &expected {
                // After an error, Ansible continues with what it has read so far, which may be nothing.
                Err(complaint) => assert!(found.is_err(), "{shown}: {complaint}, and we read {found:?}"),
                Ok(expected) => {
                    let found: Vec<Value> = found.unwrap().iter().map(as_json).collect();
                    assert_eq!(Value::from(found), expected[number], "{shown}");
                }
            }
        }
    }
}

fn ask(python: &Path, folder: &Path, case: &Case) -> Result<Value, String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/inventory/ask.py");
    let output = Command::new(python).arg(script).arg(case.inventory).args(case.patterns).current_dir(folder).output();
    let output = output.unwrap();
    let complaints = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{complaints}");
    if complaints.contains("Unable to parse") {
        return Err(complaints);
    }
    Ok(serde_json::from_slice(&output.stdout).unwrap())
}
