//! Reads the content of a folder from an answer of `WebDAV`, or from the index page of a web server.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use muster_aws::Xml;
use percent_encoding::percent_decode_str;
use regex::Regex;

use crate::systems::rest;
use crate::{Entry, Kind};

static LINK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?i)<a\s[^>]*?href\s*=\s*(?:"([^"]*)"|'([^']*)')"#).expect("the pattern is valid"));

/// The decoded path of a link that has a host or begins with a slash, without slashes around it.
fn path_of(link: &str) -> (String, bool) {
    let path = link.split_once("://").map_or(link, |(_, rest)| rest.split_once('/').map_or("", |(_, path)| path));
    let decoded = percent_decode_str(path.trim_matches('/'));
    (decoded.clone().decode_utf8_lossy().into_owned(), decoded.decode_utf8().is_ok())
}

/// The name of a path that is directly in the folder.
fn child<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    let name = if folder.is_empty() { path } else { path.strip_prefix(folder)?.strip_prefix('/')? };
    (!name.contains('/') && !["", ".", ".."].contains(&name)).then_some(name)
}

/// The entries of an answer to PROPFIND, named by their whole paths.
pub(super) fn described(answer: &Xml) -> Vec<Entry> {
    let entry = |response: &Xml| {
        let parts = response.items("").iter().filter(|part| part.text("status").contains(" 200"));
        let properties: Vec<&Xml> = parts.flat_map(|part| part.items("prop")).collect();
        let get = |name: &str| properties.iter().find(|property| property.name() == name);
        let (name, is_valid) = path_of(response.text("href"));
        let modified = get("getlastmodified").and_then(|time| rest::http_time(time.text("")));
        let kind = match get("resourcetype").and_then(|kind| kind.at("collection")) {
            _ if !is_valid => Kind::Misnamed,
            Some(_) => Kind::Folder,
            None => Kind::File,
        };
        let size = get("getcontentlength").and_then(|size| size.text("").parse().ok()).unwrap_or(0);
        Entry { name, kind, size, modified, source_modified: modified, ..Entry::default() }
    };
    answer.items("").iter().filter(|part| part.name() == "response").map(entry).collect()
}

pub(super) fn children(entries: Vec<Entry>, folder: &str) -> Vec<Entry> {
    let named = |entry: Entry| Some(Entry { name: child(&entry.name, folder)?.to_owned(), ..entry });
    entries.into_iter().filter_map(named).collect()
}

/// The links of a page that lead directly below it. Their sizes are not known.
pub(super) fn linked(page: &str, folder: &str) -> Vec<Entry> {
    let mut names = BTreeSet::new();
    for found in LINK.captures_iter(page) {
        let link = found.get(1).or(found.get(2)).map_or("", |link| link.as_str()).replace("&amp;", "&");
        if link.contains(['?', '#']) || link.contains("://") || link.starts_with("mailto:") {
            continue;
        }
        let (path, _) = path_of(link.trim_start_matches("./"));
        let name = child(&path, if link.starts_with('/') { folder } else { "" });
        names.extend(name.map(|name| (name.to_owned(), link.ends_with('/'))));
    }
    let entry = |(name, is_folder)| if is_folder { Entry::folder(name) } else { Entry { name, ..Entry::default() } };
    names.into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_page_gives_only_what_is_below_it() {
        let page = r#"<a href="../">up</a> <A HREF='?C=N'>name</A> <a href="a%20b.txt">a</a> <a class=x href="./sub/">s</a>
            <a href="/pub/c&amp;d">c</a> <a href="/other/e">e</a> <a href="https://h/pub/f">f</a> <a href="%2E%2E">g</a>"#;
        let names: Vec<_> = linked(page, "pub").into_iter().map(|entry| (entry.is_folder(), entry.name)).collect();
        assert_eq!(names, [(false, "a b.txt".into()), (false, "c&d".into()), (true, "sub".to_owned())]);
    }
}
