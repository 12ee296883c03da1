//! Finds the boot service of each machine, keeps it up to date, and reads its status.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_http_api::Connection;
use muster_netboot::{BootClient, BootConfig, BootError, BootStatus, Explanation, InterfaceChoice, explain};
use muster_provider::ProviderError;
use muster_stdx::chain;
use muster_types::NodeName;

use super::config;
use super::link::Server;
use crate::file::definition::Mode;
use crate::messages::HTTP_PORT;
use crate::metal::Metal;
use crate::record::Record;

/// The document with the nodes that have got a configuration.
const HEADS: &str = "heads";
/// What a machine waits for during `update`.
pub(crate) const UPDATING: &str = "the boot service, which gets its files";
const STATUS_VALID_FOR: Duration = Duration::from_millis(400);
const STATUS_TIMEOUT: Duration = Duration::from_secs(8);

/// `None` while the group that serves it has no node.
pub(crate) async fn server_of(metal: &Metal, boot_from: Option<&str>) -> Result<Option<Server>, ProviderError> {
    let Some(group) = boot_from else { return Ok(Some(Server::Own)) };
    let found = async { metal.agents()?.first_of(group).await }.await;
    Ok(found.map_err(|error| ProviderError::temporary("find the boot service", chain(&error)))?.map(Server::Head))
}

pub(crate) async fn required_server(metal: &Metal, record: &Record) -> Result<Server, ProviderError> {
    server_of(metal, record.boot.boot_from.as_deref()).await?.ok_or_else(|| {
        let group = record.boot.boot_from.as_deref().unwrap_or_default();
        ProviderError::permanent(
            "boot",
            format!("the group `{group}`, from which it boots, has no node that has joined"),
        )
        .hint("repair that group first")
    })
}

/// The machines of each service, and those services that have had some.
async fn assignment(metal: &Metal) -> Result<BTreeMap<Server, Vec<Record>>, ProviderError> {
    let heads: BTreeSet<NodeName> = metal.documents.json(HEADS)?.unwrap_or_default();
    let mut all: BTreeMap<_, _> =
        heads.into_iter().map(Server::Head).chain([Server::Own]).map(|server| (server, Vec::new())).collect();
    for (group, records) in served(metal)? {
        if let Some(server) = server_of(metal, group.as_deref()).await? {
            all.entry(server).or_default().extend(records);
        }
    }
    Ok(all)
}

/// The machines that need a boot service now, by the group that serves them.
pub(super) fn served(metal: &Metal) -> Result<BTreeMap<Option<String>, Vec<Record>>, ProviderError> {
    let mut groups: BTreeMap<Option<String>, Vec<Record>> = BTreeMap::new();
    for record in metal.records.all()?.into_iter().filter(Record::is_served) {
        groups.entry(record.boot.boot_from.clone()).or_default().push(record);
    }
    Ok(groups)
}

pub(super) async fn connect(metal: &Metal, server: &Server) -> io::Result<BootClient> {
    let connection = match server {
        Server::Own => Connection::over(metal.own_service.connect().await?, &metal.supervisor).await,
        Server::Head(node) => Connection::over(metal.agents()?.connect(node).await?, &metal.supervisor).await,
    };
    Ok(BootClient::new(connection.map_err(io::Error::other)?))
}

/// Services that are no longer needed come first, since two must never serve one machine.
pub(crate) async fn update_all(metal: &Metal) -> Vec<ProviderError> {
    let mut servers = match assignment(metal).await {
        Ok(all) => Vec::from_iter(all),
        Err(error) => return vec![error],
    };
    servers.sort_by_key(|(server, records)| (!records.is_empty(), server.clone()));
    let mut errors = Vec::new();
    for (server, _) in servers {
        errors.extend(update(metal, &server).await.err());
    }
    errors
}

/// Returns when the service has all changes of records that were made before the call.
pub(crate) async fn update(metal: &Metal, server: &Server) -> Result<(), ProviderError> {
    let (link, wanted) = (metal.links.of(server), metal.records.changes());
    let mut updated = link.updated.lock().await;
    if *updated >= wanted {
        return Ok(());
    }
    let current = metal.records.changes();
    let records = assignment(metal).await?.remove(server).unwrap_or_default();
    if records.is_empty() { end(metal, server).await } else { Box::pin(send(metal, server, records)).await }?;
    *updated = current;
    link.reader.lock().await.last = None;
    Ok(())
}

pub(crate) async fn resume_own(metal: &Metal) -> Result<(), ProviderError> {
    let needs_it = |record: &Record| record.mode == Mode::Diskless && record.boot.boot_from.is_none();
    if !metal.own_service.folder.exists() || !metal.records.all()?.iter().any(needs_it) {
        return Ok(());
    }
    metal.own_service.start().await.map_err(|error| unreachable(&Server::Own, &error))
}

/// The next `update` contacts the service, which may have ended.
pub(crate) async fn doubt(metal: &Metal, server: &Server) {
    *metal.links.of(server).updated.lock().await = 0;
}

async fn end(metal: &Metal, server: &Server) -> Result<(), ProviderError> {
    let Server::Head(node) = server else {
        return metal.own_service.stop().await.map_err(|error| unreachable(server, &error));
    };
    let heads: BTreeSet<NodeName> = metal.documents.json(HEADS)?.unwrap_or_default();
    // A node that has left the cluster has lost its boot service with its agent.
    let group = metal.agents().ok().filter(|_| heads.contains(node));
    let is_there = match group {
        Some(agents) => agents.first_of(node.as_str()).await.is_ok_and(|found| found.is_some()),
        None => false,
    };
    if is_there {
        let mut client = connect(metal, server).await.map_err(|error| unreachable(server, &error))?;
        client.clear().await.map_err(|error| failed(server, &error))?;
        client.remove_unused_files().await.map_err(|error| failed(server, &error))?;
    }
    forget_head(metal, node)
}

pub(crate) fn forget_head(metal: &Metal, node: &NodeName) -> Result<(), ProviderError> {
    metal.documents.update_json(HEADS, |heads: &mut BTreeSet<NodeName>| heads.remove(node))?;
    Ok(())
}

async fn send(metal: &Metal, server: &Server, mut records: Vec<Record>) -> Result<(), ProviderError> {
    let interface = interface(metal, server, &records)?;
    match server {
        Server::Own => metal.own_service.start().await.map_err(|error| unreachable(server, &error))?,
        Server::Head(node) => {
            metal.documents.update_json(HEADS, |heads: &mut BTreeSet<NodeName>| heads.insert(node.clone()))?;
        }
    }
    let failed = |error| failed(server, &error);
    let mut client = connect(metal, server).await.map_err(|error| unreachable(server, &error))?;
    let stored: BTreeMap<String, String> =
        client.files().await.map_err(failed)?.into_iter().map(|file| (file.name, file.sha256)).collect();
    for record in records.iter_mut().filter(|record| !stored.contains_key(&record.program.name)) {
        let program = metal.served_program().await?;
        if record.program != program {
            *record = metal.records.update(&record.id(), |record| record.program = program)?;
        }
    }
    let (config, files) = config::config(metal, interface, &records)?;
    // The status of the machines that need a file that is gone says so, and the next plan has a new image for them.
    let missing = files.iter().filter(|(name, (_, sha256))| stored.get(*name) != Some(sha256));
    let missing = missing.filter_map(|(name, (source, sha256))| {
        let source = source.as_ref()?;
        Some((name, sha256, source, source.metadata().ok()?.len()))
    });
    let missing: Vec<_> = missing.collect();
    for (number, (name, sha256, source, length)) in (1..).zip(&missing) {
        show_upload(metal, &records, &format!("file {number} of {}, {} MB", missing.len(), length.div_ceil(1_000_000)));
        client.put_file(name, sha256, source).await.map_err(failed)?;
    }
    client.apply(&config).await.map_err(failed)?;
    client.remove_unused_files().await.map(drop).map_err(failed)
}

fn show_upload(metal: &Metal, records: &[Record], progress: &str) {
    let mut reasons = metal.waiting_for.lock();
    for record in records {
        if let Some(wait) = reasons.get_mut(&record.id()).filter(|wait| wait.is_upload) {
            wait.reason = format!("{UPDATING}: {progress}");
        }
    }
}

fn interface(metal: &Metal, server: &Server, records: &[Record]) -> Result<InterfaceChoice, ProviderError> {
    if let Server::Head(node) = server {
        let named = records.iter().find_map(|record| record.boot.boot_interface.clone()).map(InterfaceChoice::Name);
        let own = metal.records.all()?.into_iter().find(|record| record.name == *node);
        if let Some(choice) = named.or(own.map(|own| InterfaceChoice::Mac(own.mac))) {
            return Ok(choice);
        }
    }
    metal.settings.interface.clone().map(InterfaceChoice::Name).ok_or_else(|| {
        ProviderError::permanent(
            "boot",
            format!("the file does not say on which network card {server} serves the machines"),
        )
        .hint("set `interface` under `metal`; `ip -brief address` lists the cards")
    })
}

/// Starts nothing. For the service on this machine, the status of its last run if it has ended.
pub(crate) async fn status(metal: &Metal, server: &Server) -> Result<Arc<BootStatus>, String> {
    let link = metal.links.of(server);
    let mut reader = link.reader.lock().await;
    if let Some((_, last)) = reader.last.as_ref().filter(|(read, _)| read.elapsed() < STATUS_VALID_FOR) {
        return last.clone();
    }
    let mut open = reader.client.take();
    let reading = async {
        if let Some(client) = &mut open
            && let Ok(status) = client.status().await
        {
            return Ok(status);
        }
        open.insert(connect(metal, server).await?).status().await.map_err(io::Error::other)
    };
    let result = tokio::time::timeout(STATUS_TIMEOUT, Box::pin(reading)).await.map_err(io::Error::from).flatten();
    reader.client = open.filter(|_| result.is_ok());
    let result = match (result, server) {
        (Ok(status), _) => Ok(status),
        (Err(_), Server::Own) => muster_netboot::read_status(&metal.own_service.folder)
            .map(|status| BootStatus { serving: None, time: muster_types::Timestamp::now(), ..status })
            .map_err(|error| chain(&error)),
        (Err(error), Server::Head(node)) => {
            Err(format!("its boot service on {node} does not answer: {}", chain(&error)))
        }
    };
    reader.last.insert((Instant::now(), result.map(Arc::new))).1.clone()
}

/// The stage of a machine, and why it is not further.
pub(crate) fn explanation(metal: &Metal, status: &BootStatus, record: &Record) -> Explanation {
    let addressing = config::addressing(&metal.settings).unwrap_or(muster_netboot::Addressing::Proxy);
    let mut config = BootConfig::new(InterfaceChoice::Mac(record.mac), addressing, HTTP_PORT);
    config.machines.push(config::machine(record));
    explain(
        status,
        record.mac,
        if record.attempt.is_done { Duration::MAX } else { record.attempt.age() + STATUS_TIMEOUT },
        &config,
    )
}

pub(super) fn unreachable(server: &Server, error: &io::Error) -> ProviderError {
    ProviderError::temporary("boot", format!("the boot service on {server} cannot be reached: {}", chain(error)))
        .hint("run `muster up` when it is reachable")
}

pub(crate) fn failed(server: &Server, error: &BootError) -> ProviderError {
    let new = if error.code() == "connection" { ProviderError::temporary } else { ProviderError::permanent };
    let hint = match error.code() {
        "other_server" => {
            format!("{} (`proxy: true` under `metal` selects proxyDHCP)", error.hint().unwrap_or_default())
        }
        _ => error.hint().unwrap_or_else(|| "run `muster up` again".to_owned()),
    };
    new("boot", format!("the boot service on {server}: {}", chain(error))).hint(hint)
}
