//! Renders and reads `certificates` of a group and its recipes, for one node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use muster_api::certificates::{CertificateDefinition, CertificateUse, KeyType};
use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;
use muster_doc::{Diagnostic, Key, Span, Spanned, Tree, codes};
use muster_pki::named::{CaError, HOST_LIFETIME_MAX, NAMES_MAX, check_name, host_name};
use muster_types::{GroupName, NodeName};

use crate::{Compiled, OtherAddresses};

const USES: [(&str, CertificateUse); 3] =
    [("tls", CertificateUse::Tls), ("ssh", CertificateUse::Ssh), ("trust", CertificateUse::Trust)];
const LIFETIME_MIN: Duration = Duration::from_secs(10);
/// Stands for the address of a node that has none yet.
const TRIAL_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

impl Compiled {
    pub fn has_certificates(&self, group: &GroupName) -> bool {
        self.groups.get(group).is_some_and(|group| !group.certificates.is_empty())
    }

    /// The CAs of the nodes that a new cluster has.
    pub fn named_cas(&self) -> BTreeSet<String> {
        if self.groups.values().all(|group| group.certificates.is_empty()) {
            return BTreeSet::new();
        }
        let nodes = self.desired(&BTreeMap::new(), &BTreeMap::new());
        nodes
            .iter()
            .flat_map(|node| self.certificates(&node.name, &[], OtherAddresses::default()).unwrap_or_default())
            .map(|it| it.ca)
            .collect()
    }

    /// Templates see `cluster`, `vars`, `group.name` and the node, but no other nodes: a certificate never waits for one. An
    /// entry of the group replaces one of a recipe with the same name.
    pub fn certificates(
        &self,
        node: &NodeName,
        addresses: &[IpAddr],
        other: OtherAddresses,
    ) -> Result<Vec<CertificateDefinition>, Vec<Diagnostic>> {
        let Some(group_name) = self.spec.group_of(node).map(|group| &group.name) else { return Ok(Vec::new()) };
        let Some(group) = self.groups.get(group_name) else { return Ok(Vec::new()) };
        let addresses = if addresses.is_empty() { &[TRIAL_ADDRESS] } else { addresses };
        let named = other.named(addresses[0]).map(|(key, address)| (key, Value::from(address)));
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let (mut out, mut all) = (Findings::default(), Vec::<CertificateDefinition>::new());
        for (recipe, prepared) in &group.certificates {
            let of_node = Value::from_pairs(
                [
                    ("name", Value::from(node.as_str())),
                    ("group", Value::from(group_name.as_str())),
                    ("index", node.index().map_or(Value::UNDEFINED, Value::from)),
                    ("address", Value::from(addresses[0].as_str())),
                    ("addresses", addresses.iter().map(|address| Value::from(address.as_str())).collect()),
                ]
                .into_iter()
                .chain(named.clone()),
            );
            let context = Value::from_pairs([
                ("cluster", Value::from(self.spec.name.value.as_str())),
                (
                    "vars",
                    group
                        .late_vars(*recipe, group.index_of(node))
                        .over(group.vars(*recipe, group.index_of(node)), Value::UNDEFINED),
                ),
                ("group", Value::from_pairs([("name", group_name.as_str())])),
                ("node", of_node),
            ]);
            let tree = self.templates.render(prepared, &context, &self.sources)?;
            for (key, tree) in MapReader::new(&tree, "`certificates`", &mut out).map_or(&[][..], |map| map.entries()) {
                let Some(definition) = entry(key, tree, (node, &addresses, other), &mut out) else { continue };
                all.retain(|known| known.name != definition.name);
                if let Some(other) = all.iter().find(|known| known.path == definition.path) {
                    let message = format!("the certificates `{}` and `{}` have the same `path`", other.name, key.text);
                    out.push(
                        Diagnostic::error(codes::FILE_PATH, message, "give each a folder of its own")
                            .at(key.span, "this one"),
                    );
                }
                all.push(definition);
            }
        }
        if out.diagnostics.iter().any(Diagnostic::is_error) { Err(out.diagnostics) } else { Ok(all) }
    }
}

fn entry(
    key: &Key,
    tree: &Tree,
    node: (&NodeName, &[String], OtherAddresses),
    out: &mut Findings,
) -> Option<CertificateDefinition> {
    let what = format!("the certificate `{}`", key.text);
    let mut map = MapReader::new(tree, &what, out)?;
    let ca: Option<Spanned<String>> = map.required("ca", "name a CA of `muster ca ls`, as in `ca: lab`", out);
    let path = map.required("path", "name a folder on the nodes, as in `path: /etc/ssl/www`", out);
    let usage = map.field("type").and_then(|field| field.choice(&USES, out)).unwrap_or_default();
    let unused: &[&str] = match usage {
        CertificateUse::Tls => &[],
        CertificateUse::Ssh => &["key", "owner"],
        CertificateUse::Trust => &["key", "owner", "names", "lifetime"],
    };
    for (key, _) in map.entries().iter().filter(|(key, _)| unused.contains(&key.text.as_str())) {
        let message = format!("`{}` does not apply to this `type` of certificate", key.text);
        out.push(Diagnostic::error(codes::READ_UNKNOWN_KEY, message, "remove it").at(key.span, "not used"));
    }
    let definition = CertificateDefinition {
        name: key.text.clone(),
        ca: ca.and_then(|ca| checked(check_name(&ca.value).map(|()| ca.value), ca.span, out)).unwrap_or_default(),
        usage,
        path: path.and_then(|path| folder(&path, out)).unwrap_or_default(),
        names: names(&mut map, usage, node, out),
        key: map.field("key").and_then(|field| field.choice(&KeyType::NAMES, out)).unwrap_or_default(),
        owner: map.optional("owner", out),
        reload: map.optional("reload", out),
        lifetime_s: map.optional("lifetime", out).and_then(|time| lifetime(&time, out)),
    };
    map.finish(out);
    Some(definition).filter(|definition| !definition.path.is_empty())
}

/// `ssh` compares the name that the user has typed, which often is an address.
fn names(
    map: &mut MapReader<'_>,
    usage: CertificateUse,
    (node, addresses, other): (&NodeName, &[String], OtherAddresses),
    out: &mut Findings,
) -> Vec<String> {
    let given: Vec<Spanned<String>> = map.list("names", true, out);
    let mut names: Vec<String> =
        given.iter().filter_map(|name| checked(host_name(&name.value), name.span, out)).collect();
    if usage == CertificateUse::Ssh || given.is_empty() && usage == CertificateUse::Tls {
        names.push(node.as_str().to_ascii_lowercase());
        names.extend_from_slice(addresses);
        names.extend([other.site, other.public].iter().flatten().map(ToString::to_string));
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    if names.len() > NAMES_MAX {
        let message = format!("a certificate has at most {NAMES_MAX} names");
        out.push(Diagnostic::error(codes::READ_NUMBER, message, "use a wildcard").at(map.span(), "too many names"));
    }
    names
}

fn folder(path: &Spanned<String>, out: &mut Findings) -> Option<String> {
    let parts: Vec<&str> = path.value.split('/').filter(|part| !["", "."].contains(part)).collect();
    let is_plain = !path.value.contains(|c: char| c.is_control() || c == '"');
    if path.value.starts_with('/') && is_plain && !parts.is_empty() && !parts.contains(&"..") {
        return Some(format!("/{}", parts.join("/")));
    }
    let message = format!("`{}` is not the path of a folder on a node", path.value);
    let hint = "write the absolute path of a folder, as in `/etc/ssl/www`";
    out.push(Diagnostic::error(codes::FILE_PATH, message, hint).at(path.span, "not an absolute path"));
    None
}

fn lifetime(time: &Spanned<Duration>, out: &mut Findings) -> Option<u64> {
    if (LIFETIME_MIN..=HOST_LIFETIME_MAX.unsigned_abs()).contains(&time.value) {
        return Some(time.value.as_secs());
    }
    let hint = "write it with a unit, as in `90d`; Apple's systems refuse certificates that last longer";
    let found = Diagnostic::error(codes::READ_DURATION, "the lifetime of a certificate is between 10s and 824d", hint);
    out.push(found.at(time.span, "out of range"));
    None
}

fn checked(name: Result<String, CaError>, span: Span, out: &mut Findings) -> Option<String> {
    name.map_err(|error| {
        out.push(Diagnostic::error(codes::NAME, error.to_string(), error.hint()).at(span, "not a name"));
    })
    .ok()
}
