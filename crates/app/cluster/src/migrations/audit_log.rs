//! Gives each entry of the audit log a document and a title. Versions before 0.3 wrote files of lines, and 0.3 wrote no titles.

use std::collections::BTreeMap;

use muster_app::error::Failure;
use muster_store::{Documents, StoreError, Write};
use serde_json::{Map, Value};

use crate::context::Context;
use crate::state::audit::{ORDERS, TASKS};
use crate::store::migrations::state_files::FILE_PREFIX;

type Entry = Map<String, Value>;

pub(super) fn convert(context: &Context) -> Result<(), Failure> {
    Ok([ORDERS, TASKS].into_iter().try_for_each(|log| convert_log(&context.documents().at(log)))?)
}

fn convert_log(log: &Documents) -> Result<(), StoreError> {
    let mut entries: BTreeMap<String, Entry> = BTreeMap::new();
    let mut writes = Vec::new();
    for document in log.list()? {
        let is_file = document.name.starts_with(FILE_PREFIX);
        // A crash may have cut off a line.
        let lines = document.content.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        for line in lines.filter(|line: &Entry| is_file || text(line, "title").is_empty()) {
            // The exit code has a line of its own, which may be in the next file.
            let entry = entries.entry(text(&line, "id").to_owned()).or_default();
            entry.extend(line.into_iter().filter(|(_, value)| !value.is_null()));
        }
        if is_file {
            writes.push(Write::Remove { name: document.name });
        }
    }

    for (id, mut entry) in entries.into_iter().filter(|(id, entry)| !id.is_empty() && entry.contains_key("order")) {
        if text(&entry, "title").is_empty() {
            let order = text(&entry, "order");
            let title = order.split_once(": ").map_or(order, |(action, _)| action).to_owned();
            entry.insert("title".to_owned(), title.into());
        }
        writes.push(Write::json(id, &entry)?);
    }
    if !writes.is_empty() {
        log.commit(writes)?;
    }
    Ok(())
}

fn text<'a>(entry: &'a Entry, field: &str) -> &'a str {
    entry.get(field).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_become_entries_with_titles_and_exit_codes() {
        let log = Documents::in_memory();
        log.put("0-a", "{\"id\":\"1-7\",\"exit\":3}\n{\"id\":\"2-7\",\"ord").unwrap();
        log.put("0-b", "{\"id\":\"1-7\",\"order\":\"exec web-1: echo a: b\",\"exit\":null}\n").unwrap();
        log.put_json("3-7", &json!({ "id": "3-7", "order": "ca create" })).unwrap();
        log.put_json("4-7", &json!({ "id": "4-7", "order": "a: b: c", "title": "a: b" })).unwrap();

        for _ in 0..2 {
            convert_log(&log).unwrap();
            let entries: Vec<Value> = log.list().unwrap().iter().map(|found| log.parse(found).unwrap()).collect();
            let expected = [
                json!({ "id": "1-7", "order": "exec web-1: echo a: b", "title": "exec web-1", "exit": 3 }),
                json!({ "id": "3-7", "order": "ca create", "title": "ca create" }),
                json!({ "id": "4-7", "order": "a: b: c", "title": "a: b" }),
            ];
            assert_eq!(entries, expected);
        }
    }
}
