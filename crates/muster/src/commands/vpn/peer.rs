//! `muster vpn peer`: the profiles of people.

use muster_app::error::Failure;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::table::table;
use muster_operations::vpn::people::{self, AddRequest, ListedPerson, check_name};
use muster_types::NodeName;
use muster_wireguard::{PublicKey, qr_code};

use super::age;
use crate::commands::access::terms::{Terms, until};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Print a new WireGuard profile, which reaches all nodes; its private key is stored nowhere else
    Add {
        /// A name for the person's device
        #[arg(value_parser = check_name)]
        name: String,
        /// Print it as a QR code for the WireGuard app
        #[arg(long)]
        qr: bool,
        /// The hub that it connects to; default: the first
        #[arg(long, value_name = "NODE")]
        hub: Option<NodeName>,
        /// Use a key that the person has created, as `wg pubkey` prints it
        #[arg(long, value_name = "KEY", conflicts_with = "qr")]
        public_key: Option<PublicKey>,
        #[command(flatten)]
        terms: Terms,
    },
    /// List the profiles, with their last handshakes
    Ls,
    /// Remove a profile, and end its connections
    Rm {
        /// Its name
        #[arg(value_parser = check_name)]
        name: String,
    },
}

impl Command {
    /// For the audit log.
    pub(super) fn order(&self) -> Option<String> {
        match self {
            Self::Add { name, .. } => Some(format!("vpn peer add {name}")),
            Self::Ls => None,
            Self::Rm { name } => Some(format!("vpn peer rm {name}")),
        }
    }
}

pub(super) async fn run(command: Command, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    let (people, note) = match command {
        Command::Add { name, qr, hub, public_key, terms } => {
            let added = people::add(
                AddRequest { name, hub, key: public_key, expires_at: terms.expires_at(), owner: terms.person },
                context,
            )
            .await?;
            if !printer.is_text() {
                return printer.json(&added);
            }
            let code = qr.then(|| qr_code(&added.profile)).flatten();
            printer.line(code.as_deref().unwrap_or(added.profile.trim_end()));
            printer.note(&format!(
                "{} has the address {}. The profile is shown only this once.",
                added.name, added.address
            ));
            return Ok(());
        }
        Command::Ls => (people::list(context).await?, None),
        Command::Rm { name } => (
            people::remove(&name, context).await?,
            Some(format!("The profile {name} no longer works. `muster access show PERSON` lists other access.")),
        ),
    };
    match note {
        _ if !printer.is_text() => printer.json(&people)?,
        Some(note) => printer.note(&note),
        None if people.people.is_empty() => printer.note("Nobody has a profile."),
        None => printer.line(&listing(printer, &people.people)),
    }
    Ok(())
}

pub(super) fn listing(printer: &Printer, people: &[ListedPerson]) -> String {
    let row = |person: &ListedPerson| {
        let [public, problem] = [&person.public_address, &person.problem].map(|it| it.clone().unwrap_or_default());
        vec![
            person.name.clone(),
            person.address.clone(),
            age(person.handshake_age_ms),
            public,
            person.hub.to_string(),
            until(person.expires_at),
            problem,
        ]
    };
    table(
        printer,
        &["PEER", "ADDRESS", "HANDSHAKE", "PUBLIC ADDRESS", "HUB", "EXPIRES", "PROBLEM"],
        people.iter().map(row),
    )
}
