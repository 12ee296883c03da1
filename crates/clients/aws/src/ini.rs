//! Reads the format of `~/.aws/config` and `~/.aws/credentials` as botocore does.

use std::collections::BTreeMap;
use std::path::Path;

use crate::AwsError;

use muster_types::text;

/// Keys are in lower case. An indented `b = 1` below `a =` has the key `a.b`. Quotes and `#` are part of values.
pub(crate) type Section = BTreeMap<String, String>;

/// A missing file has no sections.
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, Section>, AwsError> {
    let bytes = match fs_err::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };
    let text = text::decode(&path.display(), &bytes).map_err(std::io::Error::from)?;
    let mut sections: Vec<(String, Section)> = Vec::new();
    // The last key that is not nested, and its indentation.
    let mut outer: Option<(String, usize)> = None;
    for (index, whole) in text.lines().enumerate() {
        let wrong =
            |reason: &str| AwsError::Syntax { path: path.to_owned(), line: index + 1, reason: reason.to_owned() };
        let (line, indentation) = (whole.trim(), whole.len() - whole.trim_start().len());
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let name = name.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" ");
            if sections.iter().any(|(known, _)| *known == name) {
                return Err(wrong(&format!("the section [{name}] occurs twice")));
            }
            sections.push((name, Section::new()));
            outer = None;
            continue;
        }
        let (_, section) = sections.last_mut().ok_or_else(|| wrong("a section such as [default] must come first"))?;
        let parent = outer.as_ref().filter(|(_, depth)| indentation > *depth).map(|(key, _)| key.clone());
        if let Some(value) = parent.as_ref().and_then(|key| section.get_mut(key)).filter(|value| !value.is_empty()) {
            value.extend(["\n", line]);
            continue;
        }
        let (key, value) = line.split_once(['=', ':']).ok_or_else(|| wrong("expected `key = value`"))?;
        let key = key.trim().to_lowercase();
        let key = match parent {
            Some(parent) => format!("{parent}.{key}"),
            None => outer.insert((key, indentation)).0.clone(),
        };
        if section.insert(key, value.trim().to_owned()).is_some() {
            return Err(wrong("this key occurs twice in its section"));
        }
    }
    Ok(sections.into_iter().collect())
}
