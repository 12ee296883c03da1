//! Hosts from inventories of other tools.

use std::collections::BTreeMap;

use muster_files::Reach;

use super::common::{compile_in, compile_within};

const WRITTEN: &str = "a file can be written";

const INVENTORY: &str = "[web]\nw1 ansible_host=192.0.2.1 ansible_user=ops\nw2 ansible_port=2222\n[here]\nlocalhost ansible_connection=local\n";

/// The settings of each node's host, or the messages about the file.
fn hosts(listed: &str) -> Result<Vec<String>, String> {
    let folder = tempfile::tempdir().expect("a folder");
    fs_err::create_dir(folder.path().join("group_vars")).expect(WRITTEN);
    fs_err::write(folder.path().join("hosts.ini"), INVENTORY).expect(WRITTEN);
    fs_err::write(folder.path().join("group_vars/web.yml"), "ansible_ssh_common_args: -J gate\n").expect(WRITTEN);
    let text = format!("cluster: lab\ngroups: {{ web: {{ hosts: {listed} }} }}\n");
    let compiled = compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"]);
    let said = |rejected: Box<muster_engine::compile::Rejected>| {
        rejected.diagnostics.iter().map(|found| found.message.clone()).collect::<Vec<_>>().join("\n")
    };
    let compiled = compiled.map_err(said)?;
    assert!(compiled.files.keys().any(|file| file.ends_with("hosts.ini")), "other machines need it, too");
    let nodes = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
    let host = |settings: &muster_doc::Tree| {
        let host = settings.get("host").expect("it is a host");
        let value = |key: &str| host.get(key).and_then(|value| value.as_str()).unwrap_or_default().to_owned();
        ["address", "user", "port", "jump"].map(value).join(" ")
    };
    Ok(nodes.iter().map(|node| host(node.settings.as_ref().expect("its host"))).collect())
}

#[test]
fn an_inventory_lists_hosts_with_their_settings() {
    let (first, second) = ("192.0.2.1 ops  gate".to_owned(), "w2  2222 gate".to_owned());
    assert_eq!(hosts("{ inventory: hosts.ini, group: web }").unwrap(), [first.clone(), second]);
    let mixed = hosts("[{ inventory: hosts.ini, group: 'web:!w2' }, other]").unwrap();
    assert_eq!(mixed, [first, "other   ".to_owned()]);
}

#[test]
fn mistakes_name_the_inventory() {
    for (listed, words) in [
        ("{ inventory: none.ini }", "none.ini: there is no such file"),
        ("{ inventory: hosts.ini }", "hosts.ini: `localhost` uses the connection `local`"),
        ("{ inventory: hosts.ini, group: 'web:!web' }", "hosts.ini: no host matches"),
        ("{ inventory: hosts.ini, groups: web }", "`groups`"),
    ] {
        let message = hosts(listed).unwrap_err();
        assert!(message.contains(words), "{listed}: {message}");
    }
}

#[test]
fn limits_for_existing_hosts_cause_a_warning() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = "cluster: lab\ngroups: { web: { hosts: [w1], size: { memory: 1G } } }\n";
    let compiled = compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"]);
    let Ok(muster_engine::compile::Compiled { warnings, .. }) = compiled else { panic!("the file is valid") };
    assert!(warnings.iter().any(|found| found.message.starts_with("`size` of `web` has no effect")), "{warnings:?}");
}

#[test]
fn a_copy_has_the_hosts_of_the_original_without_its_environment() {
    let folder = tempfile::tempdir().expect("a folder");
    let write = |text: &str| fs_err::write(folder.path().join("hosts.ini"), text).expect(WRITTEN);
    let text = "cluster: lab\ngroups: { web: { hosts: { inventory: hosts.ini } } }\n";
    let within =
        |reach| compile_within(reach, folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"]).ok();
    let read = || within(None);
    let as_copy = || within(Some(Reach { root: folder.path().to_owned(), mounts: false }));
    write("w1 ansible_host=\"n{{ lookup('env', 'PATH') | length }}\"\n");
    assert!(as_copy().is_none());
    for (path, list) in read().unwrap().host_lists {
        fs_err::write(path, list).expect(WRITTEN);
    }
    assert_eq!(as_copy().unwrap().hosts()[0].place, format!("n{}", std::env::var("PATH").unwrap().chars().count()));
    write("w2\n");
    assert_eq!(as_copy().unwrap().hosts()[0].place, "w2");
}

#[test]
fn a_skipped_entry_is_refused_unless_it_is_ignored_or_was_applied() {
    let folder = tempfile::tempdir().expect("a folder");
    fs_err::write(folder.path().join("lab.yml"), "a: { hosts: n1 }\nb: { hosts: [n2] }\n").expect(WRITTEN);
    let within = |reach, more: &str| {
        let text = format!("cluster: lab\ngroups: {{ web: {{ hosts: {{ inventory: lab.yml, {more} }} }} }}\n");
        compile_within(reach, folder.path(), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"])
    };
    let read = |more: &str| within(None, more);
    let copy = |mounts| within(Some(Reach { root: folder.path().to_owned(), mounts }), "");

    assert!(read("").err().unwrap().diagnostics[0].message.starts_with("lab.yml: `b.hosts` cannot be read"));
    assert!(copy(false).is_err());
    assert_eq!(copy(true).ok().unwrap().hosts().len(), 1);

    let warnings = read("ignore: [b.hosts], group: 'a:c'").ok().unwrap().warnings;
    let messages: Vec<_> = warnings.iter().map(|found| found.message.as_str()).collect();
    assert_eq!(messages, ["lab.yml: `c` matches no group and no host"]);
}
