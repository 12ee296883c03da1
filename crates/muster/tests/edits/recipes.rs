//! Runs the scenarios `edit`, `remove` and `upgrade` of built-in recipes, and compares them with the known failures.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Running, Sandbox, require_nodes};

use crate::known::{self, KNOWN};
use crate::laws::{Violation, items};

const LIST: &str = "known-recipe-failures.toml";

macro_rules! since {
    ($release:literal: $($recipe:ident)*) => {
        $(#[test]
        #[ignore = "soak edits"]
        fn $recipe() {
            assert_fails_only_as_known(stringify!($recipe), $release, "edit,remove,upgrade");
        })*
    };
}

since! { "9ac127e": registry }
since! {
    "ad2c402": balancer baseline cqueue galera gislab gluster hello logs memcached
    monitoring nfs openvpn proxy rabbitmq spark swarm
}

/// It has no variables to edit.
#[test]
#[ignore = "soak edits"]
fn dataavenue() {
    assert_fails_only_as_known("dataavenue", "ad2c402", "remove,upgrade");
}

/// All scenarios together would take too long for these two recipes.
#[test]
#[ignore = "soak edits"]
fn galaxy_edits() {
    assert_fails_only_as_known("galaxy", "ad2c402", "edit,upgrade");
}

#[test]
#[ignore = "soak edits"]
fn galaxy_removal() {
    assert_fails_only_as_known("galaxy", "ad2c402", "remove");
}

#[test]
#[ignore = "soak edits"]
fn kubernetes_edits() {
    assert_fails_only_as_known("kubernetes", "ad2c402", "edit,upgrade");
}

#[test]
#[ignore = "soak edits"]
fn kubernetes_removal() {
    assert_fails_only_as_known("kubernetes", "ad2c402", "remove");
}

/// `release` is the commit from whose version of the recipe the upgrade starts.
fn assert_fails_only_as_known(recipe: &str, release: &str, scenarios: &str) {
    require_nodes();
    let sandbox = Sandbox::new(crate::program()).with_images();
    let sandbox = if recipe == "kubernetes" { muster_testkit::kubernetes::with_programs(sandbox) } else { sandbox };
    let mut export = Command::new("bash");
    export.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    export.args(["-o", "pipefail", "-c", r#"git archive "$0" "recipes/$1" | tar -xC "$2""#, release, recipe]);
    export.arg(sandbox.root());
    Running::start(export).wait().success();

    let from = if scenarios.contains("upgrade") { format!(" --from ../recipes/{recipe}") } else { String::new() };
    let line = format!("recipe test {recipe} --only {scenarios}{from} --json");
    let output = sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(Duration::from_mins(45));
    let report = output.json();
    assert_eq!(items(&report["scenarios"]).count(), 1 + scenarios.split(',').count(), "{output}");

    let mut violations = Vec::new();
    for scenario in items(&report["scenarios"]) {
        assert_eq!(scenario["failure"].is_null(), items(&scenario["findings"]).next().is_none(), "{output}");
        for finding in items(&scenario["findings"]) {
            let words = [&scenario["scenario"], &finding["code"], &finding["subject"]].map(|word| word.as_str());
            violations.push(Violation {
                summary: format!("{recipe}: {}", words.into_iter().flatten().collect::<Vec<_>>().join(" ")),
                details: finding.to_string(),
                steps: 0,
                circumstances: BTreeSet::new(),
            });
        }
    }
    muster_testkit::figure("violations", violations.len());

    let new: Vec<&Violation> = violations.iter().filter(|violation| known::entry_for(violation).is_none()).collect();
    assert!(new.is_empty(), "these violations are not in {LIST}: {new:#?}");

    // Of a recipe that is tested in two parts, the removal has to show the known failures and to need all of `ignore`.
    // The program itself reports unused entries only after all scenarios.
    if scenarios == "remove" {
        let unmatched = &report["unmatched_ignore"];
        assert!(unmatched.is_null(), "these entries of `ignore` match nothing: {unmatched}");
    }
    if scenarios.contains("remove") {
        for entry in KNOWN.iter().filter(|entry| entry.recipe.as_deref() == Some(recipe)) {
            assert!(entry.is_among(&violations), "`{}` no longer fails; remove it from {LIST}", entry.name);
        }
    }
}
