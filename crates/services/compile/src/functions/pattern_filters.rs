//! Provides Ansible's filters and tests with regular expressions, which have Python's meaning.

use std::borrow::Cow;
use std::sync::LazyLock;

use fancy_regex::RegexBuilder;
use muster_doc::template::{Environment, Kwargs, Rest, TemplateError, Value, error_with_hint};

type Captures<'t> = fancy_regex::Captures<'t, str>;

static MULTILINE_FLAG: LazyLock<regex::Regex> =
    LazyLock::new(|| regex::Regex::new(r"\(\?[a-z]*m[a-z]*[:)]").expect("the pattern is valid"));

/// Whose rules patterns and replacements follow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Python,
    /// Those of Rust's library, for stored versions.
    Rust,
}

pub(crate) fn add(environment: &mut Environment<'static>, dialect: Dialect) {
    environment.add_filter("regex_escape", |text: Cow<'_, str>| regex::escape(&text).replace(' ', r"\ "));
    environment.add_filter(
        "regex_replace",
        move |text: Cow<'_, str>, pattern: &str, replacement: Option<String>, named: Kwargs| {
            dialect.replace(&text, pattern, &replacement.unwrap_or_default(), &named)
        },
    );
    environment.add_filter(
        "regex_search",
        move |text: Cow<'_, str>, pattern: &str, groups: Rest<String>, named: Kwargs| {
            dialect.search(&text, pattern, &groups, &named)
        },
    );
    environment.add_filter("regex_findall", move |text: Cow<'_, str>, pattern: &str, named: Kwargs| {
        dialect.matches(&text, pattern, &named, usize::MAX).map(|all| all.iter().map(groups_of).collect::<Value>())
    });
    for (name, is_anchored) in [("match", true), ("search", false), ("regex", false)] {
        environment.add_test(name, move |text: Cow<'_, str>, pattern: &str, named: Kwargs| {
            let is_wanted = |found: &Captures<'_>| !is_anchored || range(found).start == 0;
            dialect.matches(&text, pattern, &named, 1).map(|first| first.iter().any(is_wanted))
        });
    }
}

impl Dialect {
    fn matches<'t>(
        self,
        text: &'t str,
        pattern: &str,
        named: &Kwargs,
        count: usize,
    ) -> Result<Vec<Captures<'t>>, TemplateError> {
        let ignores_case = named.get::<Option<bool>>("ignorecase")?.unwrap_or(false);
        let is_multiline = named.get::<Option<bool>>("multiline")?.unwrap_or(false);
        named.assert_all_used()?;
        let has_two_ends = text.ends_with('\n') && !is_multiline && !MULTILINE_FLAG.is_match(pattern);
        let pattern = if self == Self::Python { translate(pattern, has_two_ends) } else { pattern.to_owned() };
        let regex = RegexBuilder::new(&pattern).case_insensitive(ignores_case).multi_line(is_multiline).build();
        let regex =
            regex.map_err(|error| error_with_hint(format!("invalid regular expression: {error}"), "correct it"))?;

        let failed = |error| error_with_hint(format!("the regular expression fails: {error}"), "simplify it");
        let (mut all, mut from, mut last_end) = (Vec::new(), 0, None);
        while all.len() < count && from <= text.len() {
            let Some(found) = regex.captures_from_pos(text, from).map_err(failed)? else { break };
            let place = range(&found);
            let next_letter = text[place.end..].chars().next().map_or(1, char::len_utf8);
            from = place.end + if place.is_empty() { next_letter } else { 0 };
            // Only Python has an empty match directly after another match.
            if self == Self::Python || last_end != Some(place.end) {
                all.push(found);
            }
            last_end = Some(place.end);
        }
        Ok(all)
    }

    fn replace(self, text: &str, pattern: &str, replacement: &str, named: &Kwargs) -> Result<String, TemplateError> {
        let count = named.get::<Option<usize>>("count")?.filter(|count| *count > 0).unwrap_or(usize::MAX);
        let (mut result, mut done) = (String::new(), 0);
        for found in self.matches(text, pattern, named, count)? {
            result += text.get(done..range(&found).start).unwrap_or_default();
            result += &self.expand(replacement, pattern, &found)?.unwrap_or_default();
            done = range(&found).end;
        }
        Ok(result + &text[done..])
    }

    fn search(self, text: &str, pattern: &str, groups: &[String], named: &Kwargs) -> Result<Value, TemplateError> {
        let Some(found) = self.matches(text, pattern, named, 1)?.pop() else { return Ok(Value::from(())) };
        if groups.is_empty() {
            return Ok(text[range(&found)].into());
        }
        groups.iter().map(|group| self.expand(group, pattern, &found).map(Value::from)).collect()
    }

    /// Replaces `\1` and `\g<NAME>`. A string literal turns `'\1'` into the character with that number.
    /// `None` if the replacement has only groups that took no part in the match.
    fn expand(self, replacement: &str, pattern: &str, found: &Captures<'_>) -> Result<Option<String>, TemplateError> {
        let is_strict = self == Self::Python;
        let group = |name: &str| {
            let (exists, part) = match name.parse::<usize>() {
                Ok(number) => (number < found.len(), found.get(number)),
                Err(_) => (pattern.contains(&format!("<{name}>")), found.name(name)),
            };
            if is_strict && !exists {
                return Err(error_with_hint(format!("the pattern has no group `{name}`"), "correct the replacement"));
            }
            Ok(part.map(|part| part.as_str().to_owned()))
        };
        let mut text = (!is_strict).then(String::new);
        let mut letters = replacement.chars().peekable();
        while let Some(letter) = letters.next() {
            let part = match letter {
                '\u{1}'..='\u{7}' => group(&u32::from(letter).to_string())?,
                '\\' => match letters.next() {
                    Some(digit @ '1'..='9') => {
                        let second = letters.next_if(|next| is_strict && next.is_ascii_digit());
                        group(&[digit].into_iter().chain(second).collect::<String>())?
                    }
                    Some('g') => group(&letters.by_ref().skip(1).take_while(|it| *it != '>').collect::<String>())?,
                    Some('n') => Some("\n".to_owned()),
                    Some('t') => Some("\t".to_owned()),
                    Some('r') if is_strict => Some("\r".to_owned()),
                    Some('\\') | None => Some("\\".to_owned()),
                    Some(other) if is_strict && other.is_ascii_alphanumeric() => {
                        let message = format!("`\\{other}` has no meaning in a replacement");
                        return Err(error_with_hint(message, "double the backslash to keep it"));
                    }
                    Some(other) => Some(format!("\\{other}")),
                },
                _ => Some(letter.to_string()),
            };
            if let Some(part) = part {
                text.get_or_insert_default().push_str(&part);
            }
        }
        Ok(text)
    }
}

fn range(found: &Captures<'_>) -> std::ops::Range<usize> {
    found.get(0).map_or(0..0, |whole| whole.range())
}

fn groups_of(found: &Captures<'_>) -> Value {
    let groups: Vec<&str> = found.iter().map(|group| group.map_or("", |it| it.as_str())).collect();
    match groups[..] {
        [only] | [_, only] => Value::from(only),
        _ => groups[1..].iter().copied().collect(),
    }
}

/// Writes a pattern of Python for the library. With `has_two_ends`, `$` also matches before the last line break.
fn translate(pattern: &str, has_two_ends: bool) -> String {
    let mut translated = String::new();
    // Where the members of the open class begin.
    let mut class: Option<usize> = None;
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, class) {
            ('\\', _) => match letters.next() {
                Some('Z') => translated += r"\z",
                Some(sign @ ('<' | '>')) => translated.push(sign),
                other => translated.extend(['\\'].into_iter().chain(other)),
            },
            ('$', None) if has_two_ends => translated += r"(?=\n?\z)",
            ('[', None) => {
                translated.extend(['['].into_iter().chain(letters.next_if_eq(&'^')));
                class = Some(translated.len());
            }
            (']', Some(start)) if translated.len() > start => {
                translated.push(']');
                class = None;
            }
            // The library has nested classes, and operations on them.
            ('[' | ']' | '&' | '~', Some(_)) => translated.extend(['\\', letter]),
            _ => translated.push(letter),
        }
    }
    translated
}
