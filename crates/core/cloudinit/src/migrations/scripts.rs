//! Converts a document in which generated scripts install software and start units, as agents before 0.5 got it, into
//! one with typed steps. Agents of 0.5 kept such a document until its next edit.

use muster_doc::{Key, Node, SourceMap, Span, Tree, emit, parse};

use super::SETUP_SCRIPTS;
use crate::setup::Hold;
use crate::{CloudConfig, Reload, STEPS_VERSION, Step, StepId, StepKind, document_hash, read_document, read_step};

const UNIT_SCRIPTS: &str = "/etc/muster/units/";
/// A converted document begins with this, and the hash of its original.
const HEADER: &str = "#cloud-config\n# converted from ";

#[derive(Debug)]
pub struct Conversion {
    /// It has the same [`document_hash`] as the original. So all records that name the document stay right, and the
    /// owner and the node need not convert it at the same time.
    pub document: String,
    /// The steps that have got another id or hash.
    pub steps: Vec<ConvertedStep>,
    /// The paths of the scripts that the document no longer writes.
    pub scripts: Vec<String>,
}

#[derive(Debug)]
pub struct ConvertedStep {
    pub before: Step,
    pub after: Step,
}

/// A reload that runs a generated script, and the typed step that it stands for.
struct Script<'a> {
    reload: &'a StepId,
    path: &'a String,
    entry: Tree,
    step: Step,
}

/// `None` if the document has no such scripts, or is not valid.
pub fn convert(text: &str) -> Option<Conversion> {
    if !text.contains(UNIT_SCRIPTS) && !text.contains(SETUP_SCRIPTS) {
        return None;
    }
    let tree = parse(&mut SourceMap::default(), "document", text).0?;
    let original = read_document(&tree).ok()?;
    let found = scripts_of(&original, tree.span);
    let scripts = convertible(&tree, &found);
    if scripts.is_empty() {
        return None;
    }

    let typed = with_typed_steps(&tree, &scripts);
    let converted = read_document(&typed).ok()?;
    let pair = |before: &Step| {
        let id = scripts.iter().find(|script| *script.reload == before.id).map_or(&before.id, |script| &script.step.id);
        let after = converted.step(id.as_str()).filter(|after| after.id != before.id || after.hash != before.hash)?;
        Some(ConvertedStep { before: before.clone(), after: after.clone() })
    };
    Some(Conversion {
        document: format!("{HEADER}{}\n{}", document_hash(text), emit(&typed)),
        steps: original.steps.iter().filter_map(pair).collect(),
        scripts: scripts.iter().map(|script| script.path.clone()).collect(),
    })
}

/// `None` unless the document is a converted one.
pub(crate) fn original_hash(text: &str) -> Option<&str> {
    text.strip_prefix(HEADER)?.lines().next()
}

fn is_script(path: &str) -> bool {
    path.starts_with(SETUP_SCRIPTS) || path.starts_with(UNIT_SCRIPTS)
}

fn scripts_of(document: &CloudConfig, span: Span) -> Vec<Script<'_>> {
    let mut scripts = Vec::new();
    for original in &document.steps {
        let StepKind::Reload(reload) = &original.kind else { continue };
        let Some(entry) = entry(document, reload, &scripts, span) else { continue };
        let Some(step) = read_step(&entry) else { continue };
        scripts.push(Script { reload: &original.id, path: &reload.text, entry, step });
    }
    scripts
}

/// Typed steps are compared with each other, which scripts never were. A script that would be refused stays a reload.
fn convertible<'a, 'b>(tree: &Tree, found: &'a [Script<'b>]) -> Vec<&'a Script<'b>> {
    let is_valid = |scripts: &[&Script<'_>]| read_document(&with_typed_steps(tree, scripts)).is_ok();
    let all: Vec<_> = found.iter().collect();
    if is_valid(&all) {
        return all;
    }
    // The reload of a unit watches the scripts of its software, so it has to go before them.
    let mut accepted = Vec::new();
    for script in found.iter().rev() {
        accepted.push(script);
        if !is_valid(&accepted) {
            accepted.pop();
        }
    }
    accepted
}

fn with_typed_steps(tree: &Tree, scripts: &[&Script<'_>]) -> Tree {
    let mut tree = tree.clone();
    let is_generated = |path: &str| {
        scripts.iter().any(|script| {
            script.path == path
                || matches!(&script.step.kind, StepKind::Unit(unit) if Hold::of(&unit.name).path == path)
        })
    };
    if let Some(Node::Seq(files)) = child(&mut tree, "write_files") {
        files.retain(|file| !file.get("path").and_then(Tree::as_str).is_some_and(is_generated));
    }

    let span = tree.span;
    let Some(Node::Map(own)) = child(&mut tree, "muster") else { return tree };
    own.retain(|(key, _)| key.text != "version");
    for (key, list) in own.iter_mut().filter(|(key, _)| key.text == "reload" || key.text == "steps") {
        "steps".clone_into(&mut key.text);
        let Node::Seq(entries) = &mut list.node else { continue };
        for entry in entries.iter_mut().filter(|entry| entry.get("kind").is_none()) {
            let id = format!("reload[{}]", entry.get("name").and_then(Tree::as_str).unwrap_or_default());
            if let Some(script) = scripts.iter().find(|script| script.reload.as_str() == id) {
                entry.clone_from(&script.entry);
            }
        }
    }
    own.insert(0, (Key { text: "version".to_owned(), span }, Tree::plain(STEPS_VERSION.to_string(), span)));
    tree
}

fn child<'t>(tree: &'t mut Tree, key: &str) -> Option<&'t mut Node> {
    let Node::Map(entries) = &mut tree.node else { return None };
    entries.iter_mut().find(|(known, _)| known.text == key).map(|(_, value)| &mut value.node)
}

/// The entry of `muster.steps` for a reload that runs a generated script.
fn entry(document: &CloudConfig, reload: &Reload, earlier: &[Script<'_>], span: Span) -> Option<Tree> {
    let path = Some(&reload.text).filter(|path| is_script(path))?;
    let StepKind::File(file) = &document.step(&format!("write_files[{path}]"))?.kind else { return None };
    let script = std::str::from_utf8(&file.content).ok()?;

    let text = |text: &str| Tree::text(text, span);
    let between = |start: &str, end: &str| Some(text(script.split_once(start)?.1.split_once(end)?.0));
    let value = |variable: &str| between(&format!("\n{variable}=$(cat <<'END_OF_VALUE'\n"), "\nEND_OF_VALUE\n");
    let (kind, name) = match path.strip_prefix(UNIT_SCRIPTS) {
        Some(name) => ("units", name),
        None => path.strip_prefix(SETUP_SCRIPTS)?.split_once('-')?,
    };
    let mut keys = match kind {
        "units" => {
            let files = reload.files.iter().filter(|path| !is_script(path)).map(|path| text(path));
            let watched = earlier.iter().filter(|script| reload.files.contains(script.path));
            let software = watched.map(|script| text(script.step.id.as_str()));
            let on_change = if script.contains("\naction=reload-or-restart\n") { "reload" } else { "restart" };
            vec![
                ("name", text(&crate::full_unit_name(name))),
                ("files", Tree::seq(files.collect(), span)),
                ("software", Tree::seq(software.collect(), span)),
                ("before", value("before")?),
                ("on_change", text(on_change)),
            ]
        }
        "archives" => vec![
            ("name", between(" --directory=", " ")?),
            ("url", value("url")?),
            ("sha256", value("wanted")?),
            ("strip", between(" --strip-components=", " ")?),
        ],
        "ensure" => vec![("name", text(name)), ("test", value("test")?), ("command", value("command")?)],
        "pip" => vec![("name", between("\npython3 -m venv ", "\n")?), ("requirements", value("requirements")?)],
        "repositories" => {
            let key = if let Some(url) = value("url") { ("key_url", url) } else { ("key", value("key")?) };
            vec![("name", text(name)), ("source", value("source")?), key, ("packages", value("packages")?)]
        }
        _ => return None,
    };
    keys.push(("kind", text(kind)));
    keys.extend(reload.timeout.map(|timeout| ("timeout", text(&format!("{}s", timeout.as_secs())))));
    Some(Tree::map(keys, span))
}
