//! Connects to a node's agent, and enrols it if it has no certificate yet.

mod fixed_address;
pub(crate) mod upgrade;
mod vpn;

use std::net::IpAddr;

use muster_api::StatusReply;
use muster_stdx::Backoff;
use muster_types::{NodeName, Phase};
use tokio::time::Instant;

use crate::agents::link::{AgentLink, Invitation, LinkError};
use crate::compile::sections::networks::{CHOOSE_NETWORK, mismatch};
use crate::inspect::health_checks::is_starting;
use crate::members::rings::is_missing;
use crate::node::context::NodeRun;
use crate::node::owner_tasks;
use crate::providers::vpn::INVITED;
use crate::run::fault::{Fault, Stop};

/// The next request to the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ask {
    Status,
    Enrol,
    Renew,
    /// Join the gossip.
    Join,
}

/// Gossip state of a node that answers.
enum Part {
    /// It is a gossip member with the settings of the file, and other members know it.
    Taken,
    /// It still has to join.
    Wanted,
    /// It tried to join but reached none of its seed nodes.
    Unseen(String),
}

/// Returns when the agent answers with its certificate, other nodes see it, and it has reported the node's facts.
pub(crate) async fn join(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let first = if node.creation.is_new { Ask::Enrol } else { Ask::Status };
    if !Box::pin(vpn::prepare(node)).await? {
        return reach(node, first, Goal::Member).await;
    }
    Box::pin(reach(node, first, Goal::Enrolled)).await?;
    Box::pin(vpn::connect(node)).await?;
    // Its gossip may have another address now.
    Box::pin(reach(node, Ask::Join, Goal::Member)).await
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Enrolled,
    Member,
}

async fn reach(node: &mut NodeRun<'_>, mut ask: Ask, goal: Goal) -> Result<(), Stop> {
    let _slot = node.run.agent_slots.acquire().await;
    node.enter(Phase::Joining, "").await;
    let link = node.link()?;
    let limits = &node.run.config.limits;
    let deadline = Instant::now() + limits.reach;
    let mut backoff = Backoff::new(limits.pause_first.min(FIRST_PAUSE), limits.pause_longest).until(deadline);
    let mut refusal: Option<LinkError> = None;
    let mut reported = String::new();
    loop {
        node.run.hold.check()?;
        let invitation = if ask == Ask::Join { invitation_for(node) } else { None };
        invitation.iter().try_for_each(|invitation| check_family(node, &invitation.contacts))?;
        let asked = tokio::time::timeout_at(deadline, ask_agent(node, &*link, ask, invitation.as_ref())).await;
        if invitation.is_some() && !matches!(asked, Ok(Ok(_))) {
            node.run.seeds.unanswered(node.name());
        }
        let asked = match asked {
            Ok(Ok(Some(status))) => Ok(Ok(Some(Box::pin(upgrade::require_protocol(node, status)).await?))),
            // Only its status shows the release of an agent that has just been enrolled.
            Ok(Err(error)) if ask == Ask::Join && error.is_other_protocol() => {
                ask = Ask::Status;
                continue;
            }
            other => other,
        };
        let error = match asked {
            Ok(Ok(_)) if goal == Goal::Enrolled => return Ok(()),
            Ok(Ok(Some(status))) => match gossip_state(node, invitation.as_ref(), &status, node.address()?) {
                Part::Taken => return joined(node, status).await,
                Part::Wanted => {
                    ask = Ask::Join;
                    continue;
                }
                Part::Unseen(reason) => LinkError::Unreachable { reason },
            },
            // The next request is sent at once.
            Ok(Ok(None)) => {
                ask = Ask::Join;
                continue;
            }
            Ok(Err(error)) => error,
            Err(_) => LinkError::Unreachable { reason: "no answer".to_owned() },
        };
        match (ask, &error) {
            (Ask::Status | Ask::Join, LinkError::NotEnrolled) => {
                if let Some(refusal) = refusal.take() {
                    return Err(not_enrolled(node, &refusal).into());
                }
                ask = Ask::Enrol;
                continue;
            }
            (Ask::Status | Ask::Join, LinkError::Expired) => {
                ask = Ask::Renew;
                continue;
            }
            (Ask::Status | Ask::Join | Ask::Renew, error) if !error.is_temporary() => {
                return Err(join_refused(error).into());
            }
            (Ask::Renew, _) => ask = Ask::Status,
            // It may be enrolled nevertheless; its status shows it.
            (Ask::Enrol, error) if !error.is_temporary() => {
                refusal = Some(error.clone());
                ask = Ask::Status;
                continue;
            }
            // Enrolling again is safe, even if only the reply was lost.
            (Ask::Enrol | Ask::Status | Ask::Join, _) => {}
        }
        let Some(pause) = backoff.pause_before_deadline() else {
            return Err(timed_out(node, ask, &error).into());
        };
        if reported != error.to_string() {
            reported = error.to_string();
            node.enter(Phase::Joining, &format!("its agent: {reported}")).await;
        }
        node.wait_for_agent(pause).await?;
    }
}

async fn ask_agent(
    node: &NodeRun<'_>,
    link: &dyn AgentLink,
    ask: Ask,
    invitation: Option<&Invitation>,
) -> Result<Option<StatusReply>, LinkError> {
    match (ask, &node.record.enrol_token) {
        (Ask::Status, _) => link.status().await.map(Some),
        (Ask::Join, _) => match invitation {
            Some(invitation) => link.join(invitation).await.map(Some),
            None => link.status().await.map(Some),
        },
        (Ask::Renew, _) => {
            link.renew().await?;
            link.status().await.map(Some)
        }
        (Ask::Enrol, Some(token)) => link.enrol(token).await.map(|()| None),
        (Ask::Enrol, None) => {
            Err(LinkError::Untrusted { reason: "it was enrolled before, but has lost its certificate".to_owned() })
        }
    }
}

/// Returns `None` for a node that is not in the file.
fn invitation_for(node: &NodeRun<'_>) -> Option<Invitation> {
    let provider_of = |name: &NodeName| node.run.state.provider_of(name);
    let contacts = node.run.seeds.enter(node.name(), node.address().ok()?, provider_of);
    let place = node.desired?.place.clone();
    Some(Invitation { generation: node.run.generation(), place, contacts })
}

/// Determines the gossip state from the node's status, and makes a member a seed; `invited`: the invitation that it has
/// answered, if any.
fn gossip_state(node: &NodeRun<'_>, invited: Option<&Invitation>, status: &StatusReply, address: IpAddr) -> Part {
    let (Some(view), Some(desired)) = (&status.membership, node.desired) else { return Part::Taken };
    match (invited, &view.alone) {
        (Some(invitation), Some(reason)) if !invitation.contacts.is_empty() => {
            Part::Unseen(no_seed_reached(node, &invitation.contacts, reason, status))
        }
        (Some(_), _) => {
            node.run.seeds.joined(node.name(), address);
            Part::Taken
        }
        (None, _) if is_missing(Some(view), &desired.place).is_some() => Part::Wanted,
        (None, _) if node.run.seeds.rejoined(node.name(), address) => Part::Taken,
        (None, _) => Part::Wanted,
    }
}

/// Waiting is of no use if the node and its seeds mix IPv4 and IPv6.
fn check_family(node: &NodeRun<'_>, seeds: &[IpAddr]) -> Result<(), Stop> {
    let own = node.address()?;
    match seeds.first().filter(|_| seeds.iter().all(|seed| seed.is_ipv4() != own.is_ipv4())) {
        Some(seed) => {
            let cause = mismatch(own, &[], *seed).unwrap_or_default();
            Err(Fault::new(format!("it cannot reach {}: {cause}", node_at(node, *seed)), CHOOSE_NETWORK).into())
        }
        None => Ok(()),
    }
}

fn node_at(node: &NodeRun<'_>, address: IpAddr) -> String {
    node.run.state.with_members(|members| {
        let found = members.0.iter().find(|(_, member)| member.addresses.first() == Some(&address));
        found.map_or_else(|| address.to_string(), |(name, _)| name.to_string())
    })
}

/// Says why it reached none of these seed nodes. If they are on another provider, that is probably the cause.
fn no_seed_reached(node: &NodeRun<'_>, seeds: &[IpAddr], reason: &str, status: &StatusReply) -> String {
    let other = seeds.first().and_then(|address| node.run.state.same_address_elsewhere(node.name(), *address));
    let providers = other.as_ref().map(|other| [node.name(), other].map(|name| node.run.state.provider_of(name)));
    match (other, providers) {
        (Some(other), Some([Some(own), Some(theirs)])) => {
            format!("{} on {own} cannot reach {other} on {theirs}: {reason}", node.name())
        }
        _ if let (Some(seed), Ok(own)) = (seeds.iter().min(), node.address()) => {
            let cause = mismatch(own, &status.facts.interfaces, *seed);
            let cause = cause.map_or_else(
                || "a firewall is the likely cause".to_owned(),
                |cause| format!("{cause}; {CHOOSE_NETWORK}"),
            );
            format!("{} cannot reach {} ({reason}): {cause}", node.name(), node_at(node, *seed))
        }
        _ => format!("it finds no other node: {reason}"),
    }
}

fn timed_out(node: &NodeRun<'_>, asked: Ask, error: &LinkError) -> Fault {
    let seconds = node.run.config.limits.reach.as_secs();
    if let (Ask::Join, LinkError::Unreachable { reason }, Some(desired)) = (asked, error, node.desired) {
        let port = desired.place.port;
        let hint = format!("allow TCP and UDP port {port} between the nodes, then run `muster up` again");
        return Fault::timeout(format!("other nodes did not see it within {seconds} s: {reason}"), hint);
    }
    let message = format!("its agent did not answer within {seconds} s: {error}");
    if node.desired.is_some_and(|desired| desired.provider == INVITED) {
        return Fault::timeout(message, "run the command of its invitation on its machine, then `muster up` again");
    }
    Fault::timeout(message, "check the machine's console, then run `muster up` again")
}

async fn joined(node: &mut NodeRun<'_>, status: StatusReply) -> Result<(), Stop> {
    if status.token_reuses > 0 {
        let message = format!("its enrolment token was used again {} times by someone else", status.token_reuses);
        node.run.emitter.warn(Some(node.name()), message).await;
    }
    owner_tasks::name_machine(node);
    owner_tasks::record_survey(node);
    node.run.state.set_facts(node.name(), &status.facts);
    node.run.state.arrived(node.name());
    node.is_starting = is_starting(&status);
    node.record.facts = Some(status.facts);
    Ok(())
}

fn not_enrolled(node: &NodeRun<'_>, refusal: &LinkError) -> Fault {
    let hint = match refusal {
        LinkError::Refused { hint, .. } if !hint.is_empty() => hint.clone(),
        _ => format!("give it a new machine: `muster up --replace {}`", node.name()),
    };
    Fault::new(format!("it cannot be enrolled: {refusal}"), hint)
}

/// Agents of small machines answer within milliseconds.
const FIRST_PAUSE: std::time::Duration = std::time::Duration::from_millis(10);

fn join_refused(error: &LinkError) -> Fault {
    let hint = match error {
        LinkError::Refused { hint, .. } if !hint.is_empty() => hint.clone(),
        _ => "another machine may have taken its address; check it with the provider's own tools".to_owned(),
    };
    Fault::new(format!("its agent cannot be used: {error}"), hint)
}
