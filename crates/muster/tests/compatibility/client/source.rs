//! Finds public declarations in the released source. It relies on the layout that rustfmt gives them.

use std::collections::BTreeMap;

use regex::Regex;

use crate::release;

/// A public struct or enum.
pub(super) struct Type {
    /// `struct` or `enum`.
    pub(super) keyword: String,
    pub(super) derived: Vec<String>,
    /// Its fields or variants, without comments and attributes. `None` if users cannot list them all.
    pub(super) members: Option<String>,
}

/// A public function of a type.
pub(super) struct Method {
    pub(super) owner: String,
    pub(super) name: String,
    pub(super) is_async: bool,
    /// What follows the name, on one line.
    pub(super) signature: String,
}

/// A line of the client's table of requests.
pub(super) struct Request {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) output: String,
}

/// Keyed by name.
pub(super) fn types(source: &str) -> BTreeMap<String, Type> {
    let declaration = pattern(r"^((?:#\[.*\n)*)pub (struct|enum) (\w+)(?: \{\n((?s).*?)^\})?");
    let derive = pattern(r"derive\((.*)\)");
    let remark = pattern(r"^ *(?://.*|#\[(?s:.*?)\])\n");

    let mut types = BTreeMap::new();
    for found in declaration.captures_iter(source) {
        let attributes = &found[1];
        let keyword = found[2].to_owned();
        let derived = derive.captures(attributes).map(|list| list[1].split(", ").map(str::to_owned).collect());
        let members = found
            .get(4)
            .filter(|_| !attributes.contains("non_exhaustive"))
            .map(|body| remark.replace_all(body.as_str(), ""))
            .filter(|body| keyword == "enum" || body.lines().all(|line| line.is_empty() || line.contains(" pub ")))
            .map(|body| body.replace(" pub ", " "));
        types.insert(found[3].to_owned(), Type { keyword, derived: derived.unwrap_or_default(), members });
    }
    types
}

pub(super) fn methods(source: &str) -> Vec<Method> {
    let function = pattern(r"^    pub (async )?fn (\w+)([^{]*) \{");
    let mut methods = Vec::new();
    for block in pattern(r"^impl (\w+) \{\n((?s).*?)^\}").captures_iter(source) {
        for found in function.captures_iter(&block[2]) {
            let words: Vec<&str> = found[3].split_whitespace().collect();
            methods.push(Method {
                owner: block[1].to_owned(),
                name: found[2].to_owned(),
                is_async: found.get(1).is_some(),
                signature: words.join(" ").replace("( ", "(").replace(", )", ")"),
            });
        }
    }
    methods
}

pub(super) fn requests() -> Vec<Request> {
    let source = release::read("crates/clients/client/src/request.rs");
    pattern(r#"^    "(.+)": (\w+) => (.+),$"#)
        .captures_iter(&source)
        .map(|found| Request { kind: found[1].to_owned(), name: found[2].to_owned(), output: found[3].to_owned() })
        .collect()
}

/// `^` and `$` match at each line. `\w` is limited to ASCII, since all letters of Unicode take long to compile.
pub(super) fn pattern(expression: &str) -> Regex {
    Regex::new(&format!("(?m){}", expression.replace(r"\w", "[[:word:]]"))).unwrap()
}
