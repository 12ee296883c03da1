//! Checks a certificate against the limits that its CAs set for names and purposes, as OpenSSL does.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};

use crate::subject::Subject;

/// Whether the extended key usage, if there is one, includes TLS servers.
pub(super) fn permits_servers(certificate: &X509Certificate<'_>) -> bool {
    certificate.extended_key_usage().ok().flatten().is_none_or(|usage| usage.value.server_auth)
}

pub(super) fn permits_names(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let Ok(Some(constraints)) = ca.name_constraints() else { return true };
    names_of(certificate).iter().all(|name| {
        let judged = |trees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
            trees.iter().flatten().filter_map(|tree| is_within(name, &tree.base)).collect()
        };
        let permitted = judged(&constraints.value.permitted_subtrees);
        (permitted.is_empty() || permitted.contains(&true))
            && !judged(&constraints.value.excluded_subtrees).contains(&true)
    })
}

fn names_of<'c>(certificate: &'c X509Certificate<'_>) -> Vec<GeneralName<'c>> {
    let (subject, alternative) = (certificate.subject(), certificate.subject_alternative_name().ok().flatten());
    let mut names = alternative.map(|names| names.value.general_names.clone()).unwrap_or_default();
    if !names.iter().any(|name| matches!(name, GeneralName::DNSName(_))) {
        let is_host =
            |name: &&str| name.contains('.') && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let common = subject.iter_common_name().filter_map(|name| name.as_str().ok());
        names.extend(common.filter(is_host).map(GeneralName::DNSName));
    }
    names.extend(subject.iter_email().filter_map(|address| address.as_str().ok()).map(GeneralName::RFC822Name));
    names.extend(subject.iter().next().map(|_| GeneralName::DirectoryName(subject.clone())));
    names
}

/// `None` if the constraint is for another type of name.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    let ends_with = |name: &str, base: &str, separator: char| {
        name.to_ascii_lowercase().strip_suffix(&base.to_ascii_lowercase()).is_some_and(|rest| {
            rest.is_empty() || rest.ends_with(separator) || base.is_empty() || base.starts_with('.')
        })
    };
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => Some(ends_with(name, base, '.')),
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => Some(ends_with(name, base, '@')),
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(address.len() == network.len() && bytes.all(|((own, other), mask)| own & mask == other & mask))
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            let [name, base] = [name, base].map(|name| Subject(name.as_raw().to_vec()).canonical());
            Some(name.starts_with(&base))
        }
        _ => None,
    }
}
