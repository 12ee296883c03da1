//! Finds import cycles between files, and folders with too many modules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::file::File;
use super::imports::{Found, Names, absolute, module_of};

/// Files that import each other in a cycle can only be understood together.
const CYCLE_MAX: usize = 10;
/// Most modules in one folder; the folder with the program's commands is exempt.
const FOLDER_MAX: usize = 22;
const LONG_FOLDER: &str = "crates/muster/src/commands";

pub(super) fn complaints(files: &[File]) -> Result<Vec<String>> {
    let mut crates: BTreeMap<PathBuf, BTreeMap<Names, &File>> = BTreeMap::new();
    let mut folders: BTreeMap<&Path, BTreeSet<&Path>> = BTreeMap::new();
    for file in files {
        let Some((source, module)) = module_of(&file.path) else { continue };
        for path in file.path.ancestors().take_while(|path| *path != source) {
            folders.entry(path.parent().unwrap_or(path)).or_default().insert(path);
        }
        crates.entry(source).or_default().insert(module, file);
    }
    let too_many =
        folders.iter().filter(|(folder, inside)| inside.len() > FOLDER_MAX && **folder != Path::new(LONG_FOLDER));
    let mut complaints: Vec<String> = too_many
        .map(|(folder, inside)| format!("{}: {} modules; the limit is {FOLDER_MAX}", folder.display(), inside.len()))
        .collect();
    for (source, files) in crates {
        let imports = imports(&files)?;
        let circles = circles(&imports).into_iter().filter(|circle| circle.len() > CYCLE_MAX);
        complaints.extend(circles.map(|circle| {
            let names: Vec<String> = circle.iter().map(|module| module.join("::")).collect();
            format!(
                "{}: {} files import each other in a cycle, the limit is {CYCLE_MAX}: {}",
                source.display(),
                names.len(),
                names.join(", ")
            )
        }));
    }
    Ok(complaints)
}

/// The modules from which each module imports.
fn imports(files: &BTreeMap<Names, &File>) -> Result<BTreeMap<Names, BTreeSet<Names>>> {
    let mut found: BTreeMap<&Names, Found> = BTreeMap::new();
    let mut exports: BTreeMap<Names, Names> = BTreeMap::new();
    for (module, file) in files {
        let paths = Found::of(file)?;
        for (name, path) in &paths.exports {
            if let Some(path) = absolute(path, module, files) {
                exports.insert([module, std::slice::from_ref(name)].concat(), path);
            }
        }
        found.insert(module, paths);
    }
    let origin = |path: Names| {
        let mut path = path;
        // An item may be re-exported through several modules.
        for _ in 0..8 {
            let exported = (1..=path.len()).rev().find(|len| exports.contains_key(&path[..*len]));
            let Some(len) = exported.filter(|len| !files.contains_key(&path[..*len])) else { break };
            path = [&exports[&path[..len]][..], &path[len..]].concat();
        }
        (0..=path.len()).rev().find(|len| files.contains_key(&path[..*len])).map(|len| path[..len].to_vec())
    };
    let imported = found.into_iter().map(|(module, found)| {
        let paths = found
            .imports
            .iter()
            .map(|(_, path)| path)
            .chain(&found.in_code)
            .filter_map(|path| absolute(path, module, files));
        (module.clone(), paths.filter_map(origin).filter(|other| other != module).collect())
    });
    Ok(imported.collect())
}

/// Groups of modules that reach each other through imports.
fn circles(imports: &BTreeMap<Names, BTreeSet<Names>>) -> BTreeSet<BTreeSet<&Names>> {
    let reached = |from| {
        let mut reached = BTreeSet::new();
        let mut open = vec![from];
        while let Some(next) = open.pop() {
            open.extend(imports.get(next).into_iter().flatten().filter(|module| reached.insert(*module)));
        }
        reached
    };
    let reached: BTreeMap<&Names, BTreeSet<&Names>> = imports.keys().map(|module| (module, reached(module))).collect();
    let circle = |module| reached[module].iter().copied().filter(|other| reached[*other].contains(module)).collect();
    imports.keys().map(circle).filter(|circle: &BTreeSet<_>| !circle.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, text: &str) -> File {
        File { path: format!("crates/a/src/{name}.rs").into(), text: text.to_owned() }
    }

    #[test]
    fn a_long_cycle_is_reported_and_a_short_one_is_not() {
        let ring = |count: usize| -> Vec<File> {
            let files = (0..count).map(|number| {
                let next = (number + 1) % count;
                file(&format!("m{number}"), &format!("use crate::m{next}::X;\npub(crate) struct X;\n"))
            });
            files.chain([file("lib", "mod m0;\n")]).collect()
        };
        assert_eq!(complaints(&ring(CYCLE_MAX)).unwrap(), Vec::<String>::new());
        let complaints = complaints(&ring(CYCLE_MAX + 1)).unwrap();
        assert!(matches!(&*complaints, [one] if one.contains("11 files import each other")), "{complaints:?}");
    }

    #[test]
    fn an_export_leads_to_where_the_item_is() {
        let files = [
            file("lib", "mod a;\nmod b;\npub use a::deep::Item;\n"),
            file("a/mod", "pub(crate) mod deep;\n"),
            file("a/deep", "pub struct Item;\n"),
            file(
                "b",
                "use crate::Item;\nfn f() { super::a::deep::g() }\n#[cfg(test)]\nmod tests { use crate::a::X; }\n",
            ),
        ];
        let files: BTreeMap<Names, &File> =
            files.iter().map(|file| (module_of(&file.path).expect("it is in a crate").1, file)).collect();
        let deep = vec!["a".to_owned(), "deep".to_owned()];
        assert_eq!(imports(&files).unwrap()[&vec!["b".to_owned()]], BTreeSet::from([deep]));
    }
}
