//! Records which certificates each node is to have, and revokes those that a node no longer has.
//!
//! Renewals follow these records, and never what a node reports: a node must not choose its own names.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::certificates::{CertificateDefinition, CertificateUse};
use muster_pki::named::{Authorities, CaError, Holder, NamedCa, NewCa, Reason};
use muster_store::{Documents, Write};
use muster_types::{ClientToken, ClusterName, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

/// A cluster with this document is a sandbox copy of a file with hosts.
pub const SANDBOX_COPY: &str = "sandbox-copy";

/// The certificates of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    pub machine: ClientToken,
    pub definitions: Vec<CertificateDefinition>,
    /// Names of entries whose files the node still has to remove.
    pub removed: Vec<String>,
}

/// The certificates of named CAs in one cluster.
#[derive(Debug, Clone)]
pub struct NodeCertificates {
    pub(crate) cluster: ClusterName,
    /// All documents of the state.
    state: Documents,
    documents: Documents,
}

impl NodeCertificates {
    /// `documents`: all of the state.
    pub fn new(documents: &Documents, cluster: &ClusterName) -> Self {
        Self {
            cluster: cluster.clone(),
            state: documents.clone(),
            documents: documents.cluster(cluster).at("certificates"),
        }
    }

    /// The CA that has this name in the cluster. A sandbox copy gets one of its own at the first use.
    pub fn ca(&self, name: &str) -> Result<NamedCa, CaError> {
        let Some(own) = self.own_authorities()? else { return Authorities::new(&self.state).open(name) };
        match own.open(name) {
            // Another process may create it meanwhile.
            Err(CaError::Unknown { .. }) => {
                own.create(name, &NewCa::default()).or_else(|error| own.open(name).or(Err(error)))
            }
            opened => opened,
        }
    }

    /// The CAs of a sandbox copy, which are deleted with it.
    fn own_authorities(&self) -> Result<Option<Authorities>, CaError> {
        let documents = self.state.cluster(&self.cluster);
        Ok(documents.contains(SANDBOX_COPY)?.then(|| Authorities::new(&documents)))
    }

    /// The names of the CAs of `muster ca` that its nodes have files of.
    pub fn shared_cas(&self) -> Result<BTreeSet<String>, CaError> {
        if self.own_authorities()?.is_some() {
            return Ok(BTreeSet::new());
        }
        Ok(self.all()?.into_values().flat_map(|node| node.definitions).map(|definition| definition.ca).collect())
    }

    pub fn all(&self) -> Result<BTreeMap<NodeName, Declared>, CaError> {
        let mut all = BTreeMap::new();
        for document in self.documents.list()? {
            let declared = self.documents.parse(&document)?;
            all.extend(NodeName::new(document.name).ok().map(|node| (node, declared)));
        }
        Ok(all)
    }

    pub fn of(&self, node: &NodeName) -> Result<Option<Declared>, CaError> {
        Ok(self.documents.json(node.as_str())?)
    }

    /// Revokes first, so that a crash leaves no certificate without a record.
    pub fn declare(
        &self,
        node: &NodeName,
        machine: &ClientToken,
        wanted: &[CertificateDefinition],
    ) -> Result<(), CaError> {
        self.documents.update(node.as_str(), |found| {
            let old: Option<Declared> = found.map(|found| self.documents.parse(&found)).transpose()?;
            let mut new = Declared { machine: machine.clone(), definitions: wanted.to_vec(), removed: Vec::new() };
            if old.as_ref().map_or(wanted.is_empty(), |old| old.machine == *machine && old.definitions == wanted) {
                return Ok((Vec::new(), ()));
            }
            if let Some(old) = old {
                self.revoke(|holder, ca| {
                    let is_wanted = |it: &CertificateDefinition| {
                        it.name == holder.entry && it.ca == ca && it.usage != CertificateUse::Trust
                    };
                    holder.node == *node && (holder.machine != *machine || !wanted.iter().any(is_wanted))
                })?;
                if old.machine == *machine {
                    let names = old.definitions.into_iter().map(|it| it.name).chain(old.removed);
                    new.removed = names.filter(|name| !wanted.iter().any(|it| it.name == *name)).collect();
                }
            }
            Ok((vec![Write::json(node.as_str(), &new)?], ()))
        })
    }

    /// Revokes the certificates of machines that are gone, and removes their records.
    pub fn forget(&self, gone: &BTreeMap<NodeName, ClientToken>) -> Result<(), CaError> {
        if !gone.is_empty() {
            self.revoke(|holder, _| gone.get(&holder.node) == Some(&holder.machine))?;
        }
        gone.iter().try_for_each(|(node, machine)| self.edit(node, |it| (it.machine != *machine).then_some(it)))
    }

    /// Records that the node has removed the files of these entries.
    pub(crate) fn confirm_removal(&self, node: &NodeName, names: &[String]) -> Result<(), CaError> {
        self.edit(node, |mut declared| {
            declared.removed.retain(|name| !names.contains(name));
            (!declared.definitions.is_empty() || !declared.removed.is_empty()).then_some(declared)
        })
    }

    fn edit(&self, node: &NodeName, change: impl Fn(Declared) -> Option<Declared>) -> Result<(), CaError> {
        self.documents.update(node.as_str(), |found| {
            let Some(found) = found else { return Ok((Vec::new(), ())) };
            let write = match change(self.documents.parse(&found)?) {
                Some(changed) => Write::json(found.name, &changed)?,
                None => Write::Remove { name: found.name },
            };
            Ok((vec![write], ()))
        })
    }

    /// `is_chosen` also gets the name of the CA.
    fn revoke(&self, is_chosen: impl Fn(&Holder, &str) -> bool) -> Result<(), CaError> {
        let now = Timestamp::now();
        for mut ca in self.own_authorities()?.unwrap_or_else(|| Authorities::new(&self.state)).all()? {
            let mut records = ca.records()?;
            records.retain(|record| {
                let holder = record.holder.as_ref().filter(|holder| holder.cluster == self.cluster);
                holder.is_some_and(|holder| is_chosen(holder, ca.name())) && ca.is_valid(record, now)
            });
            ca.revoke(&records, Reason::CessationOfOperation, now)?;
        }
        Ok(())
    }
}
