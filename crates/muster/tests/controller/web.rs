//! Runs the tests of the web interface, which are in `web/test`, in Chromium with real nodes.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Running, count, figure, require_nodes, skipped};

use crate::new_sandbox;
use crate::openapi::ROOT;

/// The argument of scripts whose nodes start from an image.
const WITH_IMAGES: &str = "images";

fn run(script: &str, arguments: &[&str]) {
    let web = Path::new(ROOT).join("web");
    if !web.join("node_modules").exists() {
        skipped("the libraries of the web interface are missing: run `cargo xtask setup`");
    }
    require_nodes();
    let sandbox = new_sandbox();
    let mut node = Command::new("node");
    if arguments == [WITH_IMAGES] {
        let images = muster_testkit::images();
        node.env("MUSTER_IMAGES", images.join("images")).env("XDG_CACHE_HOME", images.join("cache"));
    } else {
        node.env_remove("MUSTER_IMAGES");
    }
    node.arg(script).arg(sandbox.program()).arg(sandbox.root()).args(arguments).current_dir(web);
    let output = Running::start(node).wait_within(Duration::from_mins(count(10, 90))).success();
    for (name, value) in output.stdout.lines().filter_map(|line| line.strip_prefix("figure: ")?.split_once(' ')) {
        figure(name, value);
    }
}

#[test]
#[ignore = "soak long"]
fn operators_manage_a_cluster_in_the_browser() {
    run("test/journey.js", &[]);
}

#[test]
#[ignore = "soak web"]
fn only_operators_use_a_desktop_and_read_journals_in_the_browser() {
    run("test/desktop.js", &[WITH_IMAGES]);
}

#[test]
#[ignore = "soak long"]
fn a_busy_page_of_500_nodes_does_not_grow() {
    run("test/busy.js", &[count("0", "12")]);
}

#[test]
fn operators_find_failed_services_and_volumes_in_the_browser() {
    run("test/resources.js", &[]);
}

#[test]
#[ignore = "soak long"]
fn the_manual_builds_without_a_broken_link_and_can_be_searched() {
    let (python, site) = (Path::new(ROOT).join("target/tools/mkdocs/bin/python"), tempfile::tempdir().unwrap());
    if !python.exists() {
        skipped("MkDocs is missing: run `cargo xtask setup`");
    }
    let mut build = Command::new(python);
    build.args("-B -m mkdocs build --strict -f .config/mkdocs.yml -d".split(' ')).arg(site.path()).current_dir(ROOT);
    Running::start(build).wait_within(Duration::from_mins(10)).success();
    run("test/manual.js", &[crate::utf8(site.path())]);
}
