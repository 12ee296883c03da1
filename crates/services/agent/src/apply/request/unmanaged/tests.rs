//! Observes a folder in the place of a node.

use std::time::{Duration, SystemTime};

use muster_program::{Program, command};
use muster_unmanaged::accounts::Names;
use muster_unmanaged::packages::PackagedFiles;
use muster_unmanaged::{Extent, Kind, PathType, Recorder, Snapshot};

use super::walk::{LIMITS, Limits, Size, Walk};
use super::{chosen_path, declared, forget_ended_access, observer};
use crate::apply::steps::Machine;

struct Node {
    machine: Machine,
    _folder: tempfile::TempDir,
}

impl Node {
    fn new(script: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = Self { machine: Machine::new(folder.path().to_owned(), "a1".parse().unwrap()), _folder: folder };
        node.run("mkdir -p etc usr/bin; echo root:x:0:0::/root:/bin/sh >etc/passwd; echo root:x:0: >etc/group");
        node.run(script);
        node
    }

    fn run(&self, script: &str) {
        let mut shell = command("sh", &["-ec", &format!("umask 022; {script}")]);
        shell.current_dir(self.machine.root());
        let finished = Program::new(shell, Duration::from_mins(1)).run_blocking().unwrap();
        assert!(finished.is_success(), "{}", finished.first_error());
    }

    fn changes_since(&self, baseline: &Snapshot) -> Vec<String> {
        let now = observer::for_comparison(&self.machine);
        let mut changes = now.changes_since(baseline);
        forget_ended_access(&self.machine, &mut changes, &now);
        changes.iter().map(|(_, name, _)| name.to_owned()).collect()
    }
}

#[test]
fn a_huge_folder_is_unknown_and_hides_nothing_else() {
    let node = Node::new(
        "mkdir -p etc/deep/a etc/deep/b etc/flat; touch etc/deep/a/1 etc/deep/a/2 etc/deep/b/1 etc/deep/b/2 etc/deep/b/3 etc/deep/b/4
         touch etc/flat/1 etc/flat/2 etc/flat/3 etc/flat/4 etc/flat/5 etc/flat/6 etc/flat/7 etc/flat/8 etc/flat/9
         mkfifo etc/pipe; ln -s / etc/root; truncate -s 100G etc/sparse; touch \"$(printf 'etc/x\\377')\"",
    );
    let recorder = Recorder { own_names: None, packaged: &PackagedFiles::default(), has_unit_file: &|_| false };
    let limits = Limits { branch: Size { entries: 8, ..LIMITS.branch }, ..LIMITS };
    let mut snapshot = Snapshot::default();
    Walk { machine: &node.machine, recorder, names: Names::default(), run_ended: None, limits }
        .add_places(&mut snapshot);

    let names: Vec<&str> = snapshot.entries.iter().map(|(_, name, _)| name).collect();
    assert_eq!(names, ["/etc", "/etc/group", "/etc/passwd", "/etc/pipe", "/etc/root", "/etc/sparse", "/etc/x\u{fffd}"]);
    assert_eq!(snapshot.gaps.iter().map(|gap| gap.within.as_str()).collect::<Vec<_>>(), ["/etc/deep", "/etc/flat"]);
}

#[test]
fn a_file_that_changes_before_the_baseline_is_taken_counts_as_changed() {
    let node = Node::new("echo one >etc/early");
    let baseline = observer::after_run(&node.machine, SystemTime::now());
    assert_eq!(node.changes_since(&baseline), [""; 0]);

    let late = observer::after_run(&node.machine, SystemTime::UNIX_EPOCH);
    assert!(node.changes_since(&late).contains(&"/etc/early".to_owned()));
}

#[test]
fn packages_are_unknown_if_rpm_fails() {
    let node = Node::new("printf '#!/bin/sh\\necho nginx 1.20-1\\n' >usr/bin/rpm; chmod 755 usr/bin/rpm");
    let baseline = observer::after_run(&node.machine, SystemTime::now());
    assert!(baseline.entries.get(Kind::Package, "nginx").is_some() && baseline.gaps.is_empty(), "{baseline:?}");

    node.run("printf '#!/bin/sh\\necho damaged database >&2; exit 1\\n' >usr/bin/rpm");
    assert_eq!(node.changes_since(&baseline), [""; 0]);
    assert_eq!(
        observer::for_comparison(&node.machine).gaps[0].reason,
        "its packages cannot be listed: damaged database"
    );
}

#[test]
fn access_that_muster_has_ended_is_no_change() {
    let node = Node::new("echo ada:x:1000:0::/home/ada:/bin/sh >>etc/passwd; echo sudo:x:27:ada,bob >>etc/group");
    let baseline = observer::after_run(&node.machine, SystemTime::now());
    node.machine.barred.lock().accounts.insert("ada".to_owned());
    node.run("echo 'ada:!:1:::::1:' >etc/shadow; sed -i s/ada,bob// etc/group");
    assert_eq!(node.changes_since(&baseline), ["bob in sudo", "/etc/shadow"]);
}

#[test]
fn only_a_text_that_everybody_can_read_leaves_the_node() {
    let node = Node::new(
        "mkdir -m 750 etc/closed; ln -s closed etc/link
         for name in open private closed/file; do echo text >etc/$name; done; chmod 640 etc/private",
    );
    let found = |path| chosen_path::read(&node.machine, path).unwrap().found;
    assert_eq!(found("/etc/open"), PathType::PublicText("text\n".to_owned()));
    for path in ["/etc/private", "/etc/closed/file", "/etc/link/file"] {
        assert!(matches!(found(path), PathType::File(_)), "{path}");
    }
    assert_eq!((found("/etc/link"), found("/etc/none")), (PathType::Link("closed".to_owned()), PathType::Absent));
}

#[test]
fn a_document_declares_its_files_accounts_and_packages() {
    let node = Node::new("");
    let subjects = |text: &str| {
        let document = format!(
            "packages: [htop]\nusers: [{{name: ada, groups: [adm], sudo: ALL}}]\nwrite_files: [{{path: /etc/a, content: {text}}}]"
        );
        declared::subjects(&node.machine, &muster_cloudinit::parse_document(&document).unwrap().steps)
    };
    let (one, other) = (subjects("one"), subjects("other"));
    let differing = one.iter().filter(|(kind, name, declaration)| other.get(*kind, name) != Some(declaration));
    assert_eq!(differing.map(|(_, name, it)| (name, it.extent)).collect::<Vec<_>>(), [("/etc/a", Extent::Whole)]);

    let names: Vec<&str> = one.iter().map(|(_, name, _)| name).collect();
    assert_eq!(names, ["ada", "adm", "ada in adm", "htop", "/etc/a", "/etc/sudoers.d/90-muster-ada"]);
}
