//! Stores the tables of machines as the text that versions up to 0.5 have read from them. Those replaced each wrong byte.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::paths::plain;
use muster_engine::compile::stored_tables;
use muster_store_sql::migrations::StoredCluster;
use muster_types::text;

use super::versions::{convert_all, with_source};
use crate::context::Context;
use crate::versions::bundle::{Bundle, Content};

pub(super) fn convert_to_text(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    convert_all(cluster, context, with_text)
}

/// Other files may be meant for nodes, and stay as they are.
fn with_text(mut bundle: Bundle) -> Result<Option<Bundle>, Failure> {
    let is_no_text = |path: &str, content: &Content| text::decode(&path, &content.0).is_err();
    if !bundle.files.iter().any(|(path, content)| is_no_text(path, content)) {
        return Ok(None);
    }
    let tables: Vec<_> = with_source(&bundle, |source, files, root| {
        let paths = stored_tables(source, files, &bundle.reading.profiles);
        paths.iter().filter_map(|path| plain(path).strip_prefix(root).map(Path::to_owned).ok()).collect()
    })?;

    let mut is_changed = false;
    for (path, content) in &mut bundle.files {
        if tables.iter().any(|table| table == Path::new(path)) && is_no_text(path, content) {
            content.0 = String::from_utf8_lossy(&content.0).into_owned().into_bytes();
            is_changed = true;
        }
    }
    Ok(is_changed.then_some(bundle))
}

#[cfg(test)]
mod tests {
    use muster_engine::compile::Retained;
    use muster_store::Reading;

    use super::*;

    const LATIN_1: &[u8] = b"mac;note\n52:54:00:00:00:01;K\xfcche\n";
    const FILE: &str = "groups: { n: { hosts: { inventory: ../rack.csv }, files: { /srv/a: { source: data.csv } } } }";

    #[test]
    fn a_table_of_machines_becomes_text_once_and_a_file_for_nodes_stays() {
        let files =
            [("lab/site/cluster.yaml", FILE.as_bytes()), ("lab/rack.csv", LATIN_1), ("lab/site/data.csv", LATIN_1)];
        let bundle = Bundle {
            main: files[0].0.to_owned(),
            files: files.map(|(path, content)| (path.to_owned(), Content(content.to_vec()))).into(),
            copies: [].into(),
            reading: Reading::default(),
            retained: Retained::default(),
            kept_defaults: None,
            has_private_files: false,
        };

        let converted = with_text(bundle).unwrap().unwrap();
        assert_eq!(converted.files["lab/rack.csv"].0, "mac;note\n52:54:00:00:00:01;K\u{fffd}che\n".as_bytes());
        assert_eq!(converted.files["lab/site/data.csv"].0, LATIN_1);
        assert!(with_text(converted).unwrap().is_none());
    }
}
