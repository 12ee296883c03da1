//! Finds contents of files that cannot be meant as they are written, unless the entry has `verbatim: true`.

use std::borrow::Cow;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_doc::{Diagnostic, Tree, codes};

use super::{text, value};
use crate::files::Files;
use crate::from_recipe::pieces::VERBATIM;
use crate::layers::Folders;
use crate::render::private_files::is_set;

const ANSIBLE_VAULT: &[u8] = b"$ANSIBLE_VAULT;";
const GIT_LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/";
const SHELLS: [&str; 5] = ["sh", "bash", "dash", "ksh", "zsh"];
/// A shell reads the commands in these files and folders, and takes a carriage return for a part of the last word.
const SHELL_TEXTS: [&str; 3] = ["/etc/cron.d", "/etc/crontab", "/etc/profile.d"];

/// `file` is an entry of `write_files`.
pub(super) fn check(file: &Tree, folders: &Folders) -> Option<Diagnostic> {
    let content = value(file, "content").filter(|_| !is_set(file, VERBATIM))?;
    let written = content.as_str()?;
    let bytes = match text(file, "encoding") {
        "" | "text/plain" => Cow::Borrowed(written.as_bytes()),
        "b64" | "base64" => Cow::Owned(STANDARD.decode(written).ok()?),
        _ => return None,
    };

    let path = text(file, "path");
    let (problem, remedy) = if matches!(bytes, Cow::Borrowed(_))
        && is_local_path(written, path, folders.files(), folders.of(content.span))
    {
        (
            "would contain only the path of a file".to_owned(),
            format!("to copy that file, write `{{ source: {written} }}` under `files`, or `template` to render it"),
        )
    } else {
        let (problem, remedy) = mistake(&bytes, file)?;
        (problem.to_owned(), remedy.to_owned())
    };
    let hint = format!("{remedy}; if the content is meant as it is, add `verbatim: true`");
    let found = Diagnostic::error(codes::VALUE_NOT_MEANT, format!("`{path}` {problem}"), hint);
    // The span of a template is its whole file.
    let place = if written.contains('\n') { value(file, "path")? } else { content };
    Some(found.at(place.span, "this file"))
}

/// What is wrong with a content, and the remedy.
fn mistake(content: &[u8], file: &Tree) -> Option<(&'static str, &'static str)> {
    if content.starts_with(ANSIBLE_VAULT) {
        let remedy = "make it a secret with `command:ansible-vault view FILE`, and use that as the `content`";
        Some(("is a file of Ansible's vault, and the nodes would get it encrypted", remedy))
    } else if content.starts_with(GIT_LFS_POINTER) {
        Some(("is only a pointer of Git LFS", "fetch the file with `git lfs pull`"))
    } else if !content.starts_with(b"#!") && muster_types::text::without_mark(content).starts_with(b"#!") {
        Some(("is a script with a byte order mark, and could not run", "save it as UTF-8 without that mark"))
    } else if fails_with_crlf(content, file) {
        Some(("has the line ends of Windows (CRLF), and could not run", "save it with LF, for example by `dos2unix`"))
    } else {
        None
    }
}

/// Other interpreters accept such line ends, unless the kernel has to read the first line.
fn fails_with_crlf(content: &[u8], file: &Tree) -> bool {
    let first_line = content.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if !first_line.ends_with(b"\r") {
        return false;
    }
    let path = Path::new(text(file, "path"));
    let Some(interpreter) = first_line.strip_prefix(b"#!") else {
        return path.extension().is_some_and(|ending| ending == "sh")
            || SHELL_TEXTS.iter().any(|place| path.starts_with(place));
    };
    let mode = u32::from_str_radix(text(file, "permissions").trim_start_matches("0o"), 8).unwrap_or_default();
    mode & 0o111 != 0 || String::from_utf8_lossy(interpreter).split(['/', ' ', '\r']).any(|word| SHELLS.contains(&word))
}

/// An absolute path may well be meant for the node, unless it names a file beside the cluster file, or one like `target`.
fn is_local_path(content: &str, target: &str, disk: &dyn Files, folder: &Path) -> bool {
    if content.contains(char::is_whitespace) || !content.contains(['.', '/']) {
        return false;
    }
    // The file may be misspelt, or be on the computer of a controller's client.
    if ["./", "../", "~/"].iter().any(|start| content.starts_with(start)) {
        return true;
    }
    let path = Path::new(content);
    let is_suspect = path.is_relative()
        || path.file_name() == Path::new(target).file_name()
        || disk.absolute(folder).is_ok_and(|folder| folder.parent().is_some() && path.starts_with(folder));
    is_suspect && disk.is_file(&folder.join(path))
}
