//! Describes hosts in memory, and compares them.

mod entries;
mod groups;
mod systems;

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use muster_types::NodeName;

use crate::accounts::{AccountFiles, add_keys};
use crate::packages::{PackagedFiles, add_dpkg_status};
use crate::{
    Declaration, Extent, Finding, FoundContent, FoundPath, Kind, NodeState, OwnNames, Recorder, Snapshot, Subjects,
    compare_group, digest, lines, paths,
};

#[derive(Clone)]
struct Host {
    number: usize,
    /// The mode and the content of each path. `-> TARGET` is a link, and `/` a folder.
    paths: BTreeMap<String, (u32, String)>,
    /// The status and the version of each package.
    packages: BTreeMap<String, String>,
    conffiles: Vec<(&'static str, &'static str, &'static str)>,
    root_keys: String,
    declared: Subjects<Declaration>,
    unreadable: Option<&'static str>,
    baseline: Option<Snapshot>,
}

/// Hosts `a1`, `a2`… after their first `up`.
fn hosts<const COUNT: usize>() -> [Host; COUNT] {
    std::array::from_fn(|index| Host::new(index + 1))
}

impl Host {
    fn new(number: usize) -> Self {
        let mut host = Self {
            number,
            paths: BTreeMap::new(),
            packages: BTreeMap::new(),
            conffiles: Vec::new(),
            root_keys: "ssh-ed25519 AAAAone ada@laptop\n".to_owned(),
            declared: Subjects::default(),
            unreadable: None,
            baseline: None,
        };
        host.write("/etc/passwd", "root:x:0:0::/root:/bin/sh\npostgres:x:105:110::/var/lib/postgresql:/bin/sh\n");
        host.append("/etc/passwd", "ada:x:1000:1000::/home/ada:/bin/sh\nbob:x:1001:1001::/home/bob:/bin/sh\n");
        host.write("/etc/shadow", "root:*:1::::::\npostgres:!:1::::::\nada:$y$one:1:0:99999:7:::\nbob:!:1::::::\n");
        host.write("/etc/group", "root:x:0:\nsudo:x:27:ada\npostgres:x:110:\nada:x:1000:\nbob:x:1001:\n");
        host.write("/etc/machine-id", &format!("{number:032}\n"));
        host.write("/etc/ssh/ssh_host_ed25519_key", &format!("key {number}"));
        host.write("/etc/hosts", &format!("127.0.1.1 a{number}\n10.0.0.{number} a{number}\n"));
        host.write("/etc/motd", "hello\n");
        host.write("/etc/systemd/system/multi-user.target.wants/nginx.service", "-> /lib/systemd/system/nginx.service");
        host.write("/etc/rc2.d/S01nginx", "-> ../init.d/nginx");
        host.install("nginx", "1.22", "/etc/nginx/nginx.conf", "worker_processes 1;\n");
        host.up();
        host
    }

    fn write(&mut self, path: &str, content: &str) {
        self.paths.insert(path.to_owned(), (0o644, content.to_owned()));
    }

    fn append(&mut self, path: &str, line: &str) {
        self.paths.get_mut(path).unwrap().1.push_str(line);
    }

    fn replace(&mut self, path: &str, old: &str, new: &str) {
        let (_, content) = self.paths.get_mut(path).unwrap();
        assert!(content.contains(old), "{content}");
        *content = content.replace(old, new);
    }

    fn install(&mut self, package: &'static str, version: &str, path: &'static str, content: &'static str) {
        self.packages.insert(package.to_owned(), format!("Status: install ok installed\nVersion: {version}"));
        self.conffiles.push((package, path, content));
        self.write(path, content);
    }

    fn declare(&mut self, kind: Kind, name: &str, digest: &str, extent: Extent) {
        self.declared.insert(kind, name, Declaration { digest: digest.to_owned(), extent });
    }

    /// Ends a run that has changed the host.
    fn up(&mut self) {
        self.baseline = Some(self.snapshot(None, &PackagedFiles::default()));
    }

    fn dpkg_status(&self) -> String {
        let paragraph = |(name, fields): (&String, &String)| {
            let own = self.conffiles.iter().filter(|(package, ..)| package == name);
            let lines = own.map(|(_, path, content)| format!(" {path} {}\n", hex::encode(Md5::digest(content))));
            format!(
                "Package: {name}\n{fields}\nConffiles:\n{}Description: a\n /etc/motd b\n\n",
                lines.collect::<String>()
            )
        };
        self.packages.iter().map(paragraph).collect()
    }

    fn snapshot(&self, own_names: Option<&OwnNames>, packaged: &PackagedFiles) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let text = |path: &str| self.paths[path].1.clone();
        AccountFiles { passwd: text("/etc/passwd"), shadow: text("/etc/shadow"), group: text("/etc/group") }
            .add_to(&mut snapshot);
        add_keys(&mut snapshot, "root", &self.root_keys, |key| Some(format!("SHA256:{}", &key[4..])));
        add_dpkg_status(&mut snapshot, &self.dpkg_status());
        if let Some(path) = self.unreadable {
            snapshot.add_gap(&Kind::OF_PATHS, path, "it cannot be read".to_owned());
        }

        let recorder = Recorder { own_names, packaged, has_unit_file: &|unit| unit == "nginx.service" };
        for (path, (mode, text)) in self.paths.iter().filter(|(path, _)| !paths::is_left_out(path)) {
            let content = match text.strip_prefix("-> ") {
                Some(target) => FoundContent::Link(target),
                None if text == "/" => {
                    FoundContent::Folder { is_empty: !self.paths.keys().any(|it| it.starts_with(&format!("{path}/"))) }
                }
                None => FoundContent::File(text.as_bytes()),
            };
            recorder
                .record(&mut snapshot, &FoundPath { path, mode: *mode, owner: "root:root", content, is_late: false });
        }
        snapshot
    }

    fn state(&self) -> (NodeName, NodeState) {
        let name = format!("a{}", self.number);
        let mut packaged = PackagedFiles::default();
        packaged.add_dpkg_conffiles(&self.dpkg_status());
        let now = self.snapshot(Some(&OwnNames::new([name.clone(), format!("10.0.0.{}", self.number)])), &packaged);
        let changes = self.baseline.as_ref().map(|baseline| now.changes_since(baseline));

        let sent = serde_json::to_string(&NodeState { now, changes, declared: self.declared.clone() }).unwrap();
        (name.parse().unwrap(), serde_json::from_str(&sent).unwrap())
    }
}

fn findings_with(hosts: &[Host], private_digest: &dyn Fn(&[u8]) -> String) -> Vec<Finding> {
    compare_group(&"web".parse().unwrap(), &hosts.iter().map(Host::state).collect::<Vec<_>>(), private_digest)
}

/// The lines of the report, with `#` for each digest.
fn report(hosts: &[Host]) -> Vec<String> {
    let findings = findings_with(hosts, &|_| "#".to_owned());
    lines(&findings).into_iter().map(|line| format!("{} {}", line.nodes, line.text)).collect()
}

#[track_caller]
fn assert_clean(hosts: &[Host]) {
    assert_eq!(report(hosts), [""; 0]);
}

#[test]
fn a_report_has_no_secret_and_no_digest_that_a_reader_could_compute() {
    let mut hosts = hosts::<2>();
    hosts[0].write("/etc/pin", "4711\n");
    hosts[0].write("/etc/same-pin", "4711\n");
    hosts[0].write("/var/spool/cron/crontabs/ada", "@daily dump -p4711\n");
    hosts[0].write("/etc/sudoers.d/ada", "ada ALL=/bin/dump \\\n p4711 a=b\n");
    hosts[0].root_keys.push_str("command=\"dump -p4711\" ssh-ed25519 AAAAtwo\n");
    hosts[0].replace("/etc/shadow", "$y$one", "$y$4711");

    let keyed = |key: &str| findings_with(&hosts, &|text| digest(&[key.as_bytes(), text].concat()));
    let findings = keyed("one");
    let json = serde_json::to_string(&findings).unwrap();
    assert!(!json.contains("4711") && !json.contains(&digest(b"4711\n")[..8]), "{json}");
    assert_eq!(findings.len(), 6);
    assert!(findings.iter().zip(keyed("two")).all(|(one, other)| one.variants[0].state != other.variants[0].state));
    assert_ne!(findings[4].variants[0].state, findings[5].variants[0].state);
}
