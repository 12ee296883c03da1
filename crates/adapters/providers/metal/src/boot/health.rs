//! Checks that each boot service could boot its machines now.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::future::join_all;
use muster_netboot::BootStatus;
use muster_provider::{BootServiceReport, BootServiceState, ProviderError};
use muster_stdx::chain;
use muster_types::{NodeName, fold_names};

use super::link::Server;
use super::services::{connect, served, server_of};
use crate::metal::Metal;
use crate::observe::own_status;
use crate::record::Record;

const UP: &str = "run `muster up`";

pub(crate) async fn observe(metal: &Metal, limit: Duration) -> Result<Vec<BootServiceReport>, ProviderError> {
    let asking = served(metal)?.into_iter().map(|(group, records)| async move {
        let answer = tokio::time::timeout(limit, Box::pin(ask(metal, group.as_deref(), &records))).await;
        let (state, open_orders) = answer.map_err(io::Error::from).flatten().unwrap_or_else(|error| {
            (BootServiceState::Unknown(format!("the boot service does not answer: {}", chain(&error))), Vec::new())
        });
        BootServiceReport {
            group,
            machines: records.into_iter().map(|record| record.name).collect(),
            state,
            open_orders,
        }
    });
    Ok(join_all(asking).await)
}

/// Also returns the machines with an open order.
async fn ask(metal: &Metal, group: Option<&str>, records: &[Record]) -> io::Result<(BootServiceState, Vec<NodeName>)> {
    let Some(server) = server_of(metal, group).await.map_err(io::Error::other)? else {
        return Ok((broken("has no node to run on", "repair the group that `boot_from` names"), Vec::new()));
    };
    let has_ended = |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
    match connect(metal, &server).await {
        Err(error) if server == Server::Own && has_ended(&error) => Ok((broken("does not run", UP), Vec::new())),
        client => {
            let status = client?.status().await.map_err(io::Error::other)?;
            let is_open = |record: &&Record| {
                record.has_order_to_write()
                    && own_status(&status, record).is_some_and(|own| !own.is_withdrawn && !own.is_committed)
            };
            Ok((judge(&status, records), records.iter().filter(is_open).map(|record| record.name.clone()).collect()))
        }
    }
}

fn judge(status: &BootStatus, records: &[Record]) -> BootServiceState {
    let Some(serving) = &status.serving else { return broken("does not listen on any network card", UP) };
    if !serving.has_link {
        return broken(&format!("has no link on {}", serving.interface), "check the cable and the switch");
    }

    let unknown = records.iter().filter(|record| !status.machines.contains_key(&record.mac));
    let unknown = fold_names(unknown.map(|record| record.name.as_str()));
    if unknown.is_empty() { BootServiceState::Serving } else { broken(&format!("does not know {unknown}"), UP) }
}

fn broken(cause: &str, remedy: &str) -> BootServiceState {
    BootServiceState::Broken { cause: cause.to_owned(), remedy: remedy.to_owned() }
}
