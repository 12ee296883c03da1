//! Reads `hosts`: existing machines that become nodes, and assigns them node numbers.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Span, Tree, codes};
use muster_types::{Mac, MacError, NodeSet};

use crate::model::{HostSpec, Population};
use crate::{names, values};

const HINT: &str = "write an address or a host name, as in `10.0.0.7` or `cn7.example.org`";

pub(crate) fn read(key: &Key, tree: &Tree, out: &mut Findings) -> Vec<HostSpec> {
    let field = Field::new("hosts", tree);
    let items = if tree.is_null() { Vec::new() } else { field.items(true, out) };
    let hosts: Vec<HostSpec> = items.iter().flat_map(|item| read_item(item, out)).collect();
    if items.is_empty() && (tree.is_null() || tree.as_seq().is_some()) {
        let found = Diagnostic::error(codes::READ_EMPTY, "`hosts` is empty", "list at least one address");
        out.push(found.at(key.span, "empty"));
    }
    let mut seen: BTreeMap<String, &HostSpec> = BTreeMap::new();
    for host in &hosts {
        let Some(first) = seen.insert(host.place(), host) else { continue };
        let message = format!("the host `{}` is listed twice", host.place());
        let found = Diagnostic::error(codes::HOST, message, "remove one of the two; a host is one node");
        out.push(found.at(host.span, "again").related(first.span, "first"));
    }
    hosts
}

/// Reads `spares`, and takes that many hosts from the end of the list.
pub(crate) fn split_spares(map: &mut MapReader<'_>, population: &mut Population, out: &mut Findings) -> Vec<HostSpec> {
    let Some(span) = map.get("spares").map(|tree| tree.span) else { return Vec::new() };
    let count = usize::from(map.optional::<u16>("spares", out).unwrap_or(0));
    let (message, hint) = match population {
        _ if count == 0 => return Vec::new(),
        Population::Hosts(hosts) if count < hosts.len() => return hosts.split_off(hosts.len() - count),
        Population::Hosts(_) => ("`spares` leaves no host for a node", "list more hosts than spares"),
        Population::Count(_) => ("`spares` needs `hosts`", "remove it: a provider creates replacements on demand"),
    };
    out.push(Diagnostic::error(codes::READ_NUMBER, message, hint).at(span, "too many"));
    Vec::new()
}

/// Assigns node numbers to hosts, in the order of the list; spares get none. A host that was a node `before` keeps its number. A
/// new host gets the lowest number that was not in use, so that a node never changes its host while another one is being removed.
pub fn number_hosts(places: &[String], spares: usize, before: &BTreeMap<u32, String>) -> Vec<Option<u32>> {
    let known: BTreeMap<&str, u32> = before.iter().map(|(number, place)| (place.as_str(), *number)).collect();
    let mut nodes_first: Vec<&str> = places.iter().map(String::as_str).collect();
    nodes_first.sort_by_key(|place| !known.contains_key(place));
    let spares: BTreeSet<&str> = nodes_first.into_iter().rev().take(spares).collect();
    let mut free = (1..).filter(|number| !before.contains_key(number));
    let number = |place| if spares.contains(place) { None } else { known.get(place).copied().or_else(|| free.next()) };
    places.iter().map(String::as_str).map(number).collect()
}

/// Reads one host, or a set such as `n[01-16]`.
fn read_item(field: &Field<'_>, out: &mut Findings) -> Vec<HostSpec> {
    let span = field.tree.span;
    let Node::Scalar(scalar) = &field.tree.node else { return read_host(field, out).into_iter().collect() };
    let text = scalar.text.strip_prefix("ssh://").unwrap_or(&scalar.text);
    let (user, place) = match text.rsplit_once('@') {
        Some((user, place)) => (Some(user.to_owned()), place),
        None => (None, text),
    };
    let (address, port) = split_port(place);
    let port = match port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0)) {
        Some(None) => {
            let message = format!("`{place}` does not end with a port");
            out.push(Diagnostic::error(codes::PORT, message, "write a port from 1 to 65535").at(span, "not a port"));
            None
        }
        port => port.flatten(),
    };
    let addresses: Vec<String> = match NodeSet::parse(address) {
        Ok(set) if address.contains(['[', ',']) => {
            set.names().unwrap_or_default().into_iter().map(str::to_owned).collect()
        }
        _ => vec![address.to_owned()],
    };
    let host = |address: String| {
        let address = check(&address, field, out)?;
        Some(HostSpec { address, user: user.clone(), port, ..without_settings(span) })
    };
    addresses.into_iter().filter_map(host).collect()
}

/// Splits off a port. Brackets enclose an IPv6 address if they contain a colon, or else the numbers of a set.
fn split_port(place: &str) -> (&str, Option<&str>) {
    if let Some((address, rest)) = place.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        && address.contains(':')
    {
        return (address, rest.strip_prefix(':'));
    }
    match place.rsplit_once(':') {
        Some((address, port)) if !address.contains(':') => (address, Some(port)),
        _ => (place, None),
    }
}

fn read_host(field: &Field<'_>, out: &mut Findings) -> Option<HostSpec> {
    let mut map = MapReader::new(field.tree, "a host", out)?;
    let has_mac = map.get("mac").is_some();
    let is_optional = has_mac && map.get("address").is_none();
    let address: Option<String> = if is_optional { None } else { map.required("address", HINT, out) };
    let host = HostSpec {
        node: map.field("node").and_then(|field| names::node(&field, has_mac, out)),
        user: map.optional("user", out),
        port: map.field("port").and_then(|field| values::port(&field, out)),
        key: map.optional("key", out),
        jump: map.optional("jump", out),
        mac: map.field("mac").and_then(|field| mac(&field, out)),
        bmc: map.get("bmc").cloned(),
        disk: map.optional("disk", out),
        loader: map.optional("loader", out),
        vars: values::vars(&mut map, out),
        capabilities: map.list("capabilities", true, out),
        ..without_settings(field.tree.span)
    };
    map.finish(out);
    if is_optional {
        return host.mac.is_some().then_some(host);
    }
    let address = check(&address?, field, out)?;
    Some(HostSpec { address, ..host })
}

fn without_settings(span: Span) -> HostSpec {
    HostSpec {
        span,
        address: String::new(),
        node: None,
        label: None,
        inventory_name: None,
        user: None,
        port: None,
        key: None,
        jump: None,
        mac: None,
        bmc: None,
        disk: None,
        loader: None,
        boots_from_network: false,
        vars: values::empty(span),
        capabilities: Vec::new(),
    }
}

fn check(address: &str, field: &Field<'_>, out: &mut Findings) -> Option<String> {
    let fits = !address.is_empty()
        && address.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '_' | '%'));
    if fits {
        return Some(address.to_owned());
    }
    let message = format!("`{address}` is not the address of a host");
    out.push(Diagnostic::error(codes::HOST, message, HINT).at(field.tree.span, "not an address"));
    None
}

fn mac(field: &Field<'_>, out: &mut Findings) -> Option<String> {
    let text = &field.scalar("a hardware address", Mac::HINT, out)?.text;
    match text.parse::<Mac>() {
        Ok(mac) => Some(mac.to_string()),
        // Existing hosts may have a placeholder. A provider that uses the address refuses it.
        Err(MacError::Zero | MacError::Multicast { .. }) => Some(text.clone()),
        Err(error) => {
            let found = Diagnostic::error(codes::HOST, error.to_string(), Mac::HINT);
            out.push(found.at(field.tree.span, "not a hardware address"));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(places: &[&str], before: &[(u32, &str)]) -> Vec<u32> {
        let places: Vec<String> = places.iter().map(|place| (*place).to_owned()).collect();
        let before = before.iter().map(|(number, place)| (*number, (*place).to_owned())).collect();
        number_hosts(&places, 0, &before).into_iter().flatten().collect()
    }

    #[test]
    fn spares_are_the_last_hosts_that_are_not_nodes() {
        let places = ["a", "b", "c"].map(str::to_owned);
        assert_eq!(number_hosts(&places, 1, &BTreeMap::new()), [Some(1), Some(2), None]);
        let replaced = BTreeMap::from([(1, "c".to_owned()), (2, "b".to_owned())]);
        assert_eq!(number_hosts(&places, 1, &replaced), [None, Some(2), Some(1)]);
        assert_eq!(number_hosts(&places, 2, &replaced), [None, Some(2), None]);
    }

    #[test]
    fn a_host_keeps_its_node_while_it_is_listed() {
        assert_eq!(number(&["a", "b", "c"], &[]), [1, 2, 3]);
        let before = [(1, "a"), (2, "b"), (3, "c")];
        assert_eq!(number(&["c", "a", "b"], &before), [3, 1, 2]);
        // The node that leaves keeps its number until it is gone.
        assert_eq!(number(&["d", "c", "b"], &before), [4, 3, 2]);
        assert_eq!(number(&["d", "e", "c", "b"], &[(2, "b"), (3, "c"), (4, "d")]), [4, 1, 3, 2]);
    }

    #[test]
    fn ports_are_distinguished_from_sets_and_addresses() {
        for (place, expected) in [
            ("a", ("a", None)),
            ("a:22", ("a", Some("22"))),
            ("n[1-3]:22", ("n[1-3]", Some("22"))),
            ("2001:db8::1", ("2001:db8::1", None)),
            ("[2001:db8::1]:22", ("2001:db8::1", Some("22"))),
        ] {
            assert_eq!(split_port(place), expected);
        }
    }
}
