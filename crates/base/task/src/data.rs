//! Files that are fetched before a task runs, or stored after it.

use std::path::{Component, Path};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A file or folder in a storage system, and its place in the task's folder. In an array, `{{.}}` in both stands for the item.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct DataFile {
    pub url: String,
    /// Relative, and without `..`.
    pub path: String,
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
}

impl DataFile {
    /// Parses `URL[:PATH]`. The default path is the last part of the URL.
    pub fn input(text: &str) -> Result<Self, DataError> {
        let host = text.find("://").ok_or(DataError::Url)? + 3;
        let path = text[host..].find('/').map_or(text.len(), |at| host + at);
        let (url, path) = match text[path..].rfind(':') {
            Some(at) => (&text[..path + at], &text[path + at + 1..]),
            None => (
                text,
                text.split('?').next().and_then(|url| url.trim_end_matches('/').rsplit('/').next()).unwrap_or(""),
            ),
        };
        Self::checked(url, path)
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
        let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
        if !self.url.contains("://") {
            return Err(DataError::Url);
        }
        if self.path.is_empty() || !Path::new(&self.path).components().all(is_inside) {
            return Err(DataError::Path(self.path.clone()));
        }
        Ok(())
    }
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
        for wrong in [DataFile::input("x"), DataFile::input("s3://b/x:../y"), DataFile::output("s3://b/x")] {
            assert_eq!(parts(wrong), None);
        }
    }
}
