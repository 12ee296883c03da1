//! `muster gossip members`: shows the members of a cluster's gossip, as seen by its nodes.

use muster_api::{MemberReply, MemberStatus, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::agents::gossip::GossipClient;
use muster_cluster::select::wrong;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_types::{ClusterName, NodeName, NodeSet, natural_order, quoted};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::EntryNode;

/// Show the members of a cluster as its own nodes see them, even without a controller
///
/// `muster status` shows the recorded state of each node; this command asks any agent that answers. For clusters of real Serf
/// agents, use `muster compat serf members`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gossip members\n  muster gossip members 'role=worker'        filter by tag\n  \
                        muster gossip members 'status=failed'\n  muster gossip members --via web-2          as seen by web-2"
)]
pub(crate) struct Args {
    /// Members: web-1, web-[1-3], @group, TAG=VALUE, 'TAG="A, B"', status=failed; default: all
    nodes: Option<String>,
    #[command(flatten)]
    entry: EntryNode,
}

/// The members of a cluster's gossip.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct MemberList<'a> {
    version: Version,
    cluster: &'a ClusterName,
    /// The node that answered.
    via: &'a NodeName,
    members: &'a [MemberReply],
}

documents! {
    const DOCUMENTS:
    "members" => MemberList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("gossip", 1, "members")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(async move { run(&args, context).await })),
};

async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let set = args.nodes.as_deref().map(NodeSet::parse).transpose().map_err(wrong)?;
    let peers = GossipClient::open(args.entry.via.as_ref(), context).await?;
    let mut reply = peers.members().await?;
    if let Some(set) = set {
        let chosen = peers.select(&set, &reply.members.iter().collect::<Vec<_>>())?;
        reply.members = chosen.into_iter().cloned().collect();
    }
    reply.members.sort_by(|a, b| natural_order(&a.name, &b.name));
    if !context.printer.is_text() {
        let (cluster, via) = (&peers.opened.name, &reply.node);
        context.printer.json(&MemberList { version: VERSION, cluster, via, members: &reply.members })?;
        return Ok(ExitStatus::DONE);
    }
    let rows = reply.members.iter().map(|member| {
        let tags: Vec<String> = member.tags.iter().map(|(tag, value)| format!("{tag}={}", quoted(value))).collect();
        vec![
            member.name.clone(),
            context.printer.data_tone(member.status.as_str(), tone(member.status)),
            member.address.to_string(),
            tags.join(","),
            why(member),
        ]
    });
    context.printer.line(&table(&context.printer, &["NODE", "STATUS", "ADDRESS", "TAGS", "WHY"], rows));
    Ok(ExitStatus::DONE)
}

fn tone(status: MemberStatus) -> Tone {
    match status {
        MemberStatus::Alive => Tone::Good,
        MemberStatus::Suspect => Tone::Busy,
        MemberStatus::Leaving | MemberStatus::Left => Tone::Quiet,
        MemberStatus::Failed => Tone::Bad,
    }
}

fn why(member: &MemberReply) -> String {
    let Some(doubt) = &member.doubt else { return String::new() };
    let reason = if !doubt.evidence.is_empty() {
        doubt.evidence.clone()
    } else if !doubt.accusers.is_empty() {
        format!("{} reported that it does not answer", doubt.accusers.join(", "))
    } else {
        String::new()
    };
    let since = format!("for {}", duration(doubt.since_ms.into()));
    if reason.is_empty() { since } else { format!("{since}: {reason}") }
}
