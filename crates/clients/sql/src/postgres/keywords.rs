//! Reads a connection string of the form `host=db port=5432 password='a b'`.

use std::collections::BTreeMap;

/// `None` if it has another form.
pub(super) fn parse(text: &str) -> Option<BTreeMap<String, String>> {
    let (mut values, mut rest) = (BTreeMap::new(), text.trim());
    loop {
        let (keyword, after) = rest.split_once('=')?;
        let (keyword, after) = (keyword.trim(), after.trim_start());
        if keyword.is_empty() || !keyword.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_') {
            return None;
        }

        let quoted = after.strip_prefix('\'');
        let (mut value, mut letters) = (String::new(), quoted.unwrap_or(after).chars());
        loop {
            match (letters.next(), quoted) {
                (None, Some(_)) => return None,
                (None, None) | (Some('\''), Some(_)) => break,
                (Some(letter), None) if letter.is_whitespace() => break,
                (Some('\\'), _) => value.extend(letters.next()),
                (Some(letter), _) => value.push(letter),
            }
        }
        values.extend((!value.is_empty()).then(|| (keyword.to_owned(), value)));
        rest = letters.as_str();
        if rest.is_empty() {
            return Some(values);
        }
    }
}
