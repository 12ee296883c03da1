//! Keeps what nodes still have of a recipe's certificate authority whose key was lost. It is stored in its successor's secret.

use std::collections::BTreeSet;

use rcgen::{KeyPair, PublicKeyData as _};
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use crate::certificate;
use crate::node::one_certificate;

const SEPARATOR: &str = "\npredecessor: ";

/// All certificates and keys are in PEM.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Predecessor {
    pub(crate) authorities: Vec<String>,
    issued: Vec<Issued>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Issued {
    names: BTreeSet<String>,
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Predecessor {
    /// Pairs the certificates that these authorities have signed with their keys.
    pub(crate) fn find(authorities: &[&str], certificates: &[&str], keys: &[&str]) -> Self {
        let trusted: Vec<_> = authorities.iter().filter_map(|pem| one_certificate(pem)).collect();
        let trusted: Vec<_> = trusted.iter().filter_map(|der| X509Certificate::from_der(der).ok()).collect();
        let keys: Vec<_> = keys
            .iter()
            .filter_map(|pem| Some((KeyPair::from_pem(pem).ok()?.subject_public_key_info(), *pem)))
            .collect();
        let issued = |pem: &&str| {
            let der = one_certificate(pem)?;
            let (_, found) = X509Certificate::from_der(&der).ok()?;
            trusted.iter().find(|(_, authority)| found.verify_signature(Some(authority.public_key())).is_ok())?;
            let (_, key) = keys.iter().find(|(public, _)| public == found.public_key().raw)?;
            Some(Issued { names: certificate::names(&found), certificate: (*pem).to_owned(), key: (*key).to_owned() })
        };
        let authorities = authorities.iter().map(|pem| (*pem).to_owned()).collect();
        Self { authorities, issued: certificates.iter().filter_map(issued).collect() }
    }

    pub(crate) fn appended_to(&self, secret: &str) -> String {
        format!("{secret}{SEPARATOR}{}", serde_json::json!(self))
    }

    /// The reverse of `appended_to`; `None` if the appended part is damaged.
    pub(crate) fn split(secret: &str) -> Option<(&str, Self)> {
        let Some((own, appended)) = secret.split_once(SEPARATOR) else { return Some((secret, Self::default())) };
        Some((own, serde_json::from_str(appended).ok()?))
    }

    pub(crate) fn issued_for(&self, names: &[String]) -> Option<&Issued> {
        let names: BTreeSet<String> = names.iter().cloned().collect();
        self.issued.iter().find(|issued| issued.names == names)
    }
}
