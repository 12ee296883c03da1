//! Reads a line of a task file, with the options that only this machine can resolve: its files, its variables and `last`.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use muster_server::tasks::TaskReader;
use muster_task::{Items, TaskSpec};
use muster_types::{Redacted, text};
use serde_json::{Map, Value};

use super::sent_files;

pub(super) struct WrittenTask {
    pub(super) spec: TaskSpec,
    /// Its dependencies `last` and `last:ended`, which `spec` lacks.
    pub(super) after_last: Vec<String>,
}

pub(super) fn read(line: &[u8]) -> anyhow::Result<WrittenTask> {
    if let Ok(spec) = serde_json::from_slice(line) {
        return Ok(WrittenTask { spec, after_last: Vec::new() });
    }
    let mut fields: Map<String, Value> = serde_json::from_slice(line)?;
    let after_last = take(&mut fields, "after", |text| ["last", "last:ended"].contains(&text));
    let variables = take(&mut fields, "env", |text| !text.contains('='));
    let paths = ["input", "inputs"].map(|name| take(&mut fields, name, |text| !text.contains("://")));
    let (lines, json) = (take_file(&mut fields, "each_line")?, take_file(&mut fields, "each_json")?);

    let mut spec = TaskReader::default().expand(fields)?;
    for name in variables {
        let value = std::env::var(&name).map_err(|_| anyhow!("`env` names a variable that is not set"))?;
        spec.env.insert(name, Redacted::new(value));
    }
    let paths: Vec<PathBuf> = paths.into_iter().flatten().map(PathBuf::from).collect();
    spec.files.extend(sent_files::read(&paths).map_err(|failure| anyhow!("{}", failure.message()))?);
    let json = json.as_deref().map(Items::of_json).transpose().context("`each_json` is not a JSON list")?;
    for items in lines.as_deref().map(Items::of_lines).into_iter().chain(json) {
        ensure!(spec.items.replace(items).is_none(), "it has several lists of items");
    }
    Ok(WrittenTask { spec, after_last })
}

/// Removes some texts from an option that can be repeated.
fn take(fields: &mut Map<String, Value>, name: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let Some(value) = fields.get_mut(name) else { return Vec::new() };
    let mut values = match value.take() {
        Value::Array(values) => values,
        single => vec![single],
    };
    let taken = values.extract_if(.., |value| value.as_str().is_some_and(&is_wanted));
    let texts = taken.filter_map(|value| value.as_str().map(str::to_owned)).collect();
    *value = values.into();
    texts
}

/// Removes an option that names a file, and returns the text of that file.
fn take_file(fields: &mut Map<String, Value>, name: &str) -> anyhow::Result<Option<String>> {
    let Some(path) = fields.remove(name) else { return Ok(None) };
    let path = path.as_str().with_context(|| format!("`{name}` must be the path of a file"))?;
    Ok(Some(text::decode(&path, &fs_err::read(path)?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_variables_and_the_last_task_are_resolved() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("list");
        fs_err::write(&path, "a\n\nb\n").unwrap();
        let line = serde_json::json!({
            "command": ["x"], "input": [path, "s3://b/k"], "each_line": path, "env": ["PATH", "A=1"], "after": ["last:ended", 5],
        });
        let WrittenTask { spec, after_last } = read(line.to_string().as_bytes()).unwrap();
        assert_eq!((spec.files[0].path.as_str(), spec.inputs[0].path.as_str(), spec.count()), ("list", "k", 2));
        assert_eq!(*spec.env["PATH"].expose(), std::env::var("PATH").unwrap());
        assert_eq!((spec.env.len(), spec.after.len()), (2, 1));
        assert_eq!(after_last, ["last:ended"]);
    }
}
