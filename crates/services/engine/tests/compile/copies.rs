//! Tests how trees and large files become steps that name their content by hash.

use std::path::Path;

use muster_cloudinit::content::EntryKind;
use muster_cloudinit::{Copied, CopyForm};
use muster_engine::compile::Compiled;
use tempfile::TempDir;

use super::common::{compile_in, rendered};

const SITE: &str = "mkdir -p site/pages; echo home > site/index.html; echo about > site/pages/about.html";
const TREE: &str = "files: { /srv/site: { source: site } }";

fn run(folder: &Path, script: &str) {
    let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(folder).status();
    assert!(status.expect("there is a shell").success(), "{script}");
}

fn prepared(script: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    run(folder.path(), script);
    folder
}

fn compile_group(folder: &TempDir, keys: &str) -> Compiled {
    let text = format!("cluster: shop\ngroups:\n  a: {{ {keys} }}\n");
    compile_in(folder.path(), "cluster.yaml", text.as_bytes(), None, &["local"]).unwrap_or_else(|rejected| {
        panic!("{}", muster_doc::report(&rejected.diagnostics, &rejected.sources, false, 100))
    })
}

fn copies(folder: &TempDir, keys: &str) -> Vec<Copied> {
    rendered(&compile_group(folder, keys), "a-1").document.copies().cloned().collect()
}

#[test]
fn a_tree_keeps_its_inner_links_its_empty_folders_and_any_name() {
    let folder = prepared(&format!(
        r#"{SITE}; mkdir site/empty site/.git; touch site/.git/HEAD "$(printf 'site/caf\351')"; echo far > outside
        ln -s pages/about.html site/inner; ln -s ../outside site/outer"#
    ));
    let compiled = compile_group(&folder, TREE);
    let [scan] = &compiled.copies.values().collect::<Vec<_>>()[..] else { panic!("not one copy") };
    let manifest = compiled.content_source().manifest(scan.root.content).expect("a tree");
    let kind = |path: &[u8]| manifest.get(path).map(|entry| entry.kind.clone());
    assert_eq!(kind(b"inner"), Some(EntryKind::Link(b"pages/about.html".to_vec())));
    assert_eq!(kind(b"empty"), Some(EntryKind::Folder));
    assert!(matches!(kind(b"outer"), Some(EntryKind::File { .. })));
    assert!(matches!(kind(b"caf\xe9"), Some(EntryKind::File { .. })));
    assert_eq!(kind(b".git"), None);
    assert_eq!(copies(&folder, TREE)[0].form, CopyForm::Tree { count: 4, bytes: 15 });
}

#[test]
fn the_document_changes_with_a_tree_but_does_not_grow_with_it() {
    let folder = prepared(SITE);
    let text = || rendered(&compile_group(&folder, TREE), "a-1").document.text().to_owned();
    let first = text();
    assert_eq!(text(), first);

    run(folder.path(), "cd site; seq 3000 | xargs truncate -s 100");
    let second = text();
    assert!(second != first && second.len() < first.len() + 20, "{second}");
}

#[test]
fn later_entries_take_single_files_from_a_tree() {
    let folder = prepared(&format!("{SITE}; echo kept > site/kept"));
    let keys = "files: { /srv/site: { source: site }, /srv/site/index.html: other, \
                /srv/site/pages/about.html: { absent: true } }";
    let [tree] = &copies(&folder, keys)[..] else { panic!("not one copy") };
    assert_eq!(tree.except, ["/srv/site/index.html", "/srv/site/pages/about.html"]);
    assert_eq!(tree.form, CopyForm::Tree { count: 1, bytes: 5 });
}

#[test]
fn a_tree_follows_each_and_when() {
    let keys = r#"files: { "/srv/{{ item }}": { source: site, each: [one, two] },
        /srv/never: { source: site, when: is_wanted } }, vars: { is_wanted: false }"#;
    let paths: Vec<String> = copies(&prepared(SITE), keys).into_iter().map(|copy| copy.path).collect();
    assert_eq!(paths, ["/srv/one", "/srv/two"]);
}

#[test]
fn only_a_large_file_is_a_copy() {
    let folder = prepared("truncate -s 64K small; truncate -s 20M large");
    let found = copies(&folder, "files: { /srv/small: { source: small }, /srv/large: { source: large } }");
    let [large] = &found[..] else { panic!("{found:?}") };
    assert_eq!((large.path.as_str(), large.form, large.content.size), ("/srv/large", CopyForm::File, 20 << 20));
}

#[test]
fn a_watched_folder_changes_only_with_its_own_files() {
    let folder = prepared(SITE);
    let keys = format!(
        "{TREE}, cloud_init: {{ muster: {{ reload: [{{ name: web, files: [/srv/site/pages], command: 'true' }}] }} }}"
    );
    let sum = || copies(&folder, &keys)[0].watched["/srv/site/pages"];
    let first = sum();
    run(folder.path(), "echo edited > site/index.html");
    assert_eq!(sum(), first);
    run(folder.path(), "echo edited > site/pages/about.html");
    assert_ne!(sum(), first);
}

#[test]
fn files_that_give_access_or_that_pip_installs_stay_in_the_document() {
    let folder = prepared(
        "mkdir -p etc/sudoers.d app; echo '%ops ALL=(ALL) ALL' > etc/sudoers.d/ops; echo hello > etc/motd
        truncate -s 100K app/small.whl; truncate -s 5M app/large.whl",
    );
    let keys = "files: { /etc: { source: etc }, /opt/app: { source: app }, \
                /opt/env: { pip: [/opt/app/small.whl, /opt/app/large.whl] } }";
    let document = rendered(&compile_group(&folder, keys), "a-1").document;
    assert!(document.file("/etc/sudoers.d/ops").is_some() && document.file("/opt/app/small.whl").is_some());
    let app = document.copies().find(|copy| copy.path == "/opt/app").expect("a tree");
    assert!(app.watched.contains_key("/opt/app/large.whl"), "{app:?}");
}

#[test]
fn a_recipe_has_binary_files_and_many_others() {
    let folder = prepared(
        r"mkdir -p recipes/app/pages; cd recipes/app; printf '\211PNG\377' > logo.png; seq 300 | (cd pages; xargs touch)
        echo 'files: { /srv/logo.png: { source: logo.png }, /srv/pages: { source: pages } }' > recipe.yaml",
    );
    let document = rendered(&compile_group(&folder, "recipe: app"), "a-1").document;
    let paths: Vec<&str> = document.copies().map(|copy| copy.path.as_str()).collect();
    assert_eq!(paths, ["/srv/logo.png"]);
    assert!(document.file("/srv/pages/300").is_some());
}

#[test]
fn a_watcher_of_a_link_depends_on_its_target_and_on_nothing_else() {
    let folder = prepared(&format!("{SITE}; cd site; ln -s pages current; mkdir on; ln -s ../current/about.html on/a"));
    for watched in ["on", "on/a", "current", "current/about.html"] {
        let keys = format!("{TREE}, units: {{ web: {{ files: [/srv/site/{watched}] }} }}");
        let hash = || rendered(&compile_group(&folder, &keys), "a-1").document.steps.last().unwrap().hash.clone();
        let first = hash();
        run(folder.path(), "echo more >> site/index.html");
        assert_eq!(hash(), first, "{watched}");
        run(folder.path(), "echo more >> site/pages/about.html");
        assert_ne!(hash(), first, "{watched}");
    }
}

#[test]
fn a_copied_script_with_the_line_ends_of_windows_is_refused() {
    let folder = prepared(r"mkdir site; printf '#!/bin/sh\r\ntrue\r\n' > site/run.sh");
    let found = compile_group(&folder, TREE).objections(|| None);
    let [one] = &found[..] else { panic!("{found:#?}") };
    assert!(one.message.contains("/srv/site/run.sh") && one.message.contains("CRLF"), "{one:#?}");
}

#[test]
fn a_tree_with_followed_links_lets_other_entries_lie_behind_them() {
    let folder = prepared(&format!("{SITE}; echo more > site/pages/more; ln -s pages site/now"));
    let keys = "files: { /srv/site: { source: site, follow_links: true }, /srv/site/now/more: own }";
    let [tree] = &copies(&folder, keys)[..] else { panic!("not one copy") };
    assert!(tree.follows_links && tree.except == ["/srv/site/now/more"], "{tree:?}");
    assert_eq!(tree.form, CopyForm::Tree { count: 4, bytes: 22 });
}

#[test]
fn a_large_tree_below_etc_has_only_the_files_that_muster_reads_in_the_document() {
    let folder = prepared("mkdir -p etc/site etc/systemd; touch etc/site/page etc/systemd/journald.conf");
    let has_steps = || {
        let document = rendered(&compile_group(&folder, "files: { /etc: { source: etc } }"), "a-1").document;
        ["/etc/site/page", "/etc/systemd/journald.conf"].map(|path| document.file(path).is_some())
    };
    assert_eq!(has_steps(), [true, true]);
    run(folder.path(), "cd etc/site; seq 400 | xargs truncate -s 50000");
    assert_eq!(has_steps(), [false, true]);
}
