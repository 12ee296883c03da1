//! Collects the keys that groups have in common with recipes. The reader of recipes types them.

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Node, Tree};

pub const KEYS: [&str; 9] =
    ["repositories", "packages", "users", "filesystems", "files", "ensure", "units", "reload", "data"];

/// A mapping with only these keys; `None` if it would be empty.
pub(crate) fn read(map: &mut MapReader<'_>) -> Option<Tree> {
    let entries = KEYS.into_iter().filter_map(|key| map.entry(key)).filter(|(_, value)| !value.is_null());
    let entries: Vec<_> = entries.map(|(key, value)| (key.clone(), value.clone())).collect();
    (!entries.is_empty()).then(|| Tree { node: Node::Map(entries), span: map.span() })
}

/// Reads the key `all` of a cluster file.
pub(crate) fn read_common(file: &mut MapReader<'_>, out: &mut Findings) -> Option<Tree> {
    let mut map = MapReader::new(file.get("all").filter(|tree| !tree.is_null())?, "`all`", out)?;
    let settings = read(&mut map);
    map.finish(out);
    settings
}
