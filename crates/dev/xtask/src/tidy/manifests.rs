//! Checks `Cargo.toml` files, and the crates that are built because of them.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use toml::Table;

use super::file::File;
use crate::shell::{cargo, read};

/// Crates that must not be built: another cryptography library, one that is not linked statically, and two unmaintained ones.
const BANNED: [&str; 4] = ["ring", "openssl-sys", "serde_yaml", "bincode"];

const TABLES: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

pub(super) fn complaints(manifests: &[File], sources: &[File]) -> Result<Vec<String>> {
    let mut complaints = Vec::new();
    let mut used = BTreeSet::new();
    let mut declared = BTreeSet::new();
    for file in manifests.iter().filter(|file| file.path.ends_with("Cargo.toml")) {
        let table: Table =
            toml::from_str(&file.text).with_context(|| format!("{} is not valid TOML", file.path.display()))?;
        if let Some(workspace) = table.get("workspace").and_then(|workspace| workspace.get("dependencies")) {
            declared.extend(workspace.as_table().into_iter().flat_map(Table::keys).cloned());
            continue;
        }
        complaints.extend(lints(file, &table));
        let own = dependencies(&table);
        let folder = file.path.parent().unwrap_or(Path::new(""));
        complaints.extend(unused(&file.path, &own, &text_below(folder, sources)));
        complaints.extend(disabled_tests(&file.path, &table, &text_below(&folder.join("src"), sources)));
        used.extend(own);
    }
    complaints.extend(declared.difference(&used).map(|name| format!("Cargo.toml: no crate uses `{name}`")));
    Ok(complaints)
}

/// The names of a crate's dependencies, as used in its code.
fn dependencies(manifest: &Table) -> BTreeSet<String> {
    let own = TABLES.iter().filter_map(|name| manifest.get(*name));
    let targets = manifest.get("target").and_then(|targets| targets.as_table()).into_iter().flatten();
    let of_targets = targets.flat_map(|(_, target)| TABLES.iter().filter_map(|name| target.get(*name)));
    own.chain(of_targets).filter_map(|table| table.as_table()).flat_map(Table::keys).cloned().collect()
}

/// A crate must use the workspace's lints, or have its own table with a comment that gives the reason.
fn lints(file: &File, table: &Table) -> Option<String> {
    let path = file.path.display();
    let Some(lints) = table.get("lints") else {
        return Some(format!("{path}: no lints; write `[lints]` and `workspace = true`"));
    };
    if lints.get("workspace").and_then(toml::Value::as_bool) == Some(true) {
        return None;
    }
    let before = file.text.split("[lints").next().unwrap_or_default();
    let reason = before.trim_end().lines().next_back().is_some_and(|line| line.starts_with('#'));
    (!reason).then(|| format!("{path}: separate lints need a comment above them with the reason"))
}

/// `test = false` saves a second compilation of a library, but must not hide tests.
fn disabled_tests(path: &Path, manifest: &Table, sources: &[&str]) -> Option<String> {
    let is_enabled = manifest.get("lib")?.get("test")?.as_bool()?;
    let has_tests =
        sources.iter().any(|text| ["cfg(test)", "#[test]", "#[tokio::test"].iter().any(|mark| text.contains(mark)));
    (has_tests && !is_enabled)
        .then(|| format!("{}: the crate's unit tests never run; remove `test = false`", path.display()))
}

fn text_below<'a>(folder: &Path, sources: &'a [File]) -> Vec<&'a str> {
    let below = sources.iter().filter(|file| file.path.starts_with(folder));
    below.map(|file| file.text.as_str()).collect()
}

/// Dependencies whose names do not occur in the crate's sources.
fn unused(manifest: &Path, dependencies: &BTreeSet<String>, sources: &[&str]) -> Vec<String> {
    let path = manifest.display();
    let says = |name: &str| sources.iter().any(|text| text.contains(&name.replace('-', "_")));
    let silent = dependencies.iter().filter(|name| !says(name));
    silent.map(|name| format!("{path}: `{name}` is not used in the crate's sources")).collect()
}

/// Crates that cargo would build for this machine, including tests. The lock file is not sufficient: it also lists crates
/// that our features do not enable.
pub(super) fn banned_crates() -> Result<Vec<String>> {
    let arguments =
        ["tree", "--workspace", "--locked", "--edges", "normal,build,dev", "--prefix", "none", "--format", "{p}"];
    let tree = read(cargo(&arguments))?;
    let built: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    anyhow::ensure!(built.contains("muster"), "`cargo tree` does not even list muster:\n{tree}");
    let banned = BANNED.iter().filter(|name| built.contains(*name));
    Ok(banned.map(|name| format!("`{name}` is built: `cargo tree -i {name}` shows which crate needs it")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_needs_no_code_for_linux_or_for_servers() {
        let arguments =
            ["tree", "--package=muster-client", "--locked", "--edges=normal", "--prefix=none", "--format={p} {f}"];
        let tree = read(cargo(&arguments)).unwrap();
        let built: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
        let own: Vec<_> = built.iter().copied().filter(|name| name.starts_with("muster")).collect();
        assert!(!tree.contains("exhaustive"), "users would get exhaustive types:\n{tree}");
        assert_eq!(own, ["muster-api", "muster-client", "muster-task", "muster-tls", "muster-types"]);
        assert!(["nix", "axum", "rusqlite"].iter().all(|name| !built.contains(name)), "{tree}");
        assert!(!tree.lines().any(|line| line.starts_with("hyper") && line.contains("server")), "{tree}");
    }

    fn file(path: &str, text: &str) -> File {
        File { path: path.into(), text: text.to_owned() }
    }

    #[test]
    fn dependencies_must_be_used_by_some_crate_and_its_sources() {
        let root = file("Cargo.toml", "[workspace.dependencies]\nan-x = '1'\ny = '1'\n");
        let text = "[dependencies]\nan-x.workspace = true\n[dev-dependencies]\nz = '1'\n[lints]\nworkspace = true\n";
        let one = file("crates/a/Cargo.toml", text);
        let source = file("crates/a/src/lib.rs", "use an_x::X;\n");
        let elsewhere = file("crates/b/src/lib.rs", "use z::Z;\n");
        let found = complaints(&[root, one], &[source, elsewhere]).unwrap();
        assert_eq!(
            found,
            ["crates/a/Cargo.toml: `z` is not used in the crate's sources", "Cargo.toml: no crate uses `y`"]
        );
    }

    #[test]
    fn a_library_with_unit_tests_must_run_them() {
        let manifest = [file("a/Cargo.toml", "[lib]\ntest = false\n[lints]\nworkspace = true\n")];
        let count = |path| complaints(&manifest, &[file(path, "#[test]\nfn one() {}\n")]).unwrap().len();
        assert_eq!([count("a/src/lib.rs"), count("a/tests/all.rs")], [1, 0]);
    }

    #[test]
    fn lints_are_the_workspace_s_or_explained() {
        let complaints_about = |text: &str| complaints(&[file("a/Cargo.toml", text)], &[]).unwrap();
        assert!(complaints_about("[lints]\nworkspace = true\n").is_empty());
        assert_eq!(complaints_about("[package]\n").len(), 1);
        assert_eq!(complaints_about("[package]\n\n[lints.rust]\nunsafe_code = 'warn'\n").len(), 1);
        assert!(complaints_about("[package]\n\n# It has to.\n[lints.rust]\nunsafe_code = 'warn'\n").is_empty());
    }
}
