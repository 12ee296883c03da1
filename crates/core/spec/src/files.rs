//! Reads `files`: files that are written to the nodes of a group.

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Spanned, Tree, codes};

use crate::model::{Content, FileSpec};

pub(crate) fn read(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<FileSpec> {
    let Some(field) = map.field("files").filter(|field| !field.tree.is_null()) else { return Vec::new() };
    let Some(entries) = field.tree.as_map() else {
        field.wrong("a mapping", "write paths and contents, as in `/etc/motd: welcome`", out);
        return Vec::new();
    };
    entries.iter().filter_map(|(key, tree)| file(key, tree, out)).collect()
}

fn file(key: &Key, tree: &Tree, out: &mut Findings) -> Option<FileSpec> {
    let path = Spanned { value: key.text.clone(), span: key.span };
    if !key.text.starts_with('/') && !muster_doc::read::is_template(&key.text) || key.text.ends_with('/') {
        let message = format!("`{}` is not the path of a file on a node", key.text);
        let hint = "write the absolute path of a file, as in `/etc/motd`";
        out.push(Diagnostic::error(codes::FILE_PATH, message, hint).at(key.span, "not an absolute path"));
        return None;
    }
    if matches!(tree.node, Node::Scalar(_)) {
        return Some(FileSpec {
            path,
            content: Content::Inline(tree.clone()),
            mode: None,
            owner: None,
            validate: None,
        });
    }
    let what = format!("the file `{}`", key.text);
    let mut map = MapReader::new(tree, &what, out)?;
    let content = content(key, &mut map, out);
    let mode = map.field("mode").and_then(|field| mode(&field, out));
    let owner = map.field("owner").and_then(|field| {
        field.single("a user", "write a user, or a user and a group, as in `www-data:www-data`", out).cloned()
    });
    let validate = map.field("validate").and_then(|field| {
        if content == Some(Content::Absent) {
            let message = format!("`{}` has a validator, and is declared absent", key.text);
            let hint = "give the validator to a file that is written; it also sees what is deleted";
            out.push(Diagnostic::error(codes::READ_MISSING, message, hint).at(key.span, "this file"));
        }
        field.single("a command", "write a shell command, as in `nginx -t`", out).cloned()
    });
    map.finish(out);
    Some(FileSpec { path, content: content?, mode, owner, validate })
}

fn content(key: &Key, map: &mut MapReader<'_>, out: &mut Findings) -> Option<Content> {
    let inline = map.field("content").and_then(|field| {
        let text = field.single("a text", "write the text after `content:`, or below it after `|`", out)?;
        Some(Content::Inline(text.clone()))
    });
    let source = map.optional("source", out).map(Content::Source);
    let template = map.optional("template", out).map(Content::Template);
    let absent = (map.optional("absent", out) == Some(true)).then_some(Content::Absent);
    let mut given = [inline, source, template].into_iter().flatten();
    let first = given.next();
    if absent.is_some() {
        if first.is_some() {
            let message = format!("`{}` has a content, and is declared absent", key.text);
            out.push(
                Diagnostic::error(codes::READ_MISSING, message, "remove one of the two").at(key.span, "this file"),
            );
        }
        return absent;
    }
    if first.is_none() || given.next().is_some() {
        let message = format!("`{}` takes exactly one of `content`, `source` and `template`", key.text);
        let hint = "`content` is the text, `source` a file that is copied, `template` a file that is rendered";
        out.push(Diagnostic::error(codes::READ_MISSING, message, hint).at(key.span, "this file"));
        return None;
    }
    first
}

/// Three or four octal digits, with or without quotes. A template is checked when a node's file is rendered.
fn mode(field: &Field<'_>, out: &mut Findings) -> Option<String> {
    const HINT: &str = "write three or four octal digits, as in \"0644\"";
    if out.pending(field.tree) {
        return field.tree.as_str().map(str::to_owned);
    }
    let scalar = field.scalar("a mode", HINT, out)?;
    let digits = scalar.text.strip_prefix("0o").unwrap_or(&scalar.text);
    if (3..=4).contains(&digits.len()) && digits.chars().all(|c| c.is_digit(8)) {
        return Some(format!("{digits:0>4}"));
    }
    let message = format!("`{}` is not the mode of a file", scalar.text);
    out.push(Diagnostic::error(codes::FILE_MODE, message, HINT).at(field.tree.span, "not a mode"));
    None
}
