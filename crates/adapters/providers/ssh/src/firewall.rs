//! Reads and changes the cluster's rules in the firewall of a host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use muster_doc::Tree;
use muster_provider::{HostFirewall, HostRule, ProviderError};
use muster_ssh::{Output, Session, SshError, Target, install};
use muster_types::shell::quote;
use serde_json::json;

use crate::addresses::Addresses;
use crate::claim::FUNCTIONS;
use crate::provider::{SshProvider, on_disk};
use crate::record::Record;

/// Rules of one call, so that no list becomes too long for the arguments of a program.
const RULES_MAX: usize = 200;

impl SshProvider {
    pub(crate) async fn read_firewall(&self, host: &Tree) -> Result<HostFirewall, ProviderError> {
        const OPERATION: &str = "read the firewall";
        let (target, failed) = (self.target(Some(host))?, |error: SshError| error.for_provider(OPERATION));
        let session = self.logins.root(&target).await.map_err(failed)?;
        let address = self.address_of(&session, host).await?;
        let output = session.run(&format!("{FUNCTIONS}firewall_show {address}")).await.map_err(failed)?;
        let text = output.text().map_err(failed)?;
        let named = |word: &'static str| text.lines().filter_map(move |line| line.strip_prefix(word));
        let opens_all_ports = crate::settings::read(Some(host)).0.open_all_ports.or(self.owner.settings.open_all_ports);
        Ok(HostFirewall {
            address,
            program: named("program ").next().map(str::to_owned),
            opens_all_ports: opens_all_ports.unwrap_or(false),
            present: named("present ").filter_map(parse).collect(),
            denied: named("denied ").filter_map(parse).collect(),
            own: named("own ").filter_map(parse).collect(),
        })
    }

    /// The address that the host's node has, or would get.
    async fn address_of(&self, session: &Session, host: &Tree) -> Result<IpAddr, ProviderError> {
        let record = self.node_record(session.target())?;
        let chosen = Addresses::read(session).await.and_then(|found| match &record {
            Some(record) => self.address_for(record, &found),
            None => self.choose_address(&found, &self.network(Some(host))),
        });
        chosen.map_err(|refusal| refusal.for_provider("read the firewall", session.target()))
    }

    fn node_record(&self, target: &Target) -> Result<Option<Record>, ProviderError> {
        let mut records = self.records.all().map_err(on_disk("list"))?.into_iter();
        Ok(records.find(|record| record.is_machine() && record.is_at(target)))
    }

    /// A host that is about to be claimed gets the rules afterwards, since only its claim makes sure that they are removed.
    pub(crate) async fn add_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError> {
        let target = self.target(Some(host))?;
        self.pending_rules.lock().insert(target.clone(), rules.clone());
        match self.node_record(&target)? {
            Some(record) => self.add_pending_rules(&record, host).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn add_pending_rules(&self, record: &Record, host: &Tree) -> Result<(), ProviderError> {
        let Some(rules) = self.pending_rules.lock().get(&record.target).cloned() else { return Ok(()) };
        let session = self.logins.root(&record.target).await.map_err(|error| error.for_provider(CHANGE))?;
        let address = self.address_of(&session, host).await?;
        edit(&session, record, &format!("firewall_add {address}"), &rules).await
    }

    pub(crate) async fn remove_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError> {
        let Some(record) = self.node_record(&self.target(Some(host))?)? else { return Ok(()) };
        let session = self.logins.root(&record.target).await.map_err(|error| error.for_provider(CHANGE))?;
        edit(&session, &record, "firewall_remove", rules).await
    }
}

const CHANGE: &str = "change the firewall";

/// Changes nothing on a host that the cluster no longer has.
async fn edit(session: &Session, record: &Record, call: &str, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError> {
    let lines: Vec<String> =
        rules.iter().map(|rule| format!("{} {} {}", rule.from, rule.protocol, rule.port)).collect();
    if lines.is_empty() {
        return Ok(());
    }
    let found = crate::host::look(session).await.map_err(|refusal| refusal.for_provider(CHANGE, &record.target))?;
    let Some(claim) = found.claim.filter(|claim| claim.is_of(record)) else { return Ok(()) };
    let token = quote(&json!(claim.token).to_string());
    for lines in lines.chunks(RULES_MAX) {
        let (install, lines) = (install::FUNCTIONS, quote(&lines.join("\n")));
        let script = format!("{install}{FUNCTIONS}lock_host\nis_claimed_by {token} || exit 0\n{call} {lines}");
        session.run(&script).await.and_then(Output::text).map_err(|error| error.for_provider(CHANGE))?;
    }
    Ok(())
}

fn parse(line: &str) -> Option<HostRule> {
    let [from, protocol, port] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let protocol = HostRule::PROTOCOLS.into_iter().find(|known| *known == protocol)?;
    Some(HostRule { from: from.parse().ok()?, protocol, port: port.parse().ok()? })
}
