//! Tests which ports of recipes are filtered, and whom they admit.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_api::port_filter::{FILE, PortFilter};
use muster_api::{CheckKind, NodeFacts};
use muster_cloudinit::{StepKind, parse_document};
use muster_engine::compile::{
    Compiled, FormerDefaults, NodeValues, Options, Rendered, Retained, Source, compile_retaining,
};
use muster_files::Disk;
use muster_provider::Factory;

use super::common::{Named, compile_in, members, name, refused};

const MONITOR: &str = "groups: { monitor: { recipe: monitoring/server, hosts: [a] }, other: { hosts: [b] } }";

fn on_hosts(text: &str) -> Compiled {
    let text = format!("cluster: lab\n{text}\n");
    let compiled = compile_in(Path::new("/nonexistent"), "cluster.yaml", text.as_bytes(), None, &["local", "ssh"]);
    compiled.unwrap_or_else(|rejected| panic!("{:?}", rejected.diagnostics))
}

fn rendered(compiled: &Compiled, node: &str) -> Rendered {
    let mut joined = members(compiled);
    for member in joined.0.values_mut() {
        member.facts = Some(NodeFacts::default());
        member.values = NodeValues::placeholders("value");
    }
    compiled.render(&name(node), &joined).expect("it renders")
}

fn filter(compiled: &Compiled, node: &str) -> Option<PortFilter> {
    let document = parse_document(rendered(compiled, node).document.text()).expect("a valid document");
    document.steps.into_iter().find_map(|step| match step.kind {
        StepKind::File(file) if file.path == FILE => serde_json::from_slice(&file.content).ok(),
        _ => None,
    })
}

/// Each filtered port, followed by the networks that it admits.
fn ports(text: &str, node: &str) -> String {
    let mut words = Vec::new();
    for (port, sources) in filter(&on_hosts(text), node).unwrap_or_default().ports {
        words.push(port.to_string());
        words.extend(sources.iter().map(ToString::to_string));
    }
    words.join(" ")
}

#[test]
fn built_in_recipes_filter_their_ports_without_a_safe_login() {
    let cases = [
        ("memcached/server", "11211"),
        ("rabbitmq/node", "4369 5672 15672 25672"),
        ("cqueue/master", "4369 5672 6379 8080 25672"),
        ("dataavenue/server, dataavenue/storage", "80 8080"),
        ("galaxy/server", "8080"),
        ("registry/mirror", "5000"),
        ("gislab/server", "90 91 1936"),
        ("monitoring/server, monitoring/grafana", "3000 9090"),
        ("swarm/manager", "4789"),
        ("registry/server", ""),
        ("balancer", ""),
    ];
    for (recipes, expected) in cases {
        assert_eq!(
            ports(&format!("groups: {{ a: {{ recipe: [{recipes}], hosts: [a] }} }}"), "a-1"),
            expected,
            "{recipes}"
        );
    }
}

#[test]
fn the_filter_admits_all_nodes_and_comes_before_packages() {
    let file = on_hosts(MONITOR);
    let nodes: Vec<String> = filter(&file, "monitor-1").unwrap().nodes.iter().map(ToString::to_string).collect();
    assert_eq!(nodes, ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(filter(&file, "other-1"), None);
    assert_eq!(file.open_ports(), []);

    let steps = parse_document(rendered(&file, "monitor-1").document.text()).unwrap().steps;
    let position = |id: &str| steps.iter().position(|step| step.id.as_str().contains(id)).expect(id);
    assert!(position(FILE) < position("ensure[muster-port-filter]"));
    assert!(position("ensure[muster-port-filter]") < position("packages"));
}

#[test]
fn the_filter_admits_the_address_from_which_a_node_connects() {
    let file = on_hosts(MONITOR);
    let mut joined = members(&file);
    for (node, member) in joined.0.iter_mut() {
        let addresses = [("eth0", "10.0.0.50"), ("eth0", "10.0.0.2"), ("eth0", "10.0.0.99"), ("docker0", "172.17.0.1")];
        let interfaces = addresses.into_iter().filter(|_| *node == name("other-1")).map(|(interface, address)| {
            muster_types::InterfaceAddress {
                interface: interface.to_owned(),
                address: address.parse().unwrap(),
                prefix: 24,
            }
        });
        member.facts = Some(NodeFacts { interfaces: interfaces.collect(), ..NodeFacts::default() });
        member.values = NodeValues::placeholders("value");
    }

    let document = file.render(&name("monitor-1"), &joined).unwrap().document.text().to_owned();
    assert_eq!(
        ["10.0.0.50", "10.0.0.99", "172.17.0.1"].map(|address| document.contains(address)),
        [true, false, false]
    );
}

#[test]
fn admit_names_other_machines() {
    let admitting = |sources: &str| format!("admit: [{{ port: 9090, from: {sources} }}]\n{MONITOR}");
    let some = admitting("[192.0.2.7/24, '2001:db8::1']");
    assert_eq!(ports(&some, "monitor-1"), "9090 192.0.2.0/24 2001:db8::1/128");
    assert!(on_hosts(&some).open_ports()[0].what.ends_with("from 192.0.2.0/24, 2001:db8::1/128"));

    assert_eq!(filter(&on_hosts(&admitting("everybody")), "monitor-1"), None);
    assert_eq!(on_hosts(&admitting("everybody")).open_ports()[0].port, Some(9090));

    let own = "admit: [{ port: 8000, from: 192.0.2.0/24 }]\ngroups: { a: { hosts: [a], ports: [8000, 8001] } }";
    assert_eq!(ports(own, "a-1"), "8000 192.0.2.0/24");
}

#[test]
fn an_entry_of_admit_without_effect_is_refused() {
    let cases = [
        ("{ port: 9091, from: everybody }", "the port 9091"),
        ("{ port: 22, from: 192.0.2.0/24 }", "the port 22"),
        ("{ port: 9090, from: campus }", "neither a network nor an address"),
        ("{ port: 9090, from: everybody, group: monitr }", "the group `monitr`"),
        ("{ port: 9090 }", "has no `from`"),
        ("{ from: everybody }", "has no `port`"),
    ];
    for (entry, expected) in cases {
        let groups = "groups: { monitor: { recipe: monitoring/server, ports: [22] } }";
        let found = refused(&format!("cluster: lab\nadmit: [{entry}]\n{groups}"));
        assert!(found[0].message.contains(expected), "{found:?}");
    }
}

#[test]
fn the_sources_of_baseline_count_as_admitted() {
    let file = |top: &str, keys: &str| {
        format!(
            "{top}\ngroups: {{ a: {{ recipe: [baseline, monitoring/server, memcached/server], hosts: [a], {keys} }} }}"
        )
    };
    let cases = [
        ("", "", "9090 11211"),
        ("vars: { trusted_networks: [192.0.2.0/24] }", "", "9090 192.0.2.0/24 11211 192.0.2.0/24"),
        ("vars: { ports_from: [192.0.2.0/24] }", "", "9090 192.0.2.0/24 11211"),
        ("vars: { port_sources: [{ port: 11211, from: [192.0.2.0/24] }] }", "", "9090 11211 192.0.2.0/24"),
        ("", "ports: [11211]", "9090"),
        ("admit: [{ port: 5432, from: 192.0.2.0/24 }]", "ports: [5432]", "5432 192.0.2.0/24 9090 11211"),
        ("admit: [{ port: 11211, from: 192.0.2.0/24 }]", "ports: [11211]", "9090 11211 192.0.2.0/24"),
        ("vars: { close_internal_ports: true }", "", "9090 11211"),
        ("vars: { close_internal_ports: false }", "", ""),
        (
            "",
            "vars: { baseline/close_internal_ports: false, ports_from: [10.1.0.0/16] }",
            "9090 10.1.0.0/16 11211 10.1.0.0/16",
        ),
    ];
    for (top, keys, expected) in cases {
        assert_eq!(ports(&file(top, keys), "a-1"), expected, "{top} {keys}");
    }

    let admitted = on_hosts(&file("admit: [{ port: 11211, from: 192.0.2.0/24 }]", ""));
    assert!(
        rendered(&admitted, "a-1").document.text().contains("192.0.2.0/24 meta l4proto { tcp, udp } th dport 11211")
    );
}

#[test]
fn nodes_on_this_machine_have_a_filter_only_with_admit() {
    let groups = "groups: { cache: { recipe: memcached/server, provider: local } }";
    assert_eq!(ports(groups, "cache-1"), "");
    assert_eq!(ports(&format!("admit: []\n{groups}"), "cache-1"), "11211");
}

#[test]
fn a_stored_version_of_an_earlier_release_has_no_filter_but_its_next_file_has() {
    let text = format!("cluster: lab\n{MONITOR}").into_bytes();
    let source = Source { path: "cluster.yaml".to_owned(), text, folder: "/nonexistent".into() };
    let factories: [Arc<dyn Factory>; 2] = [Arc::new(Named("local")), Arc::new(Named("ssh"))];
    let options = Options {
        provider: None,
        image: None,
        name: None,
        agent: None,
        profiles: &[],
        factories: &factories,
        files: &Disk::within(None),
    };
    let mut kept = FormerDefaults::read(&source, &Disk::within(None), &[]).of_stored_version();

    let stored = compile_retaining(source.clone(), &options, &Retained::default(), &kept).unwrap();
    assert_eq!(filter(&stored, "monitor-1"), None);
    assert_eq!(stored.kept_defaults, kept);

    FormerDefaults::end_with_version(&mut kept);
    let next = compile_retaining(source, &options, &Retained::default(), &kept).unwrap();
    assert!(filter(&next, "monitor-1").is_some());
}

#[test]
fn the_node_runs_the_external_checks_of_closed_ports() {
    let health = "health: { outside: { ports: [22, 9090], urls: ['http://a:9090/-/ready'] } }";
    let node =
        rendered(&on_hosts(&format!("groups: {{ a: {{ recipe: monitoring/server, hosts: [a], {health} }} }}")), "a-1");
    let outside = node.outside.unwrap();
    assert_eq!((outside.ports, outside.urls), (vec![22], Vec::new()));
    assert!(node.checks.iter().any(|check| check.kind == CheckKind::Url { url: "http://a:9090/-/ready".to_owned() }));
}

/// All machines have the program at one path, which `ssh_hosts::ports` checks for existing hosts.
#[test]
fn recipes_know_only_one_path_of_the_program() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../recipes")];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs_err::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let text = String::from_utf8_lossy(&fs_err::read(&path).unwrap()).replace("/run/muster/bin/muster", "");
        for other in ["/run/muster/bin", "/usr/local/lib/muster/", "/usr/local/bin/muster "] {
            assert!(!text.contains(other), "{} has {other}", path.display());
        }
    }
}

#[test]
fn baseline_names_a_declared_port_22_that_defeats_admin_from() {
    let openings = |ports: &str, vars: &str| {
        let compiled =
            on_hosts(&format!("groups: {{ a: {{ recipe: baseline, ports: [{ports}], vars: {{ {vars} }} }} }}"));
        compiled.desired(&BTreeMap::new(), &BTreeMap::new())[0].recipes.port_access.openings.len()
    };
    let limited = "admin_from: [192.0.2.0/24]";
    assert_eq!(openings("22", limited), 1);
    assert_eq!(openings("80", limited), 0);
    assert_eq!(openings("22", ""), 0);
    assert_eq!(openings("22", &format!("{limited}, port_sources: [{{ port: 22, from: [192.0.2.0/24] }}]")), 0);
}
