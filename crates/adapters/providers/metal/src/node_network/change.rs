//! Changes the network of a running node. The change lasts only if a new connection confirms it.

use std::time::Duration;

use muster_provider::ProviderError;
use muster_stdx::{Backoff, chain};
use muster_types::shell::quote;

use super::NodeNetwork;
use crate::metal::Metal;
use crate::record::Record;

const FOLDER: &str = "/run/muster-network";
const CONFIRM_WITHIN: Duration = Duration::from_mins(1);
const REVERT_AFTER_SECONDS: u32 = 90;

pub(crate) async fn apply(
    metal: &Metal,
    record: &Record,
    old: &NodeNetwork,
    new: &NodeNetwork,
) -> Result<(), ProviderError> {
    let failed = |problem: &str, hint: &str| {
        ProviderError::permanent("change the network", format!("{}: {problem}", record.name)).hint(hint)
    };
    let step = |name: &str| format!("sh {FOLDER}/change {name}");
    let run = async |command: &str, problem: &str, hint: &str| {
        metal.run_on(record, command).await.map_err(|error| failed(&format!("{problem} ({})", chain(&error)), hint))
    };

    run(&staging(old, new), "an earlier change may still be on trial", "run `muster up` again in two minutes").await?;
    let paths = old.changed_paths(new).into_iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    let hint = format!("compare them with those below {FOLDER}/new on the node, and copy these over them");
    run(&step("unedited"), &format!("one of these files was edited: {paths}"), &hint).await?;
    run(&step("cards"), "it lacks a card that the file names", "correct `cards`; `ip -brief link` lists them").await?;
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
    let problem = "it was cut off, or a card or the router did not start; it returns to its old settings";
    Err(failed(problem, "check the cables and the switch, and its journal"))
}

/// The commands that fill the folder of the script.
fn staging(old: &NodeNetwork, new: &NodeNetwork) -> String {
    let paths = old.changed_paths(new);
    let lines = |items: Vec<String>| items.into_iter().map(|item| item + "\n").collect::<String>();
    let mut files = vec![
        ("change".to_owned(), include_str!("change.sh").to_owned()),
        ("paths".to_owned(), lines(paths.iter().copied().cloned().collect())),
        ("cards".to_owned(), lines(new.cards.iter().cloned().collect())),
        (
            "addresses".to_owned(),
            lines(new.addresses.iter().map(|(name, address)| format!("{name} {address}")).collect()),
        ),
    ];
    for (side, network) in [("old", old), ("new", new)] {
        files
            .extend(paths.iter().filter_map(|path| Some((format!("{side}{path}"), network.files.get(*path)?.clone()))));
    }
    let writes = files.iter().map(|(path, text)| format!("printf %s {} >{FOLDER}/{path}", quote(text)));
    format!(
        "set -e\nif systemctl --quiet is-active muster-network-revert.timer; then exit 1; fi\nrm -rf {FOLDER}\n\
         for side in old new; do mkdir -p {FOLDER}/$side/etc/systemd/network {FOLDER}/$side/etc/systemd/system; done\n{}",
        lines(writes.collect())
    )
}
