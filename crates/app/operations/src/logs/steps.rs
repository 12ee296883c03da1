//! Reads the output of the configuration steps of a node.

use std::time::Duration;

use muster_api::LogLine;
use muster_app::error::Failure;
use muster_cluster::agents::{Agents, NodeUnavailable};
use muster_cluster::context::Context;
use muster_cluster::open::Opened;
use muster_provider::Tags;
use muster_store::NodeRecord;
use muster_types::{NodeName, OneLine};

/// A slow provider must not hold back the log.
const REMARK_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Request<'a> {
    /// The number of lines from the end.
    pub lines: usize,
    /// `None`: all steps.
    pub step: Option<&'a str>,
    pub follow: bool,
}

pub async fn find_node(opened: &Opened, node: &str) -> Result<NodeRecord, Failure> {
    let name = opened.node_called(node).await?;
    opened.nodes().await?.into_iter().find(|record| record.name.as_str() == name).ok_or_else(|| {
        let hint = format!("`muster status {}` lists its nodes", opened.name);
        Failure::usage(format!("cluster {} has no node `{node}`", opened.name), hint)
    })
}

/// Passes each line to `show`, without secrets.
pub async fn read(
    opened: &Opened,
    record: &NodeRecord,
    request: Request<'_>,
    mut show: impl FnMut(LogLine) -> Result<(), Failure>,
    context: &Context,
) -> Result<(), Failure> {
    let node = &record.name;
    let agents = Agents::new(opened)?;
    let client = agents.of(record).await.map_err(|absence| with_console(absence, node))?;
    let remark = async {
        if let Some(remark) = client.status().await.ok()?.remark {
            return Some(remark);
        }
        let mut machines = opened.providers.list(&Tags::new()).await.ok()?.into_iter();
        machines.find(|machine| Some(&machine.id) == record.machine.as_ref())?.detail.filter(|text| !text.is_empty())
    };
    if let Ok(Some(remark)) = tokio::time::timeout(REMARK_TIMEOUT, remark).await {
        context.reporter.warning(&format!("{node}: {}", OneLine(&remark)));
    }

    let mut stream = match client.logs(request.lines, request.step, request.follow).await {
        Ok(stream) => stream,
        Err(error) => return Err(with_console(agents.explain(record, &error).await, node)),
    };
    let redactor = opened.redactor();
    loop {
        let mut line = match stream.next().await {
            Ok(Some(line)) => line,
            Ok(None) => break,
            Err(error) => return Err(with_console(agents.explain(record, &error).await, node)),
        };
        redactor.clean(&mut line.text);
        show(line)?;
    }
    Ok(())
}

/// Suggests the console, which the provider keeps, if a node does not answer.
fn with_console(absence: NodeUnavailable, node: &NodeName) -> Failure {
    let console = format!("see the console of its machine: `muster logs {node} --console`");
    absence.or_else_hint(console).into()
}
