//! Expands ranges of host names, and splits off ports.

const LETTERS: &str = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The maximum number of hosts, because a typo such as `n[1:100000000]` would exhaust the memory.
const HOSTS_MAX: usize = 100_000;

/// Expands a pattern such as `cn[01:16].example.org:2222` to its hosts and the port.
pub(crate) fn expand(pattern: &str) -> Result<(Vec<String>, Option<u16>), String> {
    let (host, port) = split_port(pattern);
    let hosts = if host.contains('[') { expand_ranges(host)? } else { vec![host.to_owned()] };
    Ok((hosts, port))
}

/// Splits off a port, which follows a name, an IPv4 address, or an IPv6 address in brackets.
fn split_port(pattern: &str) -> (&str, Option<u16>) {
    let whole = (pattern, None);
    let Some((host, port)) = pattern.rsplit_once(':') else { return whole };
    let Some(port) = port.parse().ok().filter(|_| port.bytes().all(|digit| digit.is_ascii_digit())) else {
        return whole;
    };
    if let Some(address) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return if address.contains("::") || address.matches(':').count() > 2 { (address, Some(port)) } else { whole };
    }
    // Colons in brackets belong to a range.
    let mut depth = 0;
    let has_colon = host.chars().any(|letter| {
        depth += i32::from(letter == '[') - i32::from(letter == ']');
        letter == ':' && depth == 0
    });
    if has_colon || depth != 0 { whole } else { (host, Some(port)) }
}

fn expand_ranges(pattern: &str) -> Result<Vec<String>, String> {
    let Some((head, rest)) = pattern.split_once('[') else { return Ok(vec![pattern.to_owned()]) };
    let Some((range, tail)) = rest.split_once(']') else { return Err(format!("`{pattern}` lacks a `]`")) };
    let names = one_range(range)?;
    let tails = expand_ranges(tail)?;
    if names.len().saturating_mul(tails.len()) > HOSTS_MAX {
        return Err(format!("`{pattern}` expands to more than {HOSTS_MAX} hosts"));
    }
    Ok(names.iter().flat_map(|name| tails.iter().map(move |tail| format!("{head}{name}{tail}"))).collect())
}

/// Expands a range such as `01:16`, `a:f` or `1:9:3`.
fn one_range(range: &str) -> Result<Vec<String>, String> {
    let bounds: Vec<&str> = range.split(':').collect();
    let (first, last, step) = match bounds[..] {
        [first, last] => (first, last, "1"),
        [first, last, step] => (first, last, step),
        _ => return Err("host range must be begin:end or begin:end:step".to_owned()),
    };
    let first = if first.is_empty() { "0" } else { first };
    if last.is_empty() {
        return Err("host range must specify end value".to_owned());
    }
    let wrong = || format!("`{range}` is not a range of hosts");
    let step = step.parse::<usize>().ok().filter(|step| *step > 0).ok_or_else(wrong)?;
    if let (Some(from), Some(to)) = (letter(first), letter(last)) {
        let letters = LETTERS.get(from..=to).ok_or_else(wrong)?;
        return Ok(letters.chars().step_by(step).map(String::from).collect());
    }
    let width = if first.len() > 1 && first.starts_with('0') { first.len() } else { 0 };
    if width > 0 && width != last.len() {
        return Err("host range must specify equal-length begin and end formats".to_owned());
    }
    let (from, to): (usize, usize) = (first.parse().map_err(|_| wrong())?, last.parse().map_err(|_| wrong())?);
    if from > to || (to - from) / step >= HOSTS_MAX {
        return Err(wrong());
    }
    Ok((from..=to).step_by(step).map(|number| format!("{number:0width$}")).collect())
}

fn letter(text: &str) -> Option<usize> {
    LETTERS.find(text).filter(|_| text.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_distinguished_from_addresses_and_ranges() {
        for (pattern, host, port) in [
            ("a:22", "a", Some(22)),
            ("e[3:4]", "e[3:4]", None),
            ("e[3:4]:22", "e[3:4]", Some(22)),
            ("2001:db8::21", "2001:db8::21", None),
            ("[2001:db8::22]:2222", "2001:db8::22", Some(2222)),
        ] {
            assert_eq!(split_port(pattern), (host, port));
        }
    }

    #[test]
    fn mistakes_do_not_exhaust_memory() {
        assert!(expand("n[1:100000000]").is_err());
        assert!(expand("n[1:9999][1:9999]").is_err());
        assert!(expand("n[5:1]").is_err());
    }
}
