//! Checks that no top-level module of a crate imports one that comes later in the order of `layers.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result};

use super::file::File;
use super::imports::{Found, Names, absolute, module_of};
use crate::layers::ModuleOrders;

/// The files of a crate, keyed by their modules.
type Files<'a> = BTreeMap<Names, &'a File>;

pub(super) fn complaints(files: &[File], orders: &ModuleOrders) -> Result<Vec<String>> {
    let mut complaints = Vec::new();
    for (folder, order) in orders {
        let source = folder.join("src");
        let inside = files.iter().filter(|file| file.path.starts_with(&source));
        let files: Files<'_> = inside.filter_map(|file| Some((module_of(&file.path)?.1, file))).collect();
        complaints.extend(mistakes_of_order(folder, order, &files));
        complaints.extend(later_imports(order, &files).with_context(|| format!("in {}", folder.display()))?);
    }
    Ok(complaints)
}

fn mistakes_of_order(folder: &Path, order: &[String], files: &Files<'_>) -> Vec<String> {
    let mut unlisted: BTreeSet<&String> = files.keys().filter_map(|module| module.first()).collect();
    let mut mistakes = Vec::new();
    for name in order {
        if !unlisted.remove(name) {
            mistakes.push(format!("has `{name}` twice, or there is no such module"));
        }
    }
    mistakes.extend(unlisted.iter().map(|name| format!("lacks `{name}`")));
    mistakes.iter().map(|mistake| format!("layers.toml: the order of {} {mistake}", folder.display())).collect()
}

fn later_imports(order: &[String], files: &Files<'_>) -> Result<BTreeSet<String>> {
    let root = Found::of(files.get(&Names::new()).context("there is no lib.rs")?)?;
    // Modules also see the private imports of the root. `None` stands for an item of another crate.
    let names_in_root: BTreeMap<&String, Option<Names>> = (root.imports.iter().chain(&root.exports))
        .filter(|(name, _)| name != "*")
        .map(|(name, path)| (name, absolute(path, &Names::new(), files)))
        .collect();
    let is_module = |name: &String| files.contains_key(std::slice::from_ref(name));
    let position = |name: &String| order.iter().position(|listed| listed == name);

    let mut complaints = BTreeSet::new();
    for (module, file) in files {
        let Some((own, own_position)) = module.first().and_then(|own| Some((own, position(own)?))) else { continue };
        let found = Found::of(file)?;
        let named = found.imports.iter().chain(&found.exports).map(|(_, path)| path);
        for path in named.chain(&found.in_code).chain(&found.in_macros) {
            let Some(mut target) = absolute(path, module, files) else { continue };
            if let Some(origin) = target.first().filter(|name| !is_module(name)).and_then(|it| names_in_root.get(it)) {
                let Some(origin) = origin else { continue };
                target.clone_from(origin);
            }

            let later = match target.first().filter(|name| is_module(name)) {
                Some(other) if position(other).is_some_and(|found| found > own_position) => format!("`{other}`"),
                Some(_) => continue,
                // The root has all modules, so it is the last one.
                None => "the root of the crate".to_owned(),
            };
            let (file, path) = (file.path.display(), path.join("::"));
            complaints
                .insert(format!("{file}: `{own}` imports `{path}` from {later}, which comes later in layers.toml"));
        }
    }
    Ok(complaints)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "mod early;\nmod late;\npub use late::deep::Item;\nuse late::Private as Hidden;\n\
                        pub use early::Own;\npub use other_crate as other;\npub use late::deep::*;\nstruct InRoot;\n";

    fn complaints_with(order: &[&str], early: &str, late: &str) -> Vec<String> {
        let files = [("lib", ROOT), ("early/mod", ""), ("early/deep", early), ("late/mod", late), ("late/deep", "")];
        let files =
            files.map(|(name, text)| File { path: format!("crates/a/src/{name}.rs").into(), text: text.to_owned() });
        let order = order.iter().copied().map(str::to_owned).collect();
        complaints(&files, &ModuleOrders::from([("crates/a".into(), order)])).unwrap()
    }

    #[test]
    fn each_way_to_a_later_module_is_reported() {
        for code in [
            "use crate::late::deep::Item;",
            "use crate::{early::Own, late};",
            "use crate::late::{self as renamed};",
            "use super::super::late::*;",
            "pub use crate::late::Thing;",
            "fn f() { crate::late::g() }",
            "fn f(_: Vec<crate::late::Thing>) {}",
            "fn f() { assert!(g([crate::late::N])); }",
            "mod inner { use super::super::super::late::Thing; }",
            "use crate::Item;",
            "fn f() { crate::Hidden::new(); }",
            "use crate::FromGlob;",
            "use crate::InRoot;",
            "use crate::*;",
        ] {
            let found = complaints_with(&["early", "late"], code, "");
            let start = "crates/a/src/early/deep.rs: `early` imports";
            assert!(matches!(&*found, [one] if one.starts_with(start)), "{code}: {found:?}");
        }
    }

    #[test]
    fn earlier_modules_other_crates_and_tests_are_free() {
        for code in [
            "use crate::{Own, other::Thing};",
            "use late::Thing;",
            "pub(in crate::early) fn f() { super::g(); println!(\"crate::late::g\"); }",
            "mod inner { use super::super::Thing; }",
            "#[cfg(test)]\nmod tests { use crate::late::Thing; }",
        ] {
            let found = complaints_with(&["early", "late"], code, "use crate::{Own, early::deep};");
            assert_eq!(found, Vec::<String>::new(), "{code}");
        }
    }

    #[test]
    fn the_order_has_each_module_once() {
        for (order, expected) in [
            (&["early"][..], "lacks `late`"),
            (&["early", "late", "early"][..], "has `early` twice, or there is no such module"),
            (&["early", "gone", "late"][..], "has `gone` twice, or there is no such module"),
        ] {
            assert_eq!(complaints_with(order, "", ""), [format!("layers.toml: the order of crates/a {expected}")]);
        }
    }
}
