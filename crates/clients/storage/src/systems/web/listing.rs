//! Reads the content of a folder from an answer of `WebDAV`, or from the index page of a web server.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use muster_aws::Xml;
use percent_encoding::percent_decode_str;
use regex::Regex;

use crate::location::parent;
use crate::systems::rest;
use crate::{Entry, ErrorKind, Kind, Result, StorageError, name};

static LINK: LazyLock<Regex> =
    LazyLock::new(|| pattern(r#"(?i)<a\s(?:[^>]*?\s)?href\s*=\s*(?:"([^"]*)"|'([^']*)'|([^\s>]+))"#));
/// What the generators of index pages write: a heading with these words, or with a path.
static INDEX: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"(?i)<(?:title|h1)[^>]*>\s*(?:index of|directory listing|listing directory|(?:\S+ - )?/)")
});
static PASSWORD: LazyLock<Regex> = LazyLock::new(|| pattern(r#"(?i)<input\s[^>]*type\s*=\s*["']?password"#));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

fn not_understood(what: &str) -> StorageError {
    StorageError::new(ErrorKind::Failed, format!("the server's answer is not {what}"))
        .hint("open the URL in a browser: it may show a notice, or ask for a log-in")
}

/// Splits a URL into its host and the rest. The host of a path is empty.
fn split_host(link: &str) -> (&str, &str) {
    let rest = link.split_once("//").filter(|(scheme, _)| scheme.is_empty() || crate::is_url(link));
    rest.map_or(("", link), |(_, rest)| rest.split_at(rest.find('/').unwrap_or(rest.len())))
}

/// The decoded path of a link, without slashes around it.
pub(super) fn path_of(link: &str) -> String {
    name::encode(&percent_decode_str(split_host(link).1.trim_matches('/')).collect::<Vec<u8>>())
}

/// The name of a path that is directly in the folder.
fn child<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    name::within(path, folder).filter(|name| !name.contains('/') && !["", ".", ".."].contains(name))
}

/// The entries of an answer to PROPFIND, named by their whole paths. There is at least one.
pub(super) fn described(answer: &str) -> Result<Vec<Entry>> {
    read_responses(answer, entry)
}

/// The entry of an answer to PROPFIND with depth 0.
pub(super) fn single(answer: &str) -> Result<Entry> {
    let read = |response: &Xml| match entry(response) {
        Entry { problem: Some(_), .. } if status_line(response).contains(" 404") => Err(StorageError::not_found()),
        Entry { problem: Some(problem), .. } => Err(StorageError::new(ErrorKind::Failed, problem)),
        entry => Ok(entry),
    };
    read_responses(answer, read)?.swap_remove(0)
}

fn read_responses<T>(answer: &str, read: impl Fn(&Xml) -> T) -> Result<Vec<T>> {
    let answer = Xml::parse(answer).filter(|answer| answer.name() == "multistatus").unwrap_or_default();
    let entries: Vec<T> = answer.items("").iter().filter(|part| part.name() == "response").map(read).collect();
    if entries.is_empty() { Err(not_understood("one of WebDAV")) } else { Ok(entries) }
}

fn entry(response: &Xml) -> Entry {
    let parts = response.items("").iter().filter(|part| part.text("status").contains(" 200"));
    let properties: Vec<&Xml> = parts.flat_map(|part| part.items("prop")).collect();
    let get = |name: &str| properties.iter().find(|property| property.name() == name);
    let name = path_of(response.text("href"));
    if properties.is_empty() {
        return Entry::unreadable(
            name,
            format!("the server does not describe it: {}", muster_types::OneLine(status_line(response))),
        );
    }
    let modified = get("getlastmodified").and_then(|time| rest::http_time(time.text("")));
    if get("resourcetype").map_or(response.text("href").ends_with('/'), |kind| kind.at("collection").is_some()) {
        return Entry { modified, ..Entry::folder(name) };
    }
    Entry {
        name,
        size: get("getcontentlength").and_then(|size| size.text("").parse().ok()),
        modified,
        ..Entry::default()
    }
}

fn status_line(response: &Xml) -> &str {
    response.find("status").map_or("", |status| status.text(""))
}

/// Behind a proxy, the server's own path of the folder may have another beginning.
pub(super) fn children(entries: Vec<Entry>, folder: &str) -> Result<Vec<Entry>> {
    let unexpected = || not_understood("a listing of this folder");
    let top = entries.iter().min_by_key(|entry| entry.name.len()).ok_or_else(unexpected)?;
    let (own, asked) = (format!("/{}", top.name.to_lowercase()), format!("/{}", folder.to_lowercase()));
    let base = match () {
        // Some servers do not list the folder itself.
        () if entries.iter().all(|entry| entry.name != folder && parent(&entry.name) == folder) => folder.to_owned(),
        () if top.is_folder() && (own.ends_with(&asked) || asked.ends_with(&own) || entries.len() > 1) => {
            top.name.clone()
        }
        () => return Err(unexpected()),
    };
    let named =
        |entry: Entry| Ok(Entry { name: child(&entry.name, &base).ok_or_else(unexpected)?.to_owned(), ..entry });
    entries.into_iter().filter(|entry| entry.name != base).map(named).collect()
}

pub(super) fn asks_for_password(page: &str) -> bool {
    PASSWORD.is_match(page)
}

/// The links of the page at `url` that lead directly below it. `folder` is the path that was asked for.
pub(super) fn linked(page: &str, url: &str, folder: &str) -> Result<Vec<Entry>> {
    let (host, base) = (split_host(url).0, path_of(url.split('?').next().unwrap_or_default()));
    let (mut names, mut has_others) = (BTreeSet::new(), false);
    for found in LINK.captures_iter(page) {
        let link = found.iter().skip(1).flatten().next().map_or("", |link| link.as_str());
        let entities = [("&#39;", "'"), ("&#x27;", "'"), ("&#43;", "+"), ("&quot;", "\""), ("&amp;", "&")];
        let link = entities.iter().fold(link.to_owned(), |link, (entity, letter)| link.replace(entity, letter));
        let (other, rest) = split_host(link.split('#').next().unwrap_or_default());
        let is_action = ["mailto:", "javascript:", "tel:", "?"].iter().any(|start| link.starts_with(start));
        if is_action || !(other.is_empty() || other.eq_ignore_ascii_case(host)) {
            continue;
        }
        let (path, is_absolute) = (path_of(rest.trim_start_matches("./")), rest.starts_with('/'));
        match child(&path, if is_absolute { &base } else { "" }).filter(|_| !rest.contains('?')) {
            Some(name) => drop(names.insert((name.to_owned(), rest.ends_with('/')))),
            None => has_others |= !path.starts_with("..") && name::within(&base, &path).is_none(),
        }
    }
    let is_index = INDEX.is_match(page) && !(names.is_empty() && has_others);
    let has_moved = base.rsplit('/').next() != folder.rsplit('/').next();
    // The file server of Go writes nothing but this for an empty folder.
    let is_empty = names.is_empty() && !page.trim_end().ends_with("<pre>\n</pre>");
    if asks_for_password(page) || (!INDEX.is_match(page) && (is_empty || has_moved)) {
        return Err(not_understood("the index page of a folder"));
    }
    let entry = |(name, is_folder)| Entry::new(name, if is_folder { Kind::Folder } else { Kind::File });
    Ok(names.into_iter().map(entry).chain((!is_index).then(|| Entry::new("", Kind::Unlisted))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_page_gives_only_what_is_below_it() {
        let page = r#"<h1>Index of /pub</h1><a href="../">up</a> <A HREF='?C=N'>name</A> <a href="a%20b">a</a>
            <a class=x href=./sub/>s</a> <a href="/pub/c&amp;d">c</a> <a href="/other/e">e</a> <a href="https://h/pub/f">f</a>
            <a href="%2E%2E">g</a> <a href="//other/pub/h">h</a>"#;
        let entries = linked(page, "https://h/pub/", "pub").unwrap();
        let names: Vec<_> = entries.iter().map(|entry| (entry.is_folder(), entry.name.as_str())).collect();
        assert_eq!(names, [(false, "a b"), (false, "c&d"), (false, "f"), (true, "sub")]);
    }

    #[test]
    fn other_pages_never_count_as_complete() {
        let kinds = |page, url| Some(linked(page, url, "pub").ok()?.iter().map(|it| it.kind).collect::<Vec<_>>());
        assert_eq!(kinds("<title>Index of /pub</title>", "http://h/pub/"), Some(Vec::new()));
        assert_eq!(kinds("<a href=help>Help</a>", "http://h/pub/"), Some(vec![Kind::File, Kind::Unlisted]));
        assert_eq!(kinds("<a href=help>Help</a>", "http://h/sign-in/"), None);
        assert_eq!(kinds("<a href=help>Help</a><input type=password>", "http://h/pub/"), None);
        assert_eq!(kinds("Maintenance", "http://h/pub/"), None);
    }

    #[test]
    fn no_entry_of_webdav_is_dropped() {
        let names = |paths: &[&str]| {
            let entries = children(paths.iter().copied().map(Entry::folder).collect(), "proxy/set").ok()?;
            Some(entries.into_iter().map(|entry| entry.name).collect::<String>())
        };
        assert_eq!(names(&["set", "set/a"]).unwrap(), "a");
        assert_eq!(names(&["proxy/set/a"]).unwrap(), "a");
        assert_eq!(names(&["proxy/set", "elsewhere/a"]), None);
        assert_eq!(names(&["elsewhere"]), None);
    }
}
