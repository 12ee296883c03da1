//! Changes the network of a running node. The change lasts only if a new connection confirms it.

use std::time::Duration;

use muster_provider::ProviderError;
use muster_stdx::{Backoff, chain};
use muster_types::shell::quote;

use crate::metal::Metal;
use crate::network::has_agent;
use crate::node_network::{BOOT_FILE, NodeNetwork, RESOLVER_FILE, ROUTER_UNIT};
use crate::record::Record;

const FOLDER: &str = "/var/lib/muster-network";
const CONFIRM_WITHIN: Duration = Duration::from_mins(1);
const REVERT_AFTER_SECONDS: u32 = 90;

/// Where a node keeps a file to which it may still return.
pub(super) fn saved(path: &str) -> String {
    format!("{FOLDER}/old{path}")
}

fn failed(record: &Record, problem: &str, hint: &str) -> ProviderError {
    ProviderError::permanent("change the network", format!("{}: {problem}", record.name)).hint(hint)
}

/// Compares a derived network with the node, and returns a warning for each file that differs. It may have been edited by hand,
/// so only one with the line `# replace` is taken out of `record`, which makes it a change.
pub(crate) async fn compare(metal: &Metal, record: &mut Record) -> Vec<String> {
    let mut warnings = Vec::new();
    if record.is_network_known || !has_agent(record.address).await {
        return warnings;
    }
    let mut network = record.network.clone().unwrap_or_default();
    for (key, path, start) in [("gateway", BOOT_FILE, "Gateway="), ("dns", RESOLVER_FILE, "nameserver")] {
        let Some(text) = network.files.get(path) else { continue };
        let lines: Vec<_> = text.lines().filter(|line| line.starts_with(start)).collect();
        let differs = format!("[ \"$(grep ^{start} {path})\" != {} ]", quote(&lines.join("\n")));
        if metal.run_on(record, &differs).await.is_err() {
            continue;
        }
        if metal.run_on(record, &format!("grep -qx '# replace' {path}")).await.is_ok() {
            network.files.remove(path);
        } else {
            warnings
                .push(format!("{path} does not match `{key}`; to have it rewritten, add the line `# replace` to it"));
        }
    }
    record.network = Some(network);
    warnings
}

/// Asks the node whether it can take this network, if it runs. Changes nothing.
pub(crate) async fn check(metal: &Metal, record: &Record, new: &NodeNetwork) -> Result<(), ProviderError> {
    if !has_agent(record.address).await {
        return Ok(());
    }
    let (old, mut checks) = (record.network.clone().unwrap_or_default(), Vec::new());
    for path in old.changed_paths(new) {
        let texts = [&old, new].into_iter().filter_map(|network| network.files.get(path));
        let is_known: Vec<_> = texts.map(|text| format!("printf %s {} | cmp -s - {path}", quote(text))).collect();
        let command = format!("[ ! -e {path} ] || grep -qx '# replace' {path} || {}", is_known.join(" || "));
        checks.push((
            command,
            format!("{path} is not as recorded"),
            "to give up its content, add the line `# replace` to it",
        ));
    }
    for card in &new.cards {
        let command = format!("grep -qvx {} /sys/class/net/{card}/address", record.mac);
        checks.push((
            command,
            format!("it has no further card `{card}`"),
            "correct `cards`; `ip -brief link` lists them",
        ));
    }
    if new.files.contains_key(ROUTER_UNIT) {
        checks.push((
            "test -x /usr/sbin/nft".to_owned(),
            "a router needs nft".to_owned(),
            "add `nftables` to its packages",
        ));
    }

    let all: Vec<_> = checks.iter().map(|(command, ..)| format!("{{ {command}; }}")).collect();
    if metal.run_on(record, &all.join(" && ")).await.is_ok() {
        return Ok(());
    }
    checks.insert(0, ("true".to_owned(), "its agent takes no commands".to_owned(), "run `muster up` again"));
    for (command, problem, hint) in checks {
        metal.run_on(record, &command).await.map_err(|_| failed(record, &problem, hint))?;
    }
    Ok(())
}

/// `peers`: the lines of `node_network::probes`.
pub(crate) async fn apply(
    metal: &Metal,
    record: &Record,
    new: &NodeNetwork,
    peers: &[String],
) -> Result<(), ProviderError> {
    let step = |name: &str| format!("sh {FOLDER}/change {name}");
    metal.run_on(record, &staging(&record.network.clone().unwrap_or_default(), new, peers)).await.map_err(|error| {
        failed(record, &chain(&error), "an earlier change may still be on trial; run `muster up` again in two minutes")
    })?;
    let start = format!(
        "systemd-run --quiet --collect --unit muster-network-revert --on-active={REVERT_AFTER_SECONDS} \
         --timer-property=AccuracySec=1s {} && systemd-run --quiet --collect {}",
        step("revert"),
        step("try")
    );
    // The change may end this connection, so only the confirmation counts.
    metal.run_on(record, &start).await.ok();

    let mut backoff = Backoff::from_millis(2000, 5000).within(CONFIRM_WITHIN);
    while backoff.wait().await {
        if metal.run_on(record, &step("confirm")).await.is_ok() {
            return Ok(());
        }
    }
    let problem = "it was cut off, has no link or address on a card, or does not reach its gateway or another node; it returns to its old settings";
    Err(failed(record, problem, "check the cables, and the VLANs and the MTU of the switch"))
}

/// The commands that fill the folder of the script.
fn staging(old: &NodeNetwork, new: &NodeNetwork, peers: &[String]) -> String {
    let paths = old.changed_paths(new);
    let lines = |items: Vec<String>| items.into_iter().map(|item| item + "\n").collect::<String>();
    let mut files = vec![
        ("change".to_owned(), include_str!("network.sh").to_owned()),
        ("paths".to_owned(), lines(paths.iter().copied().cloned().collect())),
        ("peers".to_owned(), lines(peers.to_vec())),
        (
            "addresses".to_owned(),
            lines(new.addresses.iter().map(|(name, address)| format!("{name} {address}")).collect()),
        ),
    ];
    files.extend(paths.iter().filter_map(|path| Some((format!("new{path}"), new.files.get(*path)?.clone()))));
    let writes = files.iter().map(|(path, text)| format!("printf %s {} >{FOLDER}/{path}", quote(text)));
    format!(
        "set -e\ntest ! -e /etc/systemd/system/muster-network-undo.service\nrm -rf {FOLDER}\n\
         for side in old new; do mkdir -p {FOLDER}/$side/etc/systemd/network {FOLDER}/$side/etc/systemd/system; done\n{}",
        lines(writes.collect())
    )
}
