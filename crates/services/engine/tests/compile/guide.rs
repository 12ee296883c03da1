//! Compiles the examples in the documentation of recipes and templates, and in the guides.

use std::collections::BTreeMap;
use std::path::Path;

use muster_doc::{SourceMap, Tree};

use super::common::{compile_beside, compile_in, compiled, members, rendered};
use super::relations::join;

const DOCUMENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs");

/// Fenced blocks by what stands behind the language: a path, or `recipe` for a piece of one.
fn blocks(page: &str) -> Vec<(String, String)> {
    let page = fs_err::read_to_string(Path::new(DOCUMENTS).join(page)).expect("the page is there");
    let mut blocks = Vec::new();
    let mut open: Option<(String, String)> = None;
    for line in page.lines() {
        match (line.strip_prefix("```"), &mut open) {
            (Some(info), None) => {
                open = Some((info.split_once(' ').unwrap_or_default().1.to_owned(), String::new()));
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (None, Some((_, text))) => text.extend([line, "\n"]),
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block is not closed");
    blocks
}

#[test]
fn the_whole_example_does_what_is_said() {
    let blocks = blocks("concepts/recipes.md");
    let files: Vec<(&str, &str)> =
        blocks.iter().filter_map(|(path, text)| Some((path.strip_prefix("recipes/")?, text.as_str()))).collect();
    assert_eq!(files.len(), 4);
    let (_, cluster) = blocks.iter().find(|(path, _)| path == "cluster.yaml").expect("a cluster file");
    let compiled = compile_beside(&files, cluster);
    assert_eq!(compiled.warnings, []);
    let mut members = members(&compiled);
    join(&mut members, "small-2", 4);
    let head = compiled.render(&"head-1".parse().unwrap(), &members).unwrap();
    for expected in
        ["listen 10.0.0.1:7000\n", "worker small-2 10.0.0.4 cpus=4 memory=3072\n", "lane fast big\n", "lane slow *\n"]
    {
        assert!(head.document.text().contains(expected), "{expected}\n{}", head.document.text());
    }
    assert!(head.follows && head.left_out.len() == 2);
    assert!(rendered(&compiled, "big-1").document.text().contains("head 10.0.0.1:7000\n"));
    let drain = compiled.hooks(&"big-1".parse().unwrap(), muster_recipe::HookKind::Drain, &members).unwrap().remove(0);
    assert_eq!((drain.command.as_str(), drain.timeout.as_secs()), ("queue drain --wait big-1", 1800));
}

#[test]
fn cluster_files_of_the_guides_are_right() {
    let mut count = 0;
    let entries = |folder: &str| fs_err::read_dir(Path::new(DOCUMENTS).join(folder)).unwrap();
    let paths = entries("guides").chain(entries("guides/lab")).map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.is_file()) {
        let files = blocks(path.to_str().unwrap()).into_iter().map(|(_, text)| text);
        // Files and folders that the commands of a guide create do not exist here.
        // Bare metal and plug-ins need their real providers, with which their own tests check the guides.
        let is_left_out =
            |text: &str| ["mounts:", "source: shop", "metal:", "libvirt:"].iter().any(|key| text.contains(key));
        for text in files.filter(|text| text.contains("\ngroups:\n") && !is_left_out(text)) {
            // Some are pieces.
            let name = if text.lines().any(|line| line.starts_with("cluster:")) { "" } else { "cluster: demo\n" };
            let text = format!("{name}{text}");
            let providers = ["local", "docker", "qemu", "ssh", "ec2", "openstack", "invited"];
            let compiled = compile_in(Path::new("/nonexistent"), "cluster.yaml", text.as_bytes(), None, &providers);
            // A guide may cause a warning that it explains.
            let page = fs_err::read_to_string(&path).unwrap();
            let mut warnings = compiled.unwrap().warnings;
            warnings.retain(|warning| !page.contains(warning.code));
            assert_eq!(warnings, [], "{text}");
            count += 1;
        }
    }
    assert!(count >= 6, "{count}");
}

#[test]
fn templates_yield_what_their_page_says() {
    let mut document = Tree::null(muster_doc::Span { source: muster_doc::SourceId(0), start: 0, end: 0 });
    let mut compared = 0;
    for (path, text) in blocks("concepts/templates.md") {
        if path.is_empty() {
            let compiled = compiled(&text);
            assert_eq!(compiled.warnings, []);
            let rendered = rendered(&compiled, "web-1").document.text().to_owned();
            document = muster_doc::parse(&mut SourceMap::default(), "document", &rendered).0.unwrap();
            continue;
        }
        let files = document.get("write_files").and_then(Tree::as_seq).unwrap();
        let file = files.iter().find(|file| file.get("path").and_then(Tree::as_str) == Some(&path));
        assert_eq!(file.and_then(|file| file.get("content")?.as_str()), Some(text.as_str()), "{path}");
        compared += 1;
    }
    assert_eq!(compared, 6);
}

/// The names of files that a recipe refers to.
fn referred(tree: &Tree) -> Vec<String> {
    let files = tree.get("files").and_then(Tree::as_map).unwrap_or_default();
    let names = files.iter().filter_map(|(_, file)| file.get("template").or(file.get("source"))?.as_str());
    names.map(str::to_owned).collect()
}

#[test]
fn every_key_has_an_example_that_is_right() {
    let mut keys: BTreeMap<String, usize> = BTreeMap::new();
    for (_, text) in blocks("reference/recipes.md").iter().filter(|(kind, _)| kind == "recipe") {
        let (tree, found) = muster_doc::parse(&mut SourceMap::default(), "piece", text);
        let tree = tree.unwrap_or_else(|| panic!("{found:?}"));
        for (key, _) in tree.as_map().unwrap_or_default() {
            *keys.entry(key.text.clone()).or_default() += 1;
        }
        let names = referred(&tree);
        let recipe = format!("name: doc\n{text}");
        let paths: Vec<String> = names.iter().map(|name| format!("doc/{name}")).collect();
        let mut files = vec![("doc/recipe.yaml", recipe.as_str())];
        files.extend(paths.iter().map(|path| (path.as_str(), "{{ node.name }}\n")));
        let roles = tree.get("roles").and_then(Tree::as_map).unwrap_or_default();
        let mut cluster = "cluster: demo\ngroups:\n".to_owned();
        for (role, _) in roles {
            cluster.extend([format!("  {0}: {{ recipe: doc/{0} }}\n", role.text)]);
        }
        if roles.is_empty() {
            cluster += "  web: { recipe: doc, count: 2 }\n";
        }
        assert_eq!(compile_beside(&files, &cluster).warnings, [], "{text}");
    }
    let known = "access admit archives certificates closes cloud_init cluster_health data disks features files health hooks keep \
                 let on_remove one_at_a_time packages pip ports reload repositories roles secrets shared_folders \
                 starts systems test units vars without_login without_tls";
    assert_eq!(keys.keys().map(String::as_str).collect::<Vec<_>>().join(" "), known);
}
