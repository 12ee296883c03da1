//! Reads the round-trip times that nodes estimate from their pings.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_types::{NodeName, natural_order};

/// Returns the name of `to`, or of each other member, with its time in milliseconds, in natural order.
pub async fn estimate(
    peers: &GossipClient,
    from: &NodeName,
    to: Option<&NodeName>,
) -> Result<Vec<(String, f64)>, Failure> {
    if let Some(to) = to {
        peers.agent(to)?;
    }
    // The node itself has the best data; if it does not answer, another one is asked.
    let reply = match peers.agent(from)?.members(None).await {
        Ok(reply) => reply,
        Err(_) => peers.ask(|agent| async move { agent.members(Some(from)).await }).await?,
    };

    let is_asked = |name: &str| to.map_or(name != from.as_str(), |to| to.as_str() == name);
    let members = reply.members.iter().filter(|member| is_asked(&member.name));
    let mut times: Vec<(String, f64)> =
        members.filter_map(|member| Some((member.name.clone(), member.rtt_ms?))).collect();
    times.sort_by(|a, b| natural_order(&a.0, &b.0));
    if times.is_empty() {
        let message = format!("{} has no round-trip times for {from} yet", reply.node);
        return Err(Failure::new(
            message,
            "nodes ping each other every second: try again in a moment",
            ExitStatus::FAILED,
        ));
    }
    Ok(times)
}
