//! Files that are sent with a task, fetched before it runs, or stored after it.

use std::collections::HashSet;
use std::path::{Component, Path};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Output;

/// A file or folder in a storage system, and its place in the task's folder. In an array, `{{.}}` in both stands for the item.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DataFile {
    pub url: String,
    /// Relative, and without `..`.
    pub path: String,
}

/// A file that is a part of its task, so that all runs get the same content.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct BundledFile {
    /// Relative, and without `..`.
    pub path: String,
    /// Required. It is left out where a task is shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<Output>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_executable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum DataError {
    #[error(
        "an input or output needs a URL such as s3://BUCKET/KEY; write `URL[:PATH]` for an input, `PATH:URL` for an output"
    )]
    Url,
    #[error("`{0}` is not a path below the task's folder")]
    Path(String),
    #[error(
        "the files that are sent with a task may have 1 MiB in all; give larger ones by a URL such as s3://BUCKET/KEY"
    )]
    TooLarge,
    #[error("the file `{0}` has no `content`")]
    NoContent(String),
    #[error("two inputs have the path `{0}`")]
    Twice(String),
}

impl BundledFile {
    /// The limit for the paths and contents of all files of a task.
    pub const BYTES_MAX: usize = 1 << 20;

    pub(crate) fn check_all(files: &[Self], inputs: &[DataFile]) -> Result<(), DataError> {
        let mut paths: HashSet<_> = inputs.iter().map(|input| Path::new(".").join(&input.path)).collect();
        let mut bytes = 0;
        for Self { path, content, .. } in files {
            check_path(path)?;
            if !paths.insert(Path::new(".").join(path)) {
                return Err(DataError::Twice(path.clone()));
            }
            bytes += path.len() + content.as_ref().ok_or_else(|| DataError::NoContent(path.clone()))?.0.len();
        }
        if bytes > Self::BYTES_MAX { Err(DataError::TooLarge) } else { Ok(()) }
    }
}

impl DataFile {
    /// Parses `URL[:PATH]`. The default path is the last part of the URL. The colons of a time such as 12:30 belong to the URL,
    /// and all colons do if the text ends with one.
    pub fn input(text: &str) -> Result<Self, DataError> {
        let host = text.find("://").ok_or(DataError::Url)? + 3;
        let after_host = text[host..].find('/').map_or(text.len(), |at| host + at);
        let colon =
            text.rmatch_indices(':').map(|(at, _)| at).find(|at| *at > after_host && !is_within_time(text, *at));
        let (url, path) = colon.map_or((text, ""), |at| (&text[..at], &text[at + 1..]));
        let name = url.split('?').next().and_then(|url| url.trim_end_matches('/').rsplit('/').next()).unwrap_or("");
        Self::checked(url, if path.is_empty() { name } else { path })
    }

    /// Parses `PATH:URL`.
    pub fn output(text: &str) -> Result<Self, DataError> {
        let colon = text.find("://").and_then(|at| text[..at].rfind(':')).ok_or(DataError::Url)?;
        Self::checked(&text[colon + 1..], &text[..colon])
    }

    fn checked(url: &str, path: &str) -> Result<Self, DataError> {
        let file = Self { url: url.to_owned(), path: path.to_owned() };
        file.check().map(|()| file)
    }

    /// Whether all runs of an array store this output under the same name. `is_into`: whether the URL names a folder.
    pub fn is_shared(&self, is_into: bool) -> bool {
        let name = self.path.trim_end_matches('/').rsplit('/').next().filter(|_| is_into);
        !self.url.contains("{{") && !name.is_some_and(|name| name.contains("{{"))
    }

    pub fn check(&self) -> Result<(), DataError> {
        if !self.url.contains("://") {
            return Err(DataError::Url);
        }
        check_path(&self.path)
    }
}

fn check_path(path: &str) -> Result<(), DataError> {
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if path.is_empty() || !Path::new(path).components().all(is_inside) {
        return Err(DataError::Path(path.to_owned()));
    }
    Ok(())
}

/// Whether a colon has one or two digits before it, and exactly two after it. The only letter that may precede a time is the `T`
/// after a date.
fn is_within_time(text: &str, colon: usize) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let before = text[..colon].trim_end_matches(is_digit);
    let digits_after = text[colon + 1..].bytes().take_while(u8::is_ascii_digit).count();
    let follows_date = before.strip_suffix('T').is_some_and(|date| date.ends_with(is_digit));
    (1..=2).contains(&(colon - before.len()))
        && digits_after == 2
        && (follows_date || !before.ends_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_is_separated_from_the_url() {
        let parts = |file: Result<DataFile, DataError>| file.map(|file| format!("{} {}", file.url, file.path)).ok();
        assert_eq!(parts(DataFile::input("https://h:8443/a/b.gz?k=1")).unwrap(), "https://h:8443/a/b.gz?k=1 b.gz");
        assert_eq!(parts(DataFile::input("s3://b/x:y:in/x")).unwrap(), "s3://b/x:y in/x");
        assert_eq!(parts(DataFile::output("a:b:s3+http://h:9000/b/")).unwrap(), "s3+http://h:9000/b/ a:b");
        assert_eq!(parts(DataFile::input("s3://b/t 12:30:05")).unwrap(), "s3://b/t 12:30:05 t 12:30:05");
        assert_eq!(parts(DataFile::input("s3://b/t 12:30:05:t")).unwrap(), "s3://b/t 12:30:05 t");
        assert_eq!(parts(DataFile::input("s3://b/x:y:")).unwrap(), "s3://b/x:y x:y");
        assert_eq!(parts(DataFile::input("s3://b/p.h5:10x.h5")).unwrap(), "s3://b/p.h5 10x.h5");
        assert_eq!(parts(DataFile::input("s3://b/01-09T12:30")).unwrap(), "s3://b/01-09T12:30 01-09T12:30");
        for wrong in [DataFile::input("x"), DataFile::input("s3://b/x:../y"), DataFile::output("s3://b/x")] {
            assert_eq!(parts(wrong), None);
        }
    }
}
