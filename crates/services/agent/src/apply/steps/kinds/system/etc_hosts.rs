//! Maintains the node's own entry in `/etc/hosts`.

use async_trait::async_trait;
use muster_cloudinit::EtcHosts;

use crate::apply::journal::StepDetails;
use crate::apply::steps::blocks::{Block, with_block};
use crate::apply::steps::files::{Access, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences, unless};
use crate::apply::steps::undo::{Edit, Ledger};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

#[async_trait]
impl Applies for EtcHosts {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        if etc_hosts_hold(machine, self)? {
            return Ok(Vec::new());
        }
        let found = files::read(&resolve(machine, "/etc/hosts")?)?.unwrap_or_default();
        let mut differences =
            line_differences("/etc/hosts", "the line", &Block::find(&found).other_than(&[]), &own_entry(self));
        differences.extend(unless(!differences.is_empty(), "/etc/hosts", "the node's own line moves to the end"));
        Ok(differences)
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        etc_hosts(context.machine, self).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "manage_etc_hosts: true, preserve_hostname: true, hostname: one",
                "manage_etc_hosts: true, preserve_hostname: true, hostname: two",
            ],
            setup: "echo 127.0.0.1 localhost > etc/hosts",
            existing: "echo 10.0.0.1 one >> etc/hosts",
            by_hand: "sed -i /two/d etc/hosts",
            probe: "grep ^127.0.1.1 etc/hosts",
            shows: ["127.0.1.1 one", "127.0.1.1 two"],
            kept: &[],
        }
    }
}

fn own_entry(EtcHosts { hostname, fqdn }: &EtcHosts) -> [String; 1] {
    [if fqdn == hostname { format!("127.0.1.1 {fqdn}") } else { format!("127.0.1.1 {fqdn} {hostname}") }]
}

/// The block is at the end: if the cluster has assigned a network address to the name, that entry comes first.
fn hosts_text(found: &[u8], hosts: &EtcHosts) -> Vec<u8> {
    with_block(&with_block(found, &[]), &own_entry(hosts))
}

fn etc_hosts(machine: &Machine, hosts: &EtcHosts) -> Result<bool, StepError> {
    if etc_hosts_hold(machine, hosts)? {
        return Ok(false);
    }
    let (path, entry) = (resolve(machine, "/etc/hosts")?, own_entry(hosts));
    let mut found = files::read(&path)?.unwrap_or_else(|| b"127.0.0.1 localhost\n".to_vec());
    if let Some(ledger) = Ledger::of(machine) {
        found = ledger.rescue_from_block(&path, found, &entry)?;
    }
    files::prepare(machine, &path, Edit::Block(&entry), Access::public())?;
    files::update(machine, &path, &hosts_text(&found, hosts), Access::public())
}

fn etc_hosts_hold(machine: &Machine, hosts: &EtcHosts) -> Result<bool, StepError> {
    let Some(found) = files::read(&resolve(machine, "/etc/hosts")?)? else { return Ok(false) };
    let entry = own_entry(hosts);
    // Other names, such as those of services, may follow the block.
    let text = String::from_utf8_lossy(&found);
    let mut later = text.lines().rev().take_while(|line| *line != entry[0]).flat_map(str::split_whitespace);
    let hides_address = later.any(|name| name == hosts.hostname || name == hosts.fqdn);
    Ok(with_block(&found, &entry) == found && !hides_address)
}
