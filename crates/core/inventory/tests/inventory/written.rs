//! Tests host lists that Ansible cannot read, and mistakes in inventories.

use crate::hosts;

fn read(name: &str, text: &str) -> Result<Vec<muster_inventory::Host>, String> {
    let folder = tempfile::tempdir().unwrap();
    fs_err::write(folder.path().join(name), text).unwrap();
    hosts(folder.path(), name, "all")
}

#[test]
fn nodes_of_sirikata_are_hosts() {
    let text = r#"[{"dns_name": "meru00.example.org", "username": "ops"}, {"ip": "10.0.0.7", "id": "spare"}, "ops@meru01.example.org"]"#;
    let found = read("nodes.json", text).unwrap();
    let all: Vec<_> =
        found.iter().map(|host| (host.name.as_str(), host.address.as_str(), host.user.as_deref())).collect();
    let expected = [
        ("meru00", "meru00.example.org", Some("ops")),
        ("spare", "10.0.0.7", None),
        ("meru01", "meru01.example.org", Some("ops")),
    ];
    assert_eq!(all, expected);
    assert!(read("nodes.json", r#"["a.one", "a.two"]"#).unwrap_err().contains("two nodes are called `a`"));
}

#[test]
fn programs_are_not_run() {
    let error = read("cloud.sh", "#!/bin/sh\necho '{}'\n").unwrap_err();
    assert!(error.contains("cloud.sh --list > hosts.json"), "{error}");
}

#[test]
fn what_a_program_has_printed_is_read() {
    let text = r#"{
        "head": { "hosts": ["vm-9"], "vars": { "ansible_user": "cloud" } }, "rest": ["vm-4"],
        "every": { "children": ["head", "rest"] },
        "_meta": { "hostvars": { "vm-9": { "ansible_host": "10.1.1.9", "ansible_port": 2200 } } }
    }"#;
    let found = read("hosts.json", text).unwrap();
    let all: Vec<_> = found.iter().map(|host| (host.address.as_str(), host.user.as_deref(), host.port)).collect();
    assert_eq!(all, [("10.1.1.9", Some("cloud"), Some(2200)), ("vm-4", None, None)]);
}

#[test]
fn mistakes_are_reported_with_their_line() {
    assert_eq!(read("x.ini", "[a]\nb\nc d\n").unwrap_err(), "x.ini:3: `d` is not key=value");
    assert_eq!(read("x.ini", "\u{feff}[a]\nc d\n").unwrap_err(), "x.ini:2: `d` is not key=value");
    assert_eq!(read("x.ini", "[a:b]\n").unwrap_err(), "x.ini:1: Section [a:b] has unknown type: b");
}

#[test]
fn a_value_that_cannot_be_evaluated_is_refused_even_if_it_has_a_default() {
    for (value, reason) in [
        ("\"{{ lookup('pipe', 'id') }}\"", "the lookup `pipe`"),
        ("'{{ site }}'", "refers to itself"),
        ("'{{ missing }}'", "undefined"),
        ("!vault '$ANSIBLE_VAULT;1.1;AES256'", "no password"),
    ] {
        let text =
            format!("all: {{ hosts: {{ a: {{ ansible_host: '{{{{ site | default(1) }}}}', site: {value} }} }} }}");
        let error = read("x.yml", &text).unwrap_err();
        assert!(error.starts_with("`ansible_host` of `a`") && error.contains(reason), "{error}");
    }
}

#[test]
fn all_line_ends_give_the_same_hosts() {
    let text = "# lab\n[a]\nn[1:2]\n[a:vars]\nansible_port=2200\n";
    for name in ["x.ini", "hosts"] {
        for end in ["\n", "\r\n", "\r"] {
            let hosts = read(name, &text.replace('\n', end)).unwrap();
            assert_eq!(hosts.iter().map(|host| host.port).collect::<Vec<_>>(), [Some(2200); 2]);
        }
    }
}

#[test]
fn every_entry_is_used_or_reported() {
    let skipped = |text: &str| {
        let folder = tempfile::tempdir().unwrap();
        fs_err::write(folder.path().join("x.yml"), text).unwrap();
        muster_inventory::read("x.yml", &crate::Disk(folder.path())).unwrap().skipped
    };
    assert_eq!(skipped("a: { hosts: [], children: ~, vars: { ports: [1], ansible_user: ~ } }"), []);

    for (text, name, is_error) in [
        ("a: { hosts: [n1] }", "a.hosts", true),
        ("a: { children: [b] }", "a.children", true),
        ("a: { children: b }", "a.children", true),
        ("a: { vars: [{ ansible_port: 2 }] }", "a.vars", true),
        ("a: { hosts: { n1: 10.0.0.1 } }", "a.hosts.n1", true),
        ("a: { hosts: { n1: { ansible_host: [x] } } }", "ansible_host", true),
        ("a: { host: n1 }", "a.host", true),
        ("a: { n1: ~ }", "a.n1", true),
        ("a: { ansible_port: 2 }", "a.ansible_port", true),
        ("a: { description: the rack }", "a.description", false),
        ("{ a: n1, _meta: { hostvars: {} } }", "a", true),
        ("{ a: { hosts: { n1: ~ } }, _meta: { hostvars: {} } }", "a.hosts", true),
        ("{ a: { children: [{ b: ~ }] }, _meta: { hostvars: {} } }", "a.children", true),
        ("{ _meta: { hostvars: { n1: {} } } }", "n1", false),
        ("{ nodes: [n1], gpu: [n2] }", "gpu", false),
        ("[{ dns_name: n1, port: [2] }]", "n1.port", true),
    ] {
        let found = skipped(text);
        assert!(found.len() == 1 && found[0].name == name && found[0].is_error == is_error, "{text}: {found:?}");
    }
}

#[test]
fn files_that_are_not_read_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let unread = [".old", "gpu.txt", "rack/host_vars", "group_vars/all/port.cfg", "host_vars/n1.ini"];
    for name in unread.into_iter().chain(["hosts", ".gitignore", "host_vars/other.yml"]) {
        let path = folder.path().join("site").join(name);
        fs_err::create_dir_all(path.parent().unwrap()).unwrap();
        fs_err::write(path, "n1\n").unwrap();
    }

    let skipped = muster_inventory::read("site", &crate::Disk(folder.path())).unwrap().skipped;
    assert!(skipped.iter().all(|entry| !entry.is_error));
    let names: Vec<_> = skipped.into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, unread.map(|name| format!("site/{name}")));
}
