//! Selects hosts by patterns such as `web:&staging:!web-3`, `web[0:2]` and `~(web|db)-0[12]`.

use std::sync::LazyLock;

use regex::Regex;

use crate::Skipped;
use crate::model::{ALL, Inventory};
use crate::ranges::expand;

/// A part of an expression: no spaces or colons, except in brackets.
static PART: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?:[^\s:\[\]]|\[[^\]]*\])+").expect("it is a pattern"));
static SLICE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(.+)\[(?:(-?[0-9]+)|([0-9]+)[:-]([0-9]*))\]$").expect("it is a pattern"));

impl Inventory {
    /// Reports the parts of an expression that name no group and no host, such as a group that was renamed.
    pub fn unmatched(&self, file: &str, expression: &str) -> Vec<Skipped> {
        // An empty selection has its own error, and encrypted files may have further names.
        if !self.encrypted.is_empty() || self.select(expression).is_ok_and(|hosts| hosts.is_empty()) {
            return Vec::new();
        }

        let mut unmatched = Vec::new();
        for part in parts(expression) {
            let name = part.trim_start_matches(['&', '!']);
            if self.find_group(name).is_none() && self.matching(name).is_ok_and(|hosts| hosts.is_empty()) {
                let message = format!("`{name}` matches no group and no host");
                unmatched.push(Skipped::warning(file, name, message, "correct `group`"));
            }
        }
        unmatched
    }

    pub(crate) fn select(&self, expression: &str) -> Result<Vec<usize>, String> {
        let parts = parts(expression);
        let begins = |part: &&String, sign: char| part.starts_with(sign);
        let plain: Vec<&String> = parts.iter().filter(|part| !part.starts_with(['&', '!'])).collect();
        let mut chosen = Vec::new();
        if plain.is_empty() && !parts.is_empty() {
            chosen = self.matching(ALL)?;
        }
        for part in plain {
            let found = self.matching(part)?;
            let fresh: Vec<usize> = found.into_iter().filter(|host| !chosen.contains(host)).collect();
            chosen.extend(fresh);
        }
        for part in parts.iter().filter(|part| begins(part, '&')) {
            let kept = self.matching(&part[1..])?;
            chosen.retain(|host| kept.contains(host));
        }
        for part in parts.iter().filter(|part| begins(part, '!')) {
            let left_out = self.matching(&part[1..])?;
            chosen.retain(|host| !left_out.contains(host));
        }
        Ok(chosen)
    }

    fn matching(&self, part: &str) -> Result<Vec<usize>, String> {
        if !part.starts_with('~')
            && let Some(found) = SLICE.captures(part)
        {
            let hosts = self.named(&found[1])?;
            let number = |index: usize| found.get(index).and_then(|text| text.as_str().parse::<i64>().ok());
            let length = i64::try_from(hosts.len()).unwrap_or(i64::MAX);
            let (from, to) = match (number(2), number(3)) {
                (Some(one), _) if one < 0 => (length + one, length + one),
                (Some(one), _) => (one, one),
                (None, from) => (from.unwrap_or(0), number(4).unwrap_or(length)),
            };
            let within = |index: usize| i64::try_from(index).is_ok_and(|index| (from..=to).contains(&index));
            return Ok(hosts
                .into_iter()
                .enumerate()
                .filter(|(index, _)| within(*index))
                .map(|(_, host)| host)
                .collect());
        }
        self.named(part)
    }

    /// Matches groups first; also matches hosts if no group has the name, or if it is a pattern.
    fn named(&self, part: &str) -> Result<Vec<usize>, String> {
        let pattern = matcher(part)?;
        let groups: Vec<usize> =
            (0..self.groups.len()).filter(|group| pattern.is_match(&self.groups[*group].name)).collect();
        let mut hosts: Vec<usize> = groups.iter().flat_map(|group| self.members(*group)).collect();
        if groups.is_empty() || part.starts_with('~') || part.contains(['.', '?', '*', '[']) {
            hosts.extend((0..self.hosts.len()).filter(|host| pattern.is_match(&self.hosts[*host].name)));
        }
        let mut each_once = Vec::new();
        for host in hosts {
            if !each_once.contains(&host) {
                each_once.push(host);
            }
        }
        Ok(each_once)
    }
}

/// Splits an expression. An address or a host with a port is one part, although it contains colons.
fn parts(expression: &str) -> Vec<String> {
    if expression.contains(',') {
        return expression.split(',').flat_map(|part| parts(part.trim())).collect();
    }
    let is_address =
        expression.parse::<std::net::Ipv6Addr>().is_ok() || expand(expression).is_ok_and(|(_, port)| port.is_some());
    if is_address {
        return vec![expression.to_owned()];
    }
    PART.find_iter(expression).map(|part| part.as_str().to_owned()).collect()
}

/// Parses a regular expression after `~`, or else wildcards as in file names.
fn matcher(part: &str) -> Result<Regex, String> {
    let text = match part.strip_prefix('~') {
        Some(expression) => format!("^(?:{expression})"),
        None => format!("^(?s:{})$", wildcards(part)),
    };
    Regex::new(&text).map_err(|_| format!("`{part}` is not a pattern of hosts"))
}

fn wildcards(part: &str) -> String {
    let (mut text, mut rest) = (String::new(), part);
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        match letter {
            '*' => text += ".*",
            '?' => text += ".",
            '[' if rest.contains(']') => {
                let (set, after) = rest.split_once(']').unwrap_or_default();
                let (not, set) = set.strip_prefix('!').map_or(("", set), |set| ("^", set));
                let set = set.replace('\\', r"\\").replace('[', r"\[").replace('^', r"\^");
                text.extend(["[", not, &set, "]"]);
                rest = after;
            }
            letter => text += &regex::escape(letter.encode_utf8(&mut [0; 4])),
        }
    }
    text
}
