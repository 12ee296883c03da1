//! Reports the warnings that programs on the node leave as files.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::StatusReply;
use serde_json::{Map, Value};

use crate::node::Node;
use crate::parts::{Parts, StatusPart};

const FOLDER: &str = "run/muster/warnings";
const FILES_MAX: usize = 16;
const BYTES_MAX: u64 = 1024;

struct Warnings(Arc<Node>);

pub(crate) fn add(parts: &mut Parts) {
    parts.status(Warnings(Arc::clone(&parts.node)));
}

#[async_trait]
impl StatusPart for Warnings {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        let warnings = read(&self.0.root.join(FOLDER));
        if !warnings.is_empty() {
            status.parts.insert(StatusReply::WARNINGS.to_owned(), warnings.into());
        }
    }
}

fn read(folder: &Path) -> Map<String, Value> {
    let files = fs_err::read_dir(folder).into_iter().flatten().flatten().filter(|entry| entry.path().is_file());
    let warnings = files.filter_map(|file| {
        let mut bytes = Vec::new();
        fs_err::File::open(file.path()).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes).trim().replace(|c: char| c.is_control() && c != '\n', " ");
        (!text.is_empty()).then(|| (file.file_name().to_string_lossy().into_owned(), Value::from(text)))
    });
    warnings.take(FILES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_text_are_warnings_of_limited_length() {
        let folder = tempfile::tempdir().unwrap();
        fs_err::create_dir(folder.path().join("folder")).unwrap();
        for (name, text) in [("empty", "\n"), ("disk", "it is\x1bslow\nreplace it\n"), ("long", &"x".repeat(5000))] {
            fs_err::write(folder.path().join(name), text).unwrap();
        }
        let expected = serde_json::json!({ "disk": "it is slow\nreplace it", "long": "x".repeat(1024) });
        assert_eq!(Value::from(read(folder.path())), expected);
        assert!(read(&folder.path().join("missing")).is_empty());
    }
}
