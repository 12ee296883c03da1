//! Checks all hosts before the first is changed, and reports all problems at once.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use muster_provider::{MachineBatch, ProviderError};
use muster_ssh::install::Programs;
use muster_ssh::{CLOCK_MAX, Problem, Session, SshError, Target};
use muster_types::host_facts::{self, Examined, HostFacts as _, PackageManager};
use muster_types::shell::quote;

use crate::addresses::Addresses;
use crate::host::{Refusal, look};
use crate::provider::SshProvider;
use crate::record::Record;

/// Less than callers wait for all checks, so that a host that hangs does not hide the conflicts of others.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);

/// Prints the kernel's name and the processor architecture, and the time.
const INSPECT_SCRIPT: &str = "uname -sm; date +%s";

/// Prints the packages in `$wanted` that are missing, on a host that cannot install any.
const LACKING_SCRIPT: &str = r#"set -f
for name in $wanted; do
  name=${name%%=*}
  { grep -A3 -xF "Package: $name" /var/lib/dpkg/status | grep -q '^Status:.* installed$' || grep -qxF "P:$name" /lib/apk/db/installed ||
    rpm --query --quiet --whatprovides "$name"; } 2>/dev/null || echo "$name"
done"#;

/// A host that cannot become a node.
pub(crate) struct Refused {
    pub(crate) target: Target,
    pub(crate) refusal: Refusal,
}

impl Refused {
    /// Whether the cluster file asks for something impossible, as opposed to a fault of this one host.
    pub(crate) fn stops_all(&self) -> bool {
        match &self.refusal {
            Refusal::Ssh(error) => matches!(error.problem, Problem::Architecture | Problem::Packages),
            Refusal::Taken(_) | Refusal::OtherAgent | Refusal::SharedAddress(..) | Refusal::NoAddress(_) => true,
            Refusal::Unreadable(_) => false,
        }
    }
}

impl SshProvider {
    /// Checks all hosts. Changes nothing.
    pub(crate) async fn refused(&self, hosts: &[MachineBatch]) -> Vec<Refused> {
        // Callers report records that cannot be read.
        let ours = self.records.all().unwrap_or_default();
        let targets: Vec<Target> = hosts.iter().filter_map(|host| self.target(host.settings.as_ref()).ok()).collect();
        let checks = hosts.iter().map(async |host| {
            let target = self.target(host.settings.as_ref()).ok()?;
            // A slow host is checked when its node is created.
            let checked =
                tokio::time::timeout(CHECK_TIMEOUT, self.usable(&target, host, &ours, &targets)).await.ok()?;
            Some((target, checked))
        });
        let (mut refused, mut by_address) = (Vec::new(), HashMap::new());
        for (target, checked) in join_all(checks).await.into_iter().flatten() {
            match checked {
                Ok(_) if self.allows_equal_addresses.load(Ordering::Relaxed) => {}
                Ok(address) if let Some(other) = by_address.insert(address, target.to_string()) => {
                    refused.push(Refused { target, refusal: Refusal::SharedAddress(address, other) });
                }
                Ok(_) => {}
                Err(refusal) => refused.push(Refused { target, refusal }),
            }
        }
        refused
    }

    /// Returns the address for its node. `new` are all hosts that are being checked.
    async fn usable(
        &self,
        target: &Target,
        host: &MachineBatch,
        ours: &[Record],
        new: &[Target],
    ) -> Result<IpAddr, Refusal> {
        self.check(target, &host.packages).await?;
        let session = self.logins.root(target).await?;
        let found = look(&session).await?;
        let address = self.choose_address(&Addresses::read(&session).await?, &self.network(host.settings.as_ref()))?;
        match found.claim {
            None if found.is_installed => return Err(Refusal::OtherAgent),
            // The claim may be that of a spare, or from a removal by this cluster that is not finished.
            Some(claim) if !ours.iter().any(|record| claim.is_of(record)) => {
                return Err(Refusal::Taken(Box::new(claim)));
            }
            Some(_) => return Ok(address),
            None if self.allows_equal_addresses.load(Ordering::Relaxed) => return Ok(address),
            None => {}
        }
        let is_other = |record: &&Record| record.address == Some(address) && !new.iter().any(|new| record.is_at(new));
        for record in ours.iter().filter(is_other) {
            // Its address may have changed, or been given to this host after it was switched off.
            if let Ok(other) = self.logins.root(&record.target).await
                && Addresses::read(&other).await.is_ok_and(|other| other.has(address))
            {
                return Err(Refusal::SharedAddress(address, record.target.to_string()));
            }
        }
        Ok(address)
    }

    /// Whether the host's system can run a node with these packages.
    pub(crate) async fn check(&self, target: &Target, packages: &BTreeSet<String>) -> Result<(), Refusal> {
        check_system(&self.logins.root(target).await?, &self.owner.programs, packages).await
    }
}

async fn check_system(session: &Session, programs: &Programs, wanted: &BTreeSet<String>) -> Result<(), Refusal> {
    if session.is_by_password() {
        session.public_key().await?;
    }
    let text = session.run(&format!("{INSPECT_SCRIPT}\n{}", host_facts::script())).await?.text()?;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let [machine, time, ..] = lines[..] else {
        return Err(SshError::new(session.target(), Problem::Failed, text).into());
    };
    if let Err(reason) = programs.for_machine(machine).await {
        return Err(SshError::new(session.target(), Problem::Architecture, reason).into());
    }
    let facts = Examined::parse(&text);
    if !wanted.is_empty() && matches!(facts.package_manager(), None | Some(PackageManager::Rpm)) {
        let names: Vec<&str> = wanted.iter().map(String::as_str).collect();
        let lacking = session.run(&format!("wanted={}\n{LACKING_SCRIPT}", quote(&names.join(" ")))).await?.text()?;
        let lacking: Vec<&str> = lacking.split_whitespace().collect();
        if !lacking.is_empty() {
            let system = facts.release("PRETTY_NAME").unwrap_or_else(|| "an unknown system".to_owned());
            let detail = format!("{system}: {}", lacking.join(", "));
            return Err(SshError::new(session.target(), Problem::Packages, detail).into());
        }
    }
    if let Some(detail) = time.parse().ok().and_then(wrong_clock) {
        return Err(SshError::new(session.target(), Problem::Clock, detail).into());
    }
    Ok(())
}

/// How far the host's clock is off, if that matters.
fn wrong_clock(seconds: i64) -> Option<String> {
    let here = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).ok()?.as_secs().cast_signed();
    let off = seconds - here;
    let direction = if off > 0 { "ahead" } else { "behind" };
    (off.unsigned_abs() > CLOCK_MAX.as_secs()).then(|| format!("{} minutes {direction}", off.abs() / 60))
}

/// Combines the errors of all hosts.
pub(crate) fn combined(refused: &[Refused], hosts: usize) -> ProviderError {
    let lines = refused.iter().map(|Refused { target, refusal }| {
        let (message, hint) = refusal.words(&target.to_string());
        if hint.is_empty() { message } else { format!("{message}: {hint}") }
    });
    let lines: Vec<String> = lines.collect();
    let count = lines.len();
    let message = format!("{count} of {} hosts cannot be used:\n  {}", hosts, lines.join("\n  "));
    ProviderError::permanent("look at the hosts", message).hint("nothing was changed on any of them")
}
