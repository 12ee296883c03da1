//! Reads `write_files`.

use std::io::Read as _;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use muster_doc::{Node, Style, Tree, codes};

use crate::access::lists_rights;
use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::{FileStep, Followed, Owner, StepKind};

/// Size limit of a decoded file.
const CONTENT_BYTES_MAX: u64 = 8 << 20;

/// The paths of the agent's own files begin with one of these.
pub(super) const OWN_FILES: [&str; 4] =
    ["/etc/systemd/system/muster-agent", "/run/muster/", "/usr/local/lib/muster/", "/var/lib/muster"];

pub(super) const KEYS: &[&str] = &["path", "content", "encoding", "owner", "permissions", "append", "defer", "source"];

pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(crate) fn read(fields: &mut Fields, tree: &Tree) -> Vec<Draft> {
    let mut drafts = Vec::new();
    let items = present(tree, "write_files").and_then(|tree| fields.list(tree, "`write_files`"));
    for item in items.unwrap_or_default().iter().filter(|item| !item.is_null()) {
        let Some(file) = file(fields, item) else { continue };
        let is_deferred = present(item, "defer").map(|_| fields.flag(item, "defer", false));
        drafts.push(Draft {
            is_deferred,
            ..Draft::converge(format!("write_files[{}]", file.path), StepKind::File(file))
        });
    }
    drafts
}

fn file(fields: &mut Fields, item: &Tree) -> Option<FileStep> {
    let entries = fields.mapping(item, "an item of `write_files`")?;
    for entry in entries.iter().filter(|(key, _)| key.text != FileStep::PRIVATE_KEY && key.text != FileStep::ONCE) {
        fields.unknown_keys(std::slice::from_ref(entry), "an item of `write_files`", KEYS, &[]);
    }
    let append = fields.flag(item, "append", false);
    let (path, content) = (path(fields, item), content(fields, item));
    let mode = present(item, "permissions").and_then(|tree| permissions(fields, tree));
    let is_private = fields.flag(item, FileStep::PRIVATE_KEY, false) && !append;
    let (mode, private_mode) = if is_private { (None, mode) } else { (mode, None) };
    let owner = present(item, "owner").and_then(|tree| owner(fields, tree));
    let is_once = fields.flag(item, FileStep::ONCE, false);
    if is_once && (append || path.as_ref().is_some_and(|path| lists_rights(path))) {
        let message = "a file that gives access, or that is appended to, cannot be written only once".to_owned();
        fields.unsuitable(item, message, "remove `once`, so that Muster knows what the file has");
    }
    Some(FileStep {
        path: path?,
        content: content?,
        append,
        is_once,
        mode,
        private_mode,
        owner,
        followed: Followed::No,
    })
}

fn path(fields: &mut Fields, item: &Tree) -> Option<String> {
    let Some(tree) = present(item, "path") else {
        fields.missing(item, "an item of `write_files`", "path");
        return None;
    };
    let text = fields.text(tree, "`path`")?;
    let path = plain_path(&text);
    if text.contains('\0') || path == "/" {
        fields.unsuitable(tree, format!("`{text}` is not a file path"), "give the path of a file");
        return None;
    }
    if !text.starts_with('/') {
        let message = format!("the path `{text}` is not absolute; `{path}` is used instead");
        fields.no_effect(tree.span, message, &format!("write `{path}`"));
    }
    Some(path)
}

/// Normalises a path: resolves `.`, `..` and repeated slashes. A relative path is taken from the root.
pub fn plain_path(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// Permission bits that are common for files; used to tell octal modes from decimal ones.
const USUAL: [u32; 22] = [
    0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o664, 0o666, 0o700, 0o710, 0o711, 0o740,
    0o744, 0o750, 0o755, 0o770, 0o775, 0o777,
];

/// Accepts octal digits: `"0644"`, `0644`, `0o644`, `644`. An unquoted number that makes sense only as the decimal form of
/// a mode (`420` for 0644) is read as decimal. cloud-init accepts all of these, too.
pub(super) fn permissions(fields: &mut Fields, tree: &Tree) -> Option<u32> {
    let text = fields.text(tree, "`permissions`")?;
    let digits = text.trim().trim_start_matches("0o").trim_start_matches("0O");
    let in_range = |mode: &u32| *mode <= 0o7777 && !digits.starts_with('+');
    let is_usual = |mode: &u32| USUAL.contains(&(mode & 0o777));
    let octal = u32::from_str_radix(digits, 8).ok().filter(in_range);
    let is_number =
        matches!(&tree.node, Node::Scalar(scalar) if scalar.style == Style::Plain) && !text.starts_with('0');
    let number = digits.parse::<u32>().ok().filter(|mode| is_number && in_range(mode) && is_usual(mode));
    let mode = octal.filter(|mode| number.is_none() || is_usual(mode)).or(number);
    if mode.is_none() {
        let message = format!("`{text}` is not a valid file mode");
        let hint = "write three or four octal digits in quotes, such as \"0644\"";
        fields.error(codes::FILE_MODE, tree.span, message, hint);
    }
    mode
}

/// `user:group`, `user` or `:group`, by name or number; `-1` and `none` leave that part unchanged.
pub(super) fn owner(fields: &mut Fields, tree: &Tree) -> Option<Owner> {
    let text = fields.text(tree, "`owner`")?;
    let mut parts = text.splitn(2, ':').map(|part| {
        let part = part.trim();
        let given = !matches!(part.to_ascii_lowercase().as_str(), "" | "-1" | "none");
        given.then(|| part.to_owned())
    });
    let (user, group) = (parts.next().flatten(), parts.next().flatten());
    if user.iter().chain(&group).any(|name| !crate::fields::is_field(name)) {
        fields.unsuitable(tree, format!("`{text}` is not a valid owner"), "write it as user:group");
        return None;
    }
    Some(Owner { user, group })
}

fn content(fields: &mut Fields, item: &Tree) -> Option<Vec<u8>> {
    let given = present(item, "content");
    if let Some(source) = present(item, "source") {
        let message = "`source` in an item of `write_files` is not supported".to_owned();
        if given.is_none() {
            fields.error(
                codes::CLOUD_KEY_NOT_DONE,
                source.span,
                message,
                "use `content`, or download the file in runcmd",
            );
            return None;
        }
        fields.warning(codes::CLOUD_KEY_NOT_DONE, source.span, message, "`content` is used; remove `source`");
    }
    let Some(tree) = given else { return Some(Vec::new()) };
    let text = fields.text(tree, "`content`")?;
    let encoding = fields.optional_text(item, "encoding").unwrap_or_default();
    match decode(&text, encoding.trim().to_ascii_lowercase().as_str()) {
        Ok(content) => Some(content),
        Err(Undecodable::Encoding) => {
            let message = format!("`{encoding}` is not a known encoding, so the content is written unchanged");
            let place = present(item, "encoding").unwrap_or(item);
            fields.no_effect(place.span, message, "use one of text/plain, b64, gz or gz+b64");
            Some(text.into_bytes())
        }
        Err(Undecodable::Content(why)) => {
            let message = format!("the content cannot be decoded as `{encoding}`: {why}");
            fields.error(codes::CLOUD_CONTENT, tree.span, message, "encode it again, or correct `encoding`");
            None
        }
    }
}

enum Undecodable {
    Encoding,
    Content(String),
}

fn decode(text: &str, encoding: &str) -> Result<Vec<u8>, Undecodable> {
    match encoding {
        "" | "text/plain" => Ok(text.as_bytes().to_vec()),
        "b64" | "base64" => unbase64(text),
        "gz+b64" | "gz+base64" | "gzip+b64" | "gzip+base64" => gunzip(&unbase64(text)?),
        // YAML stores bytes as `!!binary`, which is base64; writers that escape them instead produce one character per
        // byte.
        "gz" | "gzip" => match latin1(text) {
            Some(bytes) if bytes.starts_with(&[0x1f, 0x8b]) => gunzip(&bytes),
            _ => gunzip(&unbase64(text)?),
        },
        _ => Err(Undecodable::Encoding),
    }
}

fn unbase64(text: &str) -> Result<Vec<u8>, Undecodable> {
    let packed: String = text.split_ascii_whitespace().collect();
    BASE64.decode(packed).map_err(|error| Undecodable::Content(error.to_string()))
}

fn gunzip(bytes: &[u8]) -> Result<Vec<u8>, Undecodable> {
    let mut content = Vec::new();
    let mut reader = flate2::read::MultiGzDecoder::new(bytes).take(CONTENT_BYTES_MAX + 1);
    reader.read_to_end(&mut content).map_err(|error| Undecodable::Content(error.to_string()))?;
    if content.len() as u64 > CONTENT_BYTES_MAX {
        return Err(Undecodable::Content(format!("it decompresses to more than {CONTENT_BYTES_MAX} bytes")));
    }
    Ok(content)
}

fn latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|c| u8::try_from(u32::from(c)).ok()).collect()
}

/// A file that is created for a key other than `write_files`.
pub(crate) fn made_file(path: &str, content: String, mode: u32) -> StepKind {
    StepKind::File(FileStep { mode: Some(mode), ..FileStep::plain(path.to_owned(), content) })
}
