//! Finds the state of a recorded machine from its agent's port, its BMC and its boot service. A silent source proves nothing.

use std::sync::Arc;
use std::time::Duration;

use muster_bmc::Power;
use muster_netboot::{BootStatus, Explanation, MachineStatus, Stage};
use muster_provider::{Diagnosis, Machine, MachineState, UNWRITTEN_TAG};
use muster_types::SignedDuration;

use crate::boot::link::Server;
use crate::boot::services;
use crate::file::definition::Mode;
use crate::metal::Metal;
use crate::network::has_agent;
use crate::record::{Progress, Record};

/// Too short for a machine to restart and run another system.
const RECENT: SignedDuration = SignedDuration::from_secs(30);
const BMC_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn observe(metal: &Metal, record: &Record) -> Machine {
    let mut machine = state_of(metal, record).await;
    if Box::pin(is_unwritten(metal, record)).await {
        machine.tags.insert(UNWRITTEN_TAG.to_owned(), String::new());
    }
    machine
}

/// Whether it has no system, and none is being written.
pub(crate) async fn is_unwritten(metal: &Metal, record: &Record) -> bool {
    if !record.is_unfinished() || has_finished(metal, record).await {
        return false;
    }
    let has_failed = |own: &MachineStatus| {
        matches!(own.stage, Some(Stage::Failed | Stage::SentToDisk))
            || record.attempt.age() > metal.boot_timeout(record.mode)
    };
    !record.has_order_to_write()
        || last_seen(metal, record).await.is_some_and(|own| !own.is_committed || has_failed(&own))
}

async fn state_of(metal: &Metal, record: &Record) -> Machine {
    let is_up = record.attempt.is_done || !record.is_served();
    if is_up && has_agent(record.address).await {
        return record.machine(MachineState::Running, Box::pin(remark(metal, record)).await);
    }
    if record.progress == Progress::Claimed {
        return record.machine(MachineState::Creating, Some("it has not been told to boot yet".to_owned()));
    }
    let (power, status) = tokio::join!(Box::pin(power(metal, record)), Box::pin(status(metal, record)));
    if power == Ok(Power::Off) || record.is_stopped && power != Ok(Power::On) {
        return record
            .machine(MachineState::Stopped, (!record.is_stopped).then(|| "its BMC reports that it is off".to_owned()));
    }
    let state = if is_up { MachineState::Running } else { MachineState::Creating };
    let status = match status {
        None => return record.machine(state, power.err().filter(|_| record.boot.bmc.is_some())),
        Some(Err(cause)) => return record.machine(state, Some(cause)),
        Some(Ok(status)) => status,
    };
    let own = own_status(&status, record);
    let (stage, is_twice) = own.map_or((None, false), |own| (own.stage, own.second_boot_id.is_some()));
    let explanation = services::explanation(metal, &status, record);
    let is_late = !is_up && record.attempt.age() > metal.boot_timeout(record.mode);
    let is_interrupted =
        stage == Some(Stage::SentToDisk) && own.is_some_and(|own| own.is_committed && !own.is_installed);
    let is_installed = record.mode != Mode::Diskless && own.is_some_and(|own| own.is_installed);
    match stage {
        _ if is_installed => explained(record, state, &explanation),
        _ if let Some(own) = own.filter(|own| own.is_withdrawn && stage != Some(Stage::Failed)) => {
            let waits = record.mode == Mode::Disk && !is_late && !is_twice && own.stage >= Some(Stage::WaitingForOrder);
            let cause = "its order has ended with the run that gave it, and nothing was written".to_owned();
            explained(record, if waits { state } else { MachineState::Failed }, &with_remedy(cause, "run `muster up`"))
        }
        Some(Stage::WaitingForOrder) if is_up => {
            let cause = "it has booted without its identity, and waits to be enrolled again";
            explained(record, MachineState::Failed, &with_remedy(cause.to_owned(), "run `muster up`"))
        }
        Some(Stage::WaitingForOrder) if !is_twice => {
            explained(record, state, &disk_problem(record).unwrap_or(explanation))
        }
        Some(Stage::Running) if is_up => record.machine(state, None),
        _ if stage == Some(Stage::Failed) || is_twice || is_late || is_interrupted => {
            explained(record, MachineState::Failed, &explanation)
        }
        _ => explained(record, state, &explanation),
    }
}

/// Whether an installation has ended although its record does not say so, as after a killed `up` or a restore.
pub(crate) async fn has_finished(metal: &Metal, record: &Record) -> bool {
    if record.mode == Mode::Diskless || !record.is_unfinished() {
        return false;
    }
    let had_order = record.disk.is_some() || record.attempt.consented_at.is_some();
    last_seen(metal, record).await.is_some_and(|own| own.is_installed) || had_order && has_agent(record.address).await
}

/// Whether the machine is in a boot from the network right now, and so runs no other system.
pub(crate) async fn is_in_network_boot(metal: &Metal, record: &Record) -> bool {
    let Some(Ok(status)) = status(metal, record).await else { return false };
    own_status(&status, record).is_some_and(|own| {
        let is_recent = own.last_seen.is_some_and(|seen| status.time.duration_since(seen) < RECENT);
        is_recent && !own.is_installed && own.stage.is_some_and(|stage| stage != Stage::SentToDisk)
    })
}

/// What the boot service has seen of the current attempt.
pub(crate) async fn last_seen(metal: &Metal, record: &Record) -> Option<MachineStatus> {
    own_status(&*status(metal, record).await?.ok()?, record).cloned()
}

/// Why a machine that waits in the first stage has no order.
fn disk_problem(record: &Record) -> Option<Explanation> {
    let hardware = record.hardware.as_ref().filter(|_| record.mode == Mode::Disk && record.attempt.order.is_none())?;
    match hardware.choose(record.boot.disk.as_deref()) {
        Ok(disk) if disk.content.is_empty() => None,
        Ok(disk) => {
            Some(with_remedy(format!("it waits for an order; its disk is not blank: {disk}"), "see `muster plan`"))
        }
        Err(problem) => {
            Some(with_remedy(format!("it waits for an order; {problem}"), "set `disk`, and run `muster up`"))
        }
    }
}

async fn power(metal: &Metal, record: &Record) -> Result<Power, String> {
    let bmc = metal.bmcs.for_observing(&record.boot).ok_or("its BMC has refused the password, or that is not known")?;
    let power = tokio::time::timeout(BMC_TIMEOUT, bmc.power()).await.map_err(|_| "its BMC does not answer")?;
    metal.bmcs.noted(&bmc, power).map_err(|error| error.message)
}

/// `None` if no boot service lists it.
pub(crate) async fn status(metal: &Metal, record: &Record) -> Option<Result<Arc<BootStatus>, String>> {
    let server =
        services::server_of(metal, record.boot.boot_from.as_deref()).await.ok()?.filter(|_| record.is_served())?;
    Some(services::status(metal, &server).await)
}

/// What a running diskless machine would do at its next boot, if that is news.
async fn remark(metal: &Metal, record: &Record) -> Option<String> {
    if record.mode != Mode::Diskless {
        return None;
    }
    if record.boot.boot_from.is_none()
        && !services::status(metal, &Server::Own).await.is_ok_and(|status| status.serving.is_some())
    {
        return Some(
            "it could not boot now, since the boot service on this machine does not run; run `muster up`".to_owned(),
        );
    }
    let wanted = &record.image.root.name;
    if record.booted_root == *wanted {
        return None;
    }
    // It may have rebooted by itself.
    let status = status(metal, record).await.and_then(Result::ok);
    let reported =
        status.as_ref().and_then(|status| status.machines.get(&record.mac)?.facts.as_ref()?.get("root")?.as_str());
    (reported != Some(wanted)).then(|| format!("it takes the image {} at its next reboot", record.image.id))
}

/// `None` if the service has not got the current attempt.
pub(crate) fn own_status<'a>(status: &'a BootStatus, record: &Record) -> Option<&'a MachineStatus> {
    status.machines.get(&record.mac).filter(|own| own.order == record.attempt.id)
}

fn with_remedy(cause: String, remedy: &str) -> Explanation {
    Explanation { stage: None, cause, remedy: Some(remedy.to_owned()) }
}

fn explained(record: &Record, state: MachineState, explanation: &Explanation) -> Machine {
    Machine { diagnosis: diagnosis(explanation).map(Box::new), ..record.machine(state, Some(describe(explanation))) }
}

fn diagnosis(Explanation { stage, cause, remedy }: &Explanation) -> Option<Diagnosis> {
    let cause = stage.as_ref().map_or_else(|| cause.clone(), |stage| format!("last stage: {stage}; {cause}"));
    Some(Diagnosis { cause, remedy: remedy.clone()? })
}

pub(crate) fn describe(explanation: &Explanation) -> String {
    match diagnosis(explanation) {
        Some(Diagnosis { cause, remedy }) => format!("{cause}. Remedy: {remedy}"),
        None => explanation.cause.clone(),
    }
}

pub(crate) fn without_key(record: &Record) -> Option<&'static str> {
    let has_none = record.mode == Mode::Diskless && record.hardware.as_ref()?.key_store.is_none();
    has_none.then_some(
        "it has neither a TPM nor UEFI variables to keep a key in, so after each boot it waits for `muster up` or `muster serve`",
    )
}
