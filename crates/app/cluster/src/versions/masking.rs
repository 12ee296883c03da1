//! Hides what may be secret in the files of versions. Users can write passwords into them, which Muster does not know.

use std::collections::BTreeSet;
use std::path::Path;

use muster_doc::{Node, SourceMap, Tree};
use muster_engine::Redactor;
use muster_engine::literal_secrets::{MARK, has_private_key, mask, names_secret};

use crate::versions::bundle::{MAIN, NamedFiles};

const READABLE_BY_ALL: u32 = 0o004;

pub(super) struct Masking {
    redactor: Redactor,
    /// The paths on nodes that not all users may read, in any of the compared files.
    private_targets: BTreeSet<String>,
    /// The names of the files from which these get their content.
    private_sources: BTreeSet<String>,
    /// The words in their content, which include the variables that they use.
    private_words: BTreeSet<String>,
}

impl Masking {
    pub(super) fn new(versions: [&NamedFiles; 2], redactor: Redactor) -> Self {
        let trees: Vec<Tree> = versions.into_iter().flatten().filter_map(|(name, it)| parse_yaml(name, it)).collect();
        let mut entries = Vec::new();
        for tree in &trees {
            list_entries("", tree, &mut entries);
        }

        let private = entries.iter().filter(|(_, entry)| has_private_mode(entry));
        let private_targets: BTreeSet<String> = private.map(|(name, _)| (*name).to_owned()).collect();
        entries.retain(|(name, _)| private_targets.contains(*name));
        let sources = entries.iter().filter_map(|(_, it)| it.get("source").or_else(|| it.get("template"))?.as_str());
        let private_sources: BTreeSet<String> = sources.map(|path| file_name(path).to_owned()).collect();

        let inline = entries.iter().filter_map(|(_, entry)| entry.get("content")?.as_str());
        let files = versions.into_iter().flatten().filter(|(name, _)| private_sources.contains(file_name(name)));
        let texts = inline.chain(files.filter_map(|(_, content)| std::str::from_utf8(content).ok()));
        let words = texts.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
        let private_words = words.map(str::to_owned).collect();
        Self { redactor, private_targets, private_sources, private_words }
    }

    /// The text that may be shown, or why there is none. YAML is written anew, without its comments.
    pub(super) fn text(&self, name: &str, content: &[u8]) -> Result<String, &'static str> {
        // The source may be a folder.
        if name.split('/').any(|part| self.private_sources.contains(part)) {
            return Err("not readable by all users");
        }
        if let Some(mut tree) = parse_yaml(name, content) {
            self.mask_tree("", &mut tree);
            return Ok(muster_doc::emit(&tree));
        }

        let text = std::str::from_utf8(content).ok().filter(|text| !text.contains('\0')).ok_or("not UTF-8 text")?;
        let has_secret_column = has_extension(name, &["csv", "tsv"]) && names_secret(text);
        if has_secret_column || names_secret(file_name(name)) || has_private_key(text) {
            return Err("may contain a secret");
        }
        Ok(self.mask_text(text))
    }

    fn mask_tree(&self, key: &str, tree: &mut Tree) {
        let is_private = self.private_targets.contains(entry_name(key, tree));
        match &mut tree.node {
            Node::Null => {}
            Node::Scalar(scalar) if is_private || has_private_key(&scalar.text) => MARK.clone_into(&mut scalar.text),
            Node::Scalar(scalar) => scalar.text = self.mask_text(&scalar.text),
            Node::Seq(items) => {
                let mut follows_option = false;
                for item in items {
                    let is_option = item.as_str().is_some_and(|word| word.starts_with('-') && names_secret(word));
                    if std::mem::replace(&mut follows_option, is_option) {
                        *item = Tree::text(MARK, item.span);
                    }
                    self.mask_tree("-", item);
                }
            }
            Node::Map(entries) => {
                let are_variables = key == "vars";
                for (key, value) in entries {
                    let is_private_variable = are_variables && self.private_words.contains(key.text.as_str());
                    if names_secret(&key.text) || is_private_variable || (is_private && key.text == "content") {
                        hide_values(value);
                    } else {
                        self.mask_tree(&key.text, value);
                    }
                }
            }
        }
    }

    fn mask_text(&self, text: &str) -> String {
        mask(&self.redactor.cleaned(text))
    }
}

/// `None` for other formats, and for templates that become YAML only when they are rendered.
pub(super) fn parse_yaml(name: &str, content: &[u8]) -> Option<Tree> {
    let is_yaml = name == MAIN
        || has_extension(name, &["yaml", "yml", "json"])
        || content.starts_with(b"#cloud-config")
        || name.contains("_vars/");
    is_yaml.then(|| muster_doc::parse_bytes(&mut SourceMap::default(), name, content).0).flatten()
}

fn hide_values(tree: &mut Tree) {
    match &mut tree.node {
        Node::Scalar(scalar) if !["true", "false"].contains(&scalar.text.as_str()) => MARK.clone_into(&mut scalar.text),
        Node::Null | Node::Scalar(_) => {}
        Node::Seq(items) => items.iter_mut().for_each(hide_values),
        Node::Map(entries) => entries.iter_mut().for_each(|(_, value)| hide_values(value)),
    }
}

/// Lists all values with their names.
fn list_entries<'a>(key: &'a str, tree: &'a Tree, out: &mut Vec<(&'a str, &'a Tree)>) {
    out.push((entry_name(key, tree), tree));
    for item in tree.as_seq().unwrap_or_default() {
        list_entries("", item, out);
    }
    for (key, value) in tree.as_map().unwrap_or_default() {
        list_entries(&key.text, value, out);
    }
}

/// `files` has the path of a file as its key, and `write_files` as a value.
fn entry_name<'a>(key: &'a str, tree: &'a Tree) -> &'a str {
    tree.get("path").and_then(Tree::as_str).unwrap_or(key)
}

/// A mode that comes from a template counts as private.
fn has_private_mode(entry: &Tree) -> bool {
    let Some(mode) = entry.get("mode").or_else(|| entry.get("permissions")).and_then(Tree::as_str) else {
        return false;
    };
    !u32::from_str_radix(mode.trim_start_matches("0o"), 8).is_ok_and(|mode| mode & READABLE_BY_ALL != 0)
}

fn has_extension(name: &str, extensions: &[&str]) -> bool {
    Path::new(name).extension().is_some_and(|found| extensions.iter().any(|it| found.eq_ignore_ascii_case(it)))
}

fn file_name(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_secrets_are_hidden_and_other_values_are_shown() {
        let text = "\
vars: { db: hidden, encryption_key: hidden, port: shown }
files: { /etc/app: { mode: '0600', content: 'hidden {{ vars.db }}' } }
runcmd: [mysql -u root -phidden, 'curl -u admin:hidden shown', mkdir -p shown]
";
        let files: NamedFiles = [(MAIN.to_owned(), text.into())].into();
        let masking = Masking::new([&files, &files], Redactor::new(Vec::new()));
        let masked = masking.text(MAIN, text.as_bytes()).unwrap();
        assert_eq!((masked.matches("hidden").count(), masked.matches("shown").count()), (0, 3), "{masked}");
    }
}
