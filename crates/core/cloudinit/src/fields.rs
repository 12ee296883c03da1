//! Reads values from a cloud-config as leniently as cloud-init does, and collects diagnostics for invalid ones.

use muster_doc::{Diagnostic, Key, Node, Span, Style, Tree, codes, suggest};

/// The diagnostics collected while a document is read.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    found: Vec<Diagnostic>,
}

impl Fields {
    pub(crate) fn into_diagnostics(self) -> Vec<Diagnostic> {
        self.found
    }

    pub(crate) fn error(&mut self, code: &'static str, span: Span, message: String, hint: &str) {
        self.found.push(Diagnostic::error(code, message, hint).at(span, "here"));
    }

    pub(crate) fn warning(&mut self, code: &'static str, span: Span, message: String, hint: &str) {
        self.found.push(Diagnostic::warning(code, message, hint).at(span, "here"));
    }

    pub(crate) fn no_effect(&mut self, span: Span, message: String, hint: &str) {
        self.warning(codes::CLOUD_NO_EFFECT, span, message, hint);
    }

    pub(crate) fn wrong(&mut self, tree: &Tree, what: &str, wanted: &str) {
        let message = format!("{what} is {}, not {wanted}", tree.kind());
        self.error(codes::READ_TYPE, tree.span, message, &format!("give {wanted}"));
    }

    /// Reports a value that is not a string, and explains the usual cause: an unquoted `: `.
    pub(crate) fn not_text(&mut self, tree: &Tree, what: &str, wanted: &str) {
        if !is_split_text(tree) {
            return self.wrong(tree, what, wanted);
        }
        let message = format!("{what} is a mapping, not {wanted}: YAML reads the `: ` in it as the end of a key");
        let hint = "put single quotes around the whole value, or write it as a block after `|`";
        self.error(codes::READ_TYPE, tree.span, message, hint);
    }

    pub(crate) fn missing(&mut self, tree: &Tree, what: &str, key: &str) {
        let message = format!("{what} has no `{key}`");
        self.error(codes::READ_MISSING, tree.span, message, &format!("add `{key}: …`"));
    }

    pub(crate) fn unsuitable(&mut self, tree: &Tree, message: String, hint: &str) {
        self.error(codes::CLOUD_VALUE, tree.span, message, hint);
    }

    pub(crate) fn mapping<'a>(&mut self, tree: &'a Tree, what: &str) -> Option<&'a [(Key, Tree)]> {
        let entries = tree.as_map();
        if entries.is_none() {
            self.wrong(tree, what, "a mapping");
        }
        entries
    }

    pub(crate) fn list<'a>(&mut self, tree: &'a Tree, what: &str) -> Option<&'a [Tree]> {
        let items = tree.as_seq();
        if items.is_none() {
            self.wrong(tree, what, "a list");
        }
        items
    }

    pub(crate) fn text(&mut self, tree: &Tree, what: &str) -> Option<String> {
        let text = tree.as_str();
        if text.is_none() {
            self.not_text(tree, what, "a string");
        }
        text.map(str::to_owned)
    }

    /// A string, or `None` if the key is missing or empty.
    pub(crate) fn optional_text(&mut self, map: &Tree, key: &str) -> Option<String> {
        let tree = present(map, key)?;
        self.text(tree, &format!("`{key}`"))
    }

    /// Accepts what cloud-init accepts, quoted or not: `true`, `1`, `on`, `yes` and their opposites.
    pub(crate) fn boolean(&mut self, tree: &Tree, what: &str) -> Option<bool> {
        let value = tree.as_str().and_then(truth);
        if value.is_none() {
            let message = format!("{what} is neither true nor false");
            self.error(codes::READ_BOOL, tree.span, message, "write `true` or `false`");
        }
        value
    }

    pub(crate) fn flag(&mut self, map: &Tree, key: &str, default: bool) -> bool {
        present(map, key).and_then(|tree| self.boolean(tree, &format!("`{key}`"))).unwrap_or(default)
    }

    pub(crate) fn number<T: std::str::FromStr>(&mut self, tree: &Tree, what: &str) -> Option<T> {
        let number = tree.as_str().and_then(|text| text.trim().parse().ok());
        if number.is_none() {
            let message = format!("{what} is not a valid number");
            self.error(codes::READ_NUMBER, tree.span, message, "write a whole number, such as 1000");
        }
        number
    }

    /// A list of strings, or one string split at commas when `commas` is set.
    pub(crate) fn texts(&mut self, tree: &Tree, what: &str, commas: bool) -> Vec<String> {
        match &tree.node {
            Node::Null => Vec::new(),
            Node::Scalar(scalar) if commas => {
                scalar.text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
            }
            Node::Scalar(scalar) => vec![scalar.text.clone()],
            Node::Seq(items) => {
                let items = items.iter().filter(|item| !item.is_null());
                items.filter_map(|item| self.text(item, &format!("an item of {what}"))).collect()
            }
            Node::Map(_) => {
                self.not_text(tree, what, "a list of strings");
                Vec::new()
            }
        }
    }

    /// A text, or a list of texts with one in each line. Empty if the key is missing.
    pub(crate) fn lines(&mut self, map: &Tree, key: &str) -> String {
        present(map, key).map(|tree| self.texts(tree, &format!("`{key}`"), false).join("\n")).unwrap_or_default()
    }

    /// The value of the word at this key, in any letter case. The first choice is the default.
    pub(crate) fn choice<T: Copy>(&mut self, map: &Tree, key: &str, choices: &[(&str, T)]) -> T {
        let Some((tree, word)) = present(map, key).zip(self.optional_text(map, key)) else { return choices[0].1 };
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(word.trim()));
        if chosen.is_none() {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            self.unsuitable(
                tree,
                format!("`{key}` cannot be `{word}`"),
                &format!("write one of: {}", names.join(", ")),
            );
        }
        chosen.unwrap_or(&choices[0]).1
    }

    /// Reports the keys that are not `known` as errors.
    pub(crate) fn closed_keys(&mut self, entries: &[(Key, Tree)], what: &str, known: &[&str]) {
        for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str())) {
            let message = format!("`{}` is not a key of {what}", key.text);
            self.error(codes::READ_UNKNOWN_KEY, key.span, message, &suggest::hint(&key.text, known, "key"));
        }
    }

    /// Warns about keys that are not in `known`; those in `not_done` are cloud-init keys without effect here.
    pub(crate) fn unknown_keys(&mut self, entries: &[(Key, Tree)], what: &str, known: &[&str], not_done: &[&str]) {
        for (key, _) in entries {
            let name = key.text.replace('-', "_");
            if known.contains(&name.as_str()) {
                continue;
            }
            if not_done.contains(&name.as_str()) || not_done.contains(&key.text.as_str()) {
                let message = format!("`{}` of {what} is supported by cloud-init but not here", key.text);
                self.warning(codes::CLOUD_KEY_NOT_DONE, key.span, message, "use runcmd or write_files instead");
            } else {
                let message = format!("`{}` is not a key of {what}", key.text);
                self.warning(codes::READ_UNKNOWN_KEY, key.span, message, &suggest::hint(&key.text, known, "key"));
            }
        }
    }
}

/// Whether this mapping was meant as a string with an unquoted `: ` in it, as in `- echo "done: yes"`.
pub(crate) fn is_split_text(tree: &Tree) -> bool {
    matches!(tree.as_map(), Some([(key, _)]) if key.text.contains(char::is_whitespace))
}

/// The value of a key, spelled with `_` or `-`, unless it is null.
pub(crate) fn present<'a>(map: &'a Tree, key: &str) -> Option<&'a Tree> {
    let found = map.get(key).or_else(|| map.get(&key.replace('_', "-")));
    found.filter(|tree| !tree.is_null())
}

pub(crate) fn truth(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "on" | "yes" => Some(true),
        "false" | "0" | "off" | "no" => Some(false),
        _ => None,
    }
}

/// The value of an unquoted boolean word; quoted words and digits are not booleans.
pub(crate) fn plain_truth(tree: &Tree) -> Option<bool> {
    match &tree.node {
        Node::Scalar(scalar) if scalar.style == Style::Plain => truth(&scalar.text).filter(|_| !is_digit(&scalar.text)),
        _ => None,
    }
}

fn is_digit(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a text is valid as a field of passwd, group or fstab.
pub(crate) fn is_field(text: &str) -> bool {
    !text.contains(|c: char| c == ':' || c.is_control())
}
