//! Finds contents of files that cannot be meant as they are written, unless the entry has `verbatim: true`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_cloudinit::content::{ContentHash, EntryKind};
use muster_doc::{Diagnostic, Tree, codes};
use muster_recipe::CopySource;

use super::{cron, list, text, value};
use crate::files::{Files, Oddity};
use crate::from_recipe::pieces::VERBATIM;
use crate::load::layers::Folders;
use crate::render::copies::Placed;
use crate::render::private_files::is_set;

/// A shell reads the commands in these files and folders, and takes a carriage return for a part of the last word.
const SHELL_TEXTS: [&str; 3] = ["/etc/cron.d", "/etc/crontab", "/etc/profile.d"];

const DEFAULT_MODE: u32 = 0o644;
const PROGRAM_MODE: u32 = 0o755;

/// `file` is an entry of `write_files`.
pub(super) fn check(file: &Tree, folders: &Folders, uses_apt: bool) -> Option<Diagnostic> {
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
        // Appended text keeps the mode of its file.
        let mode = mode_of(file).or((!is_set(file, "append")).then_some(DEFAULT_MODE));
        let for_cron = cron::File { path, content: Some(&bytes), mode, owner: text(file, "owner"), uses_apt };
        let odd = Oddity::of(&bytes).and_then(|oddity| mistake(oddity, path, is_executable(file)));
        let (problem, remedy) = odd.or_else(|| cron::mistake(&for_cron))?;
        (problem.to_owned(), remedy.to_owned())
    };
    // The span of a template is its whole file.
    let place = if written.contains('\n') { value(file, "path")? } else { content };
    Some(objection(path, &problem, &remedy).at(place.span, "this file"))
}

/// The same for a link or download, of which only the name is known.
pub(super) fn check_step(step: &Tree, uses_apt: bool) -> Option<Diagnostic> {
    let name = value(step, "name").filter(|_| matches!(text(step, "kind"), "links" | "downloads"))?;
    let path = name.as_str()?;
    let (problem, remedy) = cron::mistake(&cron::File { path, uses_apt, ..cron::File::default() })?;
    Some(Diagnostic::error(codes::VALUE_NOT_MEANT, format!("`{path}` {problem}"), remedy).at(name.span, "this entry"))
}

/// The same for the files of a copy, by what their scan has found. `part` is its rendered part.
pub(super) fn check_copy(
    source: &CopySource,
    part: &Tree,
    oddities: &BTreeMap<ContentHash, Oddity>,
    uses_apt: bool,
) -> Vec<Diagnostic> {
    let Some(copy) = Placed::of(source, part).filter(|copy| !is_set(&copy.entry, VERBATIM)) else { return Vec::new() };
    if oddities.is_empty() && !cron::may_read(&copy.path) {
        return Vec::new();
    }
    let mut files = Vec::new();
    if let Some(manifest) = source.manifest() {
        for entry in manifest.entries() {
            if let EntryKind::File { content, is_program } = entry.kind
                && (oddities.contains_key(&content.hash) || cron::may_read(&copy.path))
            {
                files.push((
                    String::from_utf8_lossy(&copy.absolute(&entry.path)).into_owned(),
                    content.hash,
                    is_program,
                ));
            }
        }
    } else {
        files.push((copy.path.clone(), source.content().hash, false));
    }

    // `check` sees those that are in the document.
    let texts: BTreeSet<&str> = list(part, "write_files").iter().skip(1).map(|file| text(file, "path")).collect();
    files.retain(|(path, ..)| !texts.contains(path.as_str()));
    let found = files.into_iter().filter_map(|(path, hash, is_program)| {
        let mode = mode_of(&copy.entry).unwrap_or(if is_program { PROGRAM_MODE } else { DEFAULT_MODE });
        let for_cron =
            cron::File { path: &path, content: None, mode: Some(mode), owner: text(&copy.entry, "owner"), uses_apt };
        let odd = oddities.get(&hash).and_then(|oddity| mistake(*oddity, &path, mode & 0o111 != 0));
        let (problem, remedy) = odd.or_else(|| cron::mistake(&for_cron))?;
        Some(objection(&path, problem, remedy).at(copy.entry.span, "this entry"))
    });
    found.collect()
}

fn objection(path: &str, problem: &str, remedy: &str) -> Diagnostic {
    let hint = format!("{remedy}; if the content is meant as it is, add `verbatim: true`");
    Diagnostic::error(codes::VALUE_NOT_MEANT, format!("`{path}` {problem}"), hint)
}

/// What is wrong with a file, and the remedy.
fn mistake(oddity: Oddity, path: &str, is_executable: bool) -> Option<(&'static str, &'static str)> {
    const CRLF: (&str, &str) =
        ("has the line ends of Windows (CRLF), and could not run", "save it with LF, for example by `dos2unix`");
    match oddity {
        Oddity::AnsibleVault => {
            let remedy = "make it a secret with `command:ansible-vault view FILE`, and use that as the `content`";
            Some(("is a file of Ansible's vault, and the nodes would get it encrypted", remedy))
        }
        Oddity::GitLfsPointer => Some(("is only a pointer of Git LFS", "fetch the file with `git lfs pull`")),
        Oddity::MarkedScript => {
            Some(("is a script with a byte order mark, and could not run", "save it as UTF-8 without that mark"))
        }
        Oddity::CrlfShellScript => Some(CRLF),
        // Other interpreters accept such line ends, unless the kernel has to read the first line.
        Oddity::CrlfScript => is_executable.then_some(CRLF),
        Oddity::CrlfText => {
            let path = Path::new(path);
            let is_for_shell = path.extension().is_some_and(|ending| ending == "sh")
                || SHELL_TEXTS.iter().any(|place| path.starts_with(place));
            is_for_shell.then_some(CRLF)
        }
    }
}

fn is_executable(file: &Tree) -> bool {
    mode_of(file).is_some_and(|mode| mode & 0o111 != 0)
}

fn mode_of(file: &Tree) -> Option<u32> {
    let digits = text(file, "permissions").trim_start_matches("0o");
    // Programs write 0644 as the decimal number 420.
    u32::from_str_radix(digits, 8)
        .ok()
        .map(|mode| if digits == "420" { DEFAULT_MODE } else { mode })
        .or_else(|| digits.parse().ok())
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
