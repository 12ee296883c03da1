//! Stores the operators who may use the controller remotely: names, roles, and their accounts or the hashes of their tokens
//! or certificates.

use muster_api::Role;
use muster_pki::{new_token, token_hash, token_matches};
use muster_store::{Documents, StoreError, Write};
use muster_types::{Redacted, Timestamp};
use serde::{Deserialize, Serialize};

const NAME: &str = "operators.json";
const VERSION: u32 = 1;
const OPERATORS_MAX: usize = 1000;
const NAME_CHARS_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    #[error("cannot read or write the operators")]
    Store(#[from] StoreError),
    #[error("the list of operators is damaged or was written by another version")]
    Damaged,
    #[error("the operator {0} already exists")]
    Known(String),
    #[error("there is no operator {0}")]
    Unknown(String),
    #[error(
        "`{0}` is not a valid operator name: use at most {NAME_CHARS_MAX} letters, digits, dots, dashes and underscores"
    )]
    Name(String),
    #[error("the limit of {OPERATORS_MAX} operators is reached")]
    Full,
    #[error("cannot create a token")]
    Token(#[source] muster_pki::PkiError),
}

/// A person or program that may use the controller remotely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    pub name: String,
    pub role: Role,
    pub created_at: Timestamp,
    #[serde(flatten)]
    pub terms: OperatorTerms,
    shows: Shown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperatorTerms {
    /// To whom the access belongs, if its name does not say so.
    pub person: Option<String>,
    pub expires_at: Option<Timestamp>,
}

/// How an operator is authenticated. Neither tokens nor certificates are stored, only their hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Shown {
    /// SHA-256 of the token, in lower-case hex.
    Token(String),
    /// Fingerprint of the certificate. The name in the certificate is not checked: another operator may have had it before.
    Certificate(String),
    /// The name of an account on the controller's host.
    Account(String),
}

impl Operator {
    /// `token`, `certificate` or `account`.
    pub fn shows(&self) -> &'static str {
        match self.shows {
            Shown::Token(_) => "token",
            Shown::Certificate(_) => "certificate",
            Shown::Account(_) => "account",
        }
    }

    /// The operator's account on the controller's host.
    pub fn account(&self) -> Option<&str> {
        match &self.shows {
            Shown::Account(name) => Some(name),
            Shown::Token(_) | Shown::Certificate(_) => None,
        }
    }

    pub fn has_expired(&self) -> bool {
        self.terms.expires_at.is_some_and(|end| end <= Timestamp::now())
    }

    pub(crate) fn has_token(&self, token: &str) -> bool {
        matches!(&self.shows, Shown::Token(hash) if token_matches(token, hash))
    }

    /// A removed operator's certificate is rejected, even if it is still valid.
    pub(crate) fn has_certificate(&self, fingerprint: &str) -> bool {
        matches!(&self.shows, Shown::Certificate(known) if known == fingerprint)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct OperatorList {
    version: u32,
    operators: Vec<Operator>,
}

/// The document with all operators. It is read for every request, so that removed operators are rejected at once.
#[derive(Debug, Clone)]
pub struct Operators {
    documents: Documents,
}

impl Operators {
    pub fn new(documents: Documents) -> Self {
        Self { documents }
    }

    pub fn all(&self) -> Result<Vec<Operator>, OperatorError> {
        parse(self.documents.get(NAME)?)
    }

    /// Adds an operator and returns the token, which is not available later.
    pub fn add(&self, name: &str, role: Role, terms: OperatorTerms) -> Result<Redacted<String>, OperatorError> {
        let token = new_token().map_err(OperatorError::Token)?;
        self.put(name, role, terms, Shown::Token(token_hash(token.expose())))?;
        Ok(token)
    }

    /// Adds an operator who uses the certificate with this fingerprint.
    pub fn add_certified(
        &self,
        name: &str,
        role: Role,
        terms: OperatorTerms,
        fingerprint: String,
    ) -> Result<(), OperatorError> {
        self.put(name, role, terms, Shown::Certificate(fingerprint))
    }

    /// Adds an operator who logs in to this account of the controller's host.
    pub fn add_account(
        &self,
        name: &str,
        role: Role,
        terms: OperatorTerms,
        account: &str,
    ) -> Result<(), OperatorError> {
        self.put(name, role, terms, Shown::Account(account.to_owned()))
    }

    fn put(&self, name: &str, role: Role, terms: OperatorTerms, shows: Shown) -> Result<(), OperatorError> {
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if name.is_empty() || name.len() > NAME_CHARS_MAX || name.starts_with('.') || !name.chars().all(is_name) {
            return Err(OperatorError::Name(name.to_owned()));
        }
        let operator = Operator { name: name.to_owned(), role, created_at: Timestamp::now(), terms, shows };
        self.change(|operators| {
            if operators.iter().any(|operator| operator.name == name) {
                return Err(OperatorError::Known(name.to_owned()));
            }
            if operators.len() >= OPERATORS_MAX {
                return Err(OperatorError::Full);
            }
            operators.push(operator.clone());
            Ok(())
        })
    }

    pub fn remove(&self, name: &str) -> Result<(), OperatorError> {
        self.change(|operators| {
            let before = operators.len();
            operators.retain(|operator| operator.name != name);
            if operators.len() < before { Ok(()) } else { Err(OperatorError::Unknown(name.to_owned())) }
        })
    }

    /// Changes an operator's role. The token or certificate stays the same.
    pub fn set_role(&self, name: &str, role: Role) -> Result<(), OperatorError> {
        self.change(|operators| {
            let known = operators.iter_mut().find(|operator| operator.name == name);
            known.ok_or_else(|| OperatorError::Unknown(name.to_owned()))?.role = role;
            Ok(())
        })
    }

    fn change(&self, change: impl Fn(&mut Vec<Operator>) -> Result<(), OperatorError>) -> Result<(), OperatorError> {
        self.documents.update(NAME, |found| {
            let mut operators = parse(found)?;
            change(&mut operators)?;
            Ok((vec![Write::json(NAME, &OperatorList { version: VERSION, operators })?], ()))
        })
    }
}

fn parse(found: Option<muster_store::StoredDocument>) -> Result<Vec<Operator>, OperatorError> {
    match found.map(|found| serde_json::from_slice::<OperatorList>(&found.content)) {
        None => Ok(Vec::new()),
        Some(Ok(document)) if document.version == VERSION => Ok(document.operators),
        Some(_) => Err(OperatorError::Damaged),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_good_until_its_operator_is_removed_and_stands_nowhere() {
        let operators = Operators::new(Documents::in_memory());
        let by_token = |token: &str| operators.all().unwrap().into_iter().find(|operator| operator.has_token(token));
        assert_eq!(by_token("x"), None);
        let token = operators.add("laptop", Role::Operate, crate::OperatorTerms::default()).unwrap();
        operators.add("prometheus", Role::Read, crate::OperatorTerms::default()).unwrap();
        assert!(matches!(
            operators.add("laptop", Role::Admin, crate::OperatorTerms::default()),
            Err(OperatorError::Known(_))
        ));
        let found = by_token(token.expose()).unwrap();
        assert_eq!((found.name.as_str(), found.role), ("laptop", Role::Operate));
        let text = operators.documents.text(NAME).unwrap().unwrap();
        assert!(!text.contains(token.expose()));
        operators.set_role("laptop", Role::Read).unwrap();
        assert_eq!(by_token(token.expose()).unwrap().role, Role::Read);
        operators.remove("laptop").unwrap();
        assert_eq!(by_token(token.expose()), None);
        assert!(matches!(operators.remove("laptop"), Err(OperatorError::Unknown(_))));
        assert_eq!(operators.all().unwrap().len(), 1);
    }

    #[test]
    fn names_and_damage_are_refused() {
        let operators = Operators::new(Documents::in_memory());
        for name in ["", "a b", "a/b", "..", "é", &"x".repeat(65)] {
            assert!(
                matches!(operators.add(name, Role::Read, crate::OperatorTerms::default()), Err(OperatorError::Name(_))),
                "{name}"
            );
        }
        operators.documents.put(NAME, "{}").unwrap();
        assert!(matches!(operators.add("a", Role::Read, crate::OperatorTerms::default()), Err(OperatorError::Damaged)));
    }
}
