//! Claims a host, observes its agent, and restores the host.

use std::net::IpAddr;

use muster_cloudinit::migrations::REMAINS;
use muster_provider::ProviderError;
use muster_ssh::install;
use muster_ssh::{Session, SshError, Target};
use muster_types::shell::quote;
use muster_types::{ClientToken, NetworkSelector};
use serde_json::json;

use crate::claim::{CLAIMED_HINT, Claim, FUNCTIONS, Found, parse};
use crate::record::Record;

/// Claims the host, unless it has this claim already. Replaces a claim with the token `spare`. Needs root's rights, like all
/// functions here.
pub(crate) async fn take(
    session: &Session,
    claim: &Claim,
    spare: Option<&ClientToken>,
    user_data: &str,
) -> Result<(), Refusal> {
    require_own(inspect_with(session, &taking(claim, spare, user_data)).await?, claim)
}

/// The command for `take`.
pub(crate) fn taking(claim: &Claim, spare: Option<&ClientToken>, user_data: &str) -> String {
    let [text, token, spare] = [json!(claim), json!(claim.token), json!(spare)].map(|value| value.to_string());
    let removal = removal(&claim.token, Undo::Own);
    let controller = claim.controller.as_deref().unwrap_or_default();
    format!("take {} || exit 1", [text.as_str(), &token, &spare, user_data, &removal, controller].map(quote).join(" "))
}

pub(crate) fn require_own(found: Found, claim: &Claim) -> Result<(), Refusal> {
    match found.claim {
        Some(found) if found.token == claim.token => Ok(()),
        Some(other) => Err(Refusal::Taken(Box::new(other))),
        None if found.is_installed => Err(Refusal::OtherAgent),
        None => Err(Refusal::Unreadable("the claim that was just written is missing".to_owned())),
    }
}

/// The reason why a host cannot be used.
#[derive(Debug)]
pub(crate) enum Refusal {
    Ssh(SshError),
    Taken(Box<Claim>),
    /// It has an agent without a claim, as machines of clouds do.
    OtherAgent,
    Unreadable(String),
    /// Another host has this address as well.
    SharedAddress(IpAddr, String),
    /// None of its addresses can be that of a node.
    NoAddress(String),
}

impl From<SshError> for Refusal {
    fn from(error: SshError) -> Self {
        Self::Ssh(error)
    }
}

impl Refusal {
    pub(crate) fn for_provider(self, operation: &'static str, target: &Target) -> ProviderError {
        let (message, hint) = self.words(&target.to_string());
        match self {
            Self::Ssh(error) => error.for_provider(operation),
            _ => ProviderError::permanent(operation, message).hint(hint),
        }
    }

    /// The error message and a hint.
    pub(crate) fn words(&self, host: &str) -> (String, String) {
        match self {
            Self::Ssh(error) => (error.to_string(), error.problem.hint().replace("HOST", host)),
            Self::Taken(claim) => (format!("{host}: {}", claim.conflict()), claim.hint()),
            Self::OtherAgent => (
                format!("{host}: already a node of a cluster of another provider"),
                "/var/lib/muster/bootstrap.json on the host names that cluster; a machine can have only one agent"
                    .to_owned(),
            ),
            Self::Unreadable(reason) => (format!("{host}: {reason}"), CLAIMED_HINT.to_owned()),
            Self::NoAddress(reason) => (
                format!("{host}: {reason}"),
                format!("give it an address that the other hosts reach, or change `network` in `ssh`: {}", NetworkSelector::HINT),
            ),
            Self::SharedAddress(address, other) => (
                format!("{host}: has the address {address}, like {other}"),
                "list each machine once; connect sites behind NAT with `vpn`, or name a common network as `network` in `ssh`"
                    .to_owned(),
            ),
        }
    }
}

pub(crate) async fn look(session: &Session) -> Result<Found, Refusal> {
    inspect_with(session, ":").await
}

async fn inspect_with(session: &Session, script: &str) -> Result<Found, Refusal> {
    let script = format!("{}{FUNCTIONS}{script}\nlook", install::FUNCTIONS);
    let text = session.run(&script).await?.text()?;
    parse(&text)
        .ok_or_else(|| Refusal::Unreadable("cannot parse its claim (/var/lib/muster-host/claim.json)".to_owned()))
}

/// Which changes of a node's configuration are undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Undo {
    Nothing,
    /// Those that other hosts do not see.
    Own,
    All,
    /// All; but if other hosts may see some, the script ends with `HAS_SHARED_FILES` instead.
    AllUnlessShared,
}

// Exit codes of `removal`.
pub(crate) const NEEDS_PROGRAM: i32 = 75;
pub(crate) const HAS_SHARED_FILES: i32 = 76;

/// A script that undoes the node's changes, and removes the agent with its data. It removes the claim last, so that it can be
/// repeated, and only prints a claim with another token. A copy on the host allows removing the node without its owner.
pub(crate) fn removal(token: &ClientToken, undo: Undo) -> String {
    let token = quote(&json!(token).to_string());
    let check = format!(
        "lock_host\nis_claimed_by {token} || {{ sed 's/^/claim /' \"$claim_file\" 2>/dev/null || echo unclaimed; exit 0; }}\n"
    );
    let undo = match undo {
        Undo::Nothing => "keep_changes",
        Undo::Own => "undo_changes keep",
        Undo::All => "undo_changes undo",
        Undo::AllUnlessShared => "undo_changes undecided",
    };
    format!(
        "{}{FUNCTIONS}{REMAINS}before_deletion() {{ {undo}; }}\n{check}(\n{}) || exit $?\nrelease",
        install::FUNCTIONS,
        install::REMOVE
    )
}

/// The same for this session, whose account does not expire.
pub(crate) fn removal_by(session: &Session, token: &ClientToken, undo: Undo) -> String {
    format!("export MUSTER_LOGIN_ACCOUNT={}\n{}", quote(&session.resolved().user), removal(token, undo))
}

/// Stores the node's address for its agent, which is stopped if that is a new one.
pub(crate) async fn assign_address(session: &Session, record: &Record, address: IpAddr) -> Result<(), SshError> {
    let has_ipv6 = address.is_ipv6() || session.address().is_none_or(|login| login.is_ipv6());
    let text = format!("{address}{}", if has_ipv6 { " ipv6" } else { "" });
    let arguments = [text, (record.address != Some(address)).to_string(), removal(&record.token, Undo::Own)];
    let arguments = arguments.map(|word| quote(&word)).join(" ");
    session.run(&format!("{}{FUNCTIONS}assign_address {arguments}", install::FUNCTIONS)).await?.text().map(drop)
}

/// Stores a text that is listed when the host leaves.
pub(crate) async fn note_remaining(session: &Session, text: &str) -> Result<(), SshError> {
    let script = format!(
        "{}{FUNCTIONS}printf 'remains %s\\n' {} | cat >\"$home/remains\" && flush \"$home/remains\"",
        install::FUNCTIONS,
        quote(text)
    );
    session.run(&script).await?.text().map(drop)
}

/// Restarts the agent if it runs.
pub(crate) async fn restart_agent(session: &Session) -> Result<(), SshError> {
    let script =
        format!("{}lock_host; ensure_init; if agent_runs; then stop_agent; start_agent; fi", install::FUNCTIONS);
    session.run(&script).await?.text().map(drop)
}
