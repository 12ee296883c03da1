//! Divides the key `packages` into the list of cloud-config, and the steps for holds, absent packages and downloads.

use muster_cloudinit::Source;
use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Node, Span, Tree};

#[derive(Default)]
struct Package {
    /// Empty for an entry that only cloud-config reads.
    name: String,
    /// Its item in the list of cloud-config.
    listed: Option<Tree>,
    step: Option<Tree>,
}

/// In a group, inner lists add to the list, `NAME=VERSION` is held, and the last entry for a package counts. In a recipe, these
/// mean what they do in cloud-config.
pub(super) fn parts(list: &Tree, is_of_group: bool) -> Result<Vec<Tree>, Vec<Diagnostic>> {
    let span = list.span;
    let mut waiting: Vec<&Tree> = match list.as_seq() {
        Some(items) => items.iter().rev().collect(),
        None => return Ok(vec![Tree::map([("packages", list.clone())], span)]),
    };
    let mut out = Findings::default();
    let mut packages: Vec<Package> = Vec::new();
    while let Some(item) = waiting.pop() {
        let package = match &item.node {
            Node::Map(_) if is_of_group || item.get("name").or(item.get("url")).is_some() => of_mapping(item, &mut out),
            _ if !is_of_group => Some(Package { listed: Some(item.clone()), ..Package::default() }),
            Node::Scalar(text) if !text.text.trim().is_empty() => Some(named(text.text.trim(), true, item.span)),
            _ => {
                waiting.extend(item.as_seq().unwrap_or_default().iter().rev());
                None
            }
        };
        if let Some(package) = package {
            packages.retain(|earlier| package.name.is_empty() || earlier.name != package.name);
            packages.push(package);
        }
    }
    if !out.diagnostics.is_empty() {
        return Err(out.diagnostics);
    }

    let one_key = |key: &str, value| Tree::map([(key, value)], span);
    let listed =
        one_key("packages", Tree::seq(packages.iter().filter_map(|package| package.listed.clone()).collect(), span));
    let steps = packages.into_iter().filter_map(|package| package.step);
    Ok([listed]
        .into_iter()
        .chain(steps.map(|step| one_key("muster", one_key("reload", Tree::seq(vec![step], span)))))
        .collect())
}

fn named(text: &str, holds: bool, span: Span) -> Package {
    let (name, version) = text.split_once('=').map_or((text, None), |(name, version)| (name, Some(version)));
    let step = version.filter(|_| holds).map(|version| step("holds", name, &[("version", version)], span));
    Package { name: name.to_owned(), listed: Some(Tree::text(text, span)), step }
}

fn of_mapping(item: &Tree, out: &mut Findings) -> Option<Package> {
    let span = item.span;
    let mut map = MapReader::new(item, "a package", out)?;
    let package = if let Some(url) = map.optional::<String>("url", out) {
        let sha256: Option<String> = map.optional("sha256", out);
        // Two downloads may have the same name.
        let name = map
            .optional("name", out)
            .unwrap_or_else(|| format!("{}:{:.8}", Source::short_name(&url), sha256.as_deref().unwrap_or_default()));
        let keys: Vec<_> =
            [("url", url.as_str())].into_iter().chain(sha256.as_deref().map(|sum| ("sha256", sum))).collect();
        Package { step: Some(step("package_files", &name, &keys, span)), name, listed: None }
    } else {
        let name: String = map.required("name", "add `name`, or `url` and `sha256`", out)?;
        let version: Option<String> = map.optional("version", out);
        let holds = map.optional("hold", out).unwrap_or(true);
        if map.optional("absent", out) == Some(true) {
            Package { step: Some(step("absent_packages", &name, &[], span)), name, listed: None }
        } else {
            named(&version.map_or(name.clone(), |version| format!("{name}={version}")), holds, span)
        }
    };
    map.finish(out);
    Some(package)
}

fn step(kind: &str, name: &str, keys: &[(&str, &str)], span: Span) -> Tree {
    Tree::map(
        [&[("kind", kind), ("name", name)], keys].concat().into_iter().map(|(key, text)| (key, Tree::text(text, span))),
        span,
    )
}
