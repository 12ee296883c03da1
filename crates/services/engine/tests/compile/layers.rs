//! Tests includes, profiles, and the sources of secrets.

use std::path::Path;
use std::sync::Arc;

use muster_doc::Diagnostic;
use muster_engine::compile::{Compiled, Options, Rejected, Source, compile};
use muster_files::{Disk, Reach};
use muster_pki::Secrets;
use muster_provider::Factory;
use muster_types::{NodeName, Redacted};

use super::common::{Named, compile_within, members};

/// Compiles the first of some files that stand in one folder.
fn compile_files(files: &[(&str, &str)], profiles: &[&str]) -> Result<Compiled, Rejected> {
    let folder = tempfile::tempdir().expect("a folder");
    for (path, text) in files {
        let path = folder.path().join(path);
        fs_err::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs_err::write(path, text).expect("a file");
    }
    let factories: [Arc<dyn Factory>; 1] = [Arc::new(Named("local"))];
    let profiles: Vec<String> = profiles.iter().map(|name| (*name).to_owned()).collect();
    let (path, text) = files[0];
    let source = Source {
        path: path.to_owned(),
        text: text.into(),
        folder: folder.path().join(path).parent().expect("a folder").to_owned(),
    };
    let options = Options {
        provider: None,
        image: None,
        name: None,
        agent: None,
        profiles: &profiles,
        factories: &factories,
        files: &Disk::within(None),
    };
    compile(source, &options)
}

fn good(result: Result<Compiled, Rejected>) -> Compiled {
    result.unwrap_or_else(|rejected| {
        panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
    })
}

fn document(compiled: &Compiled, node: &str) -> String {
    let node = NodeName::new(node).expect("a name");
    compiled.render(&node, &members(compiled)).expect("a document").document.text().to_owned()
}

fn messages(result: Result<Compiled, Rejected>) -> Vec<String> {
    let rejected = result.expect_err("refused");
    let place = |found: &Diagnostic| match found.span {
        Some(span) => format!("{}:{} ", rejected.sources.name(span.source), rejected.sources.line_column(span).0),
        None => String::new(),
    };
    rejected.diagnostics.iter().map(|found| format!("{} {}{}", found.code, place(found), found.message)).collect()
}

#[test]
fn what_is_included_lies_below_the_file() {
    let compiled = good(compile_files(
        &[
            (
                "cluster.yaml",
                "cluster: a\ninclude: [shared/base.yaml, more.yaml]\nvars: { own: file }\ngroups: { web: { count: 2 } }\n",
            ),
            (
                "shared/base.yaml",
                "include: deeper.yaml\nvars: { own: base, base: base, deep: base }\n\
                                  groups: { web: { count: 1, files: { /motd: { template: motd.j2 } } } }\n",
            ),
            ("shared/deeper.yaml", "vars: { deep: deeper, deepest: deeper }\n"),
            ("shared/motd.j2", "{{ vars.own }} {{ vars.base }} {{ vars.deep }} {{ vars.deepest }}"),
            ("more.yaml", "vars: { base: more }\ngroups: { db: { } }\n"),
        ],
        &[],
    ));
    let names: Vec<&str> = compiled.spec.groups.iter().map(|group| group.name.as_str()).collect();
    assert_eq!(names, ["web", "db"]);
    assert_eq!(compiled.spec.groups[0].population.bounds().min, 2);
    // A path is seen from the folder of the file that names it.
    assert!(document(&compiled, "web-1").contains("file more base deeper"), "{}", document(&compiled, "web-1"));
}

#[test]
fn profiles_lie_above_the_file_in_their_order() {
    let text = "cluster: a\ngroups: { web: { count: 4, vars: { x: file } } }\nprofiles:\n  small: { groups: { web: { count: 1 } } }\n  \
                other: { groups: { web: { count: 2, vars: { x: other } }, db: } }\n";
    let counts = |profiles: &[&str]| {
        let compiled = good(compile_files(&[("cluster.yaml", text)], profiles));
        compiled.spec.groups.iter().map(|group| group.population.bounds().min).collect::<Vec<_>>()
    };
    assert_eq!(counts(&[]), [4]);
    assert_eq!(counts(&["small"]), [1]);
    assert_eq!(counts(&["small", "other"]), [2, 1]);
    assert_eq!(counts(&["other", "small"]), [1, 1]);
    assert_eq!(messages(compile_files(&[("cluster.yaml", text)], &["smal"])), ["M0334 the file has no profile `smal`"]);
}

#[test]
fn invalid_layers_are_reported_with_their_place() {
    let reported = messages(compile_files(
        &[
            (
                "cluster.yaml",
                "cluster: a\ninclude:\n  - none.yaml\n  - loop.yaml\n  - list.yaml\n  - bad.yaml\ngroups: { web: }\nprofiles: { x: 1 }\n",
            ),
            ("loop.yaml", "include: loop.yaml\n"),
            ("list.yaml", "- a\n"),
            ("bad.yaml", "vars: { a: 1 }\nvars: { b: 2 }\n"),
        ],
        &[],
    ));
    for expected in [
        "M0335 cluster.yaml:3 `none.yaml` cannot be included: there is no such file",
        "M0335 loop.yaml:1 `loop.yaml` includes itself",
        "M0335 cluster.yaml:5 `list.yaml` contains a list instead of keys of a cluster file",
        "M0103 bad.yaml:2",
        "M0201 cluster.yaml:8 the profile `x` must be a mapping, but it is a single value",
    ] {
        assert!(reported.iter().any(|reported| reported.starts_with(expected)), "{expected}\nin {reported:#?}");
    }
}

#[test]
fn secrets_are_references_that_templates_see_by_name() {
    let text = "cluster: a\nsecrets:\n  token: env:TOKEN\n  key: { file: key.pem }\ngroups:\n  web:\n    files: { /token: \"{{ secrets.token }} {{ \
                secrets.key }}\" }\n    health: { mysqldbs: [{ name: app, user: u, pass: \"{{ secrets.token }}\" }] }\n";
    let mut compiled = good(compile_files(&[("cluster.yaml", text)], &[]));
    assert!(document(&compiled, "web-1").contains("<secret token> <secret key>"));
    let brought = ["token", "key"].map(|name| (name.to_owned(), Redacted::new(format!("the {name} itself"))));
    compiled.give_secrets(Secrets::from_iter(brought));
    assert!(document(&compiled, "web-1").contains("the token itself the key itself"));
    assert_eq!(compiled.secrets().len(), 2);
    let rendered = compiled.render(&NodeName::new("web-1").expect("a name"), &members(&compiled)).expect("a document");
    let login = rendered.checks.iter().map(|check| format!("{:?}", check.kind)).find(|kind| kind.contains("Mysql"));
    assert!(login.is_some_and(|login| login.contains("[redacted]")), "a password is not shown");
}

#[test]
fn a_secret_in_the_file_is_refused_and_not_shown() {
    let text = "cluster: a\nsecrets:\n  one: hunter2\n  two: \"swordfish: 1\"\n  no-name: env:A\n  slurm/key: env:A\n\
                groups: { web: { } }\n";
    let Err(rejected) = compile_files(&[("cluster.yaml", text)], &[]) else { panic!("it was taken") };
    let codes: Vec<&str> = rejected.diagnostics.iter().map(|found| found.code).collect();
    assert_eq!(codes, ["M0331", "M0331", "M0301", "M0332"]);
    let reported = muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100);
    assert!(
        reported.contains("one: *******") && !reported.contains("hunter2") && !reported.contains("swordfish"),
        "{reported}"
    );
    assert!(Path::new("cluster.yaml").is_relative() && reported.contains("cluster.yaml:3"), "{reported}");
}

/// An uploaded file can refer to files uploaded with it, and to nothing else of this machine: neither by a path from `/`, nor by
/// `..`, nor by a link.
#[test]
fn files_from_elsewhere_reach_each_other_only() {
    let place = tempfile::tempdir().unwrap();
    let root = place.path().join("sent");
    let folder = root.join("home/user");
    fs_err::create_dir_all(&folder).unwrap();
    fs_err::write(place.path().join("secret"), "secret").unwrap();
    fs_err::write(root.join("home/notes"), "sent along").unwrap();
    std::os::unix::fs::symlink("../../../secret", folder.join("link")).unwrap();
    let secret = place.path().join("secret").display().to_string();
    let read = |source: &str, mounts: bool| {
        let text = format!("cluster: x\ngroups:\n  a:\n    files: {{ /x: {{ source: {source} }} }}\n");
        let reach = Reach { root: root.clone(), mounts };
        compile_within(Some(reach), &folder, "c.yaml", text.as_bytes(), None, &["local"])
    };
    for sent in ["../notes", "/home/notes"] {
        assert!(read(sent, false).is_ok(), "{sent}");
    }
    for other in [secret.as_str(), "../../../secret", "link", "/etc/passwd", "no-such-file"] {
        let Err(rejected) = read(other, true) else { panic!("{other} was read") };
        let said = muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100);
        assert!(said.contains("there is no such file"), "{said}");
    }
    let mounts = |mounts: bool| {
        let text = b"cluster: x\ngroups:\n  a:\n    mounts: { /srv/site: /usr }\n";
        let reach = Reach { root: root.clone(), mounts };
        compile_within(Some(reach), &folder, "c.yaml", text, None, &["local"]).is_ok()
    };
    assert_eq!([mounts(true), mounts(false)], [true, false]);
}
