//! `muster operator`: manages who may use the controller from other machines, with which role.

use muster_api::{Condition, Permission, Role};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_cluster::controller::installation::Installation;
use muster_cluster::resources::deadlines;
use muster_cluster::state::audit;
use muster_cluster::state::operators::{Credentials, failed, invite};
use muster_cluster::store::controller_dir::ControllerDir;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_server::OperatorTerms;
use muster_sys::accounts::Database;
use muster_types::Timestamp;
use nix::sys::stat::{Mode, SFlag, fchmod, fstat};
use schemars::JsonSchema;
use serde::Serialize;

use super::access::terms::{Terms, until};
use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Manage access to this controller from other machines
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster operator add laptop --role operate\n  muster operator ls\n  muster operator rm laptop"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Add an operator, a person or a program, and print the token, which is shown only once
    #[command(
        after_help = "Examples:\n  muster operator add laptop --role operate\n  muster operator add prometheus --role read > token\n  \
                            muster operator add laptop --role operate --certificate > laptop.pem\n  \
                            muster operator add bob --role admin --account bob"
    )]
    Add {
        /// Name for the audit log
        name: String,
        /// `work` may only run tasks, `read` may view everything except secrets, `operate` may change clusters and run
        /// commands as root on all nodes, `admin` may also manage operators
        #[arg(long)]
        role: Role,
        /// Create a certificate with its key instead of a token
        #[arg(long)]
        certificate: bool,
        /// Identify the operator by this account on the controller's host, which `muster state move` has set up
        #[arg(long, value_name = "ACCOUNT", conflicts_with = "certificate")]
        account: Option<String>,
        #[command(flatten)]
        terms: Terms,
    },
    /// List the operators
    Ls,
    /// Change the role of an operator; the token or certificate stays valid
    #[command(after_help = "Examples:\n  muster operator set laptop --role read")]
    Set {
        /// The operator
        name: String,
        /// The new role, as for `add`
        #[arg(long)]
        role: Role,
    },
    /// Revoke the token or certificate of an operator, and close open connections
    #[command(after_help = "Examples:\n  muster operator rm laptop")]
    Rm {
        /// The operator
        name: String,
    },
}

/// The list of operators.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct OperatorList<'a> {
    version: Version,
    operators: Vec<InvitedOperator<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct InvitedOperator<'a> {
    name: &'a str,
    role: Role,
    created_at: Timestamp,
    /// How the operator authenticates: `token`, `certificate` or `account`.
    shows: &'a str,
    /// The account on the controller's host.
    account: Option<&'a str>,
    /// To whom it belongs, if that was given.
    person: Option<&'a str>,
    expires_at: Option<Timestamp>,
}

/// A new operator with the secret for authentication, which is not stored here.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Invitation<'a> {
    version: Version,
    name: &'a str,
    role: Role,
    /// The fingerprint of the CA certificate that signs the controller's certificate; empty with an account.
    fingerprint: String,
    #[serde(flatten)]
    key: InvitationKey,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum InvitationKey {
    Token(String),
    /// With its key, in PEM format.
    Certificate(String),
    /// On the controller's host. It is no secret.
    Account(String),
}

documents! {
    const DOCUMENTS:
    "operator-add" => Invitation<'_>,
    "operator-ls" => OperatorList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(2)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Admin)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let action = match &args.command {
        Command::Add { name, role, .. } => format!("added operator {name} with the role {role}"),
        Command::Set { name, role } => format!("gave {name} the role {role}"),
        Command::Rm { name } => format!("removed the operator {name}"),
        Command::Ls => return carry_out(args.command, context),
    };
    audit::record(context, None, action.into(), async || carry_out(args.command, context)).await
}

fn carry_out(command: Command, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let operators = ControllerDir::of(&context.paths).operators();
    match command {
        Command::Add { name, role, account: Some(account), terms, .. } => {
            add_account(&name, role, terms, &account, context)?;
        }
        Command::Add { name, role, certificate, terms, .. } => add(&name, role, terms, certificate, context)?,
        Command::Set { name, role } => {
            operators.set_role(&name, role).map_err(failed)?;
            context
                .printer
                .note(&format!("{name} {}; open connections of {name} are closed within a second", means(role)));
        }
        Command::Rm { name } => {
            operators.remove(&name).map_err(failed)?;
            context
                .printer
                .note(&format!("The operator {name} is removed; open connections are closed within a second. `muster access show PERSON` lists other access."));
        }
        Command::Ls => {
            let all = operators.all().map_err(failed)?;
            if !context.printer.is_text() {
                let operators = all.iter().map(|operator| InvitedOperator {
                    name: &operator.name,
                    role: operator.role,
                    created_at: operator.created_at,
                    shows: operator.shows(),
                    account: operator.account(),
                    person: operator.terms.person.as_deref(),
                    expires_at: operator.terms.expires_at,
                });
                context.printer.json(&OperatorList { version: VERSION, operators: operators.collect() })?;
            } else if all.is_empty() {
                context.printer.note("There are no operators. Add one with: muster operator add NAME --role ROLE");
            } else {
                let rows = all.iter().map(|operator| {
                    let shows =
                        operator.account().map_or_else(|| operator.shows().to_owned(), |it| format!("account {it}"));
                    let age = age(operator.created_at);
                    vec![operator.name.clone(), operator.role.to_string(), shows, age, until(operator.terms.expires_at)]
                });
                context.printer.line(&table(&context.printer, &["OPERATOR", "ROLE", "AUTH", "AGE", "EXPIRES"], rows));
                let certificates = all.iter().filter_map(|operator| deadlines::of_operator(operator, Timestamp::now()));
                for ending in certificates.filter(Condition::needs_attention) {
                    context.printer.note(&format!("{ending}; {}", ending.remedy));
                }
            }
        }
    }
    Ok(ExitStatus::DONE)
}

fn add(name: &str, role: Role, terms: Terms, certificate: bool, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    let place = ControllerDir::of(&context.paths);
    let terms = OperatorTerms { expires_at: terms.expires_at(), person: terms.person };
    let Credentials { key, fingerprint } = invite(&place, name, role, terms, certificate)?;
    let shown = key.expose().clone();
    if !printer.is_text() {
        close_output()?;
        let key = if certificate { InvitationKey::Certificate(shown) } else { InvitationKey::Token(shown) };
        return printer.json(&Invitation { version: VERSION, name, role, fingerprint, key });
    }
    let with = if certificate { " --certificate FILE" } else { "" };
    let server = place.served().unwrap_or_default();
    printer.note(&format!("{name} {}. Run on the other machine:", means(role)));
    printer.note(&format!("  muster context add NAME --server {server} --fingerprint {fingerprint}{with}"));
    if server.is_for_this_machine {
        printer.note(
            "The controller accepts connections only from this machine. To accept others: `muster serve --listen 0.0.0.0:PORT`",
        );
    }
    printer.note(if certificate {
        "The certificate with its key, which are not stored here:"
    } else {
        "Enter this token when asked. It is shown only once:"
    });
    close_output()?;
    printer.line(shown.trim_end());
    Ok(())
}

fn add_account(name: &str, role: Role, terms: Terms, account: &str, context: &CommandContext) -> Result<(), Failure> {
    let Some(installation) = Installation::here(context)? else {
        let hint = "install one with `muster state move ssh://HOST`, or omit `--account` for a token";
        return Err(Failure::usage("only a controller that is reached by SSH knows operators by their accounts", hint));
    };
    let Some(user) = Database::system().user(account)? else {
        return Err(Failure::usage(format!("the controller's host has no account `{account}`"), "create it first"));
    };
    let (account, place) = (user.name, ControllerDir::of(&context.paths));
    let others = place.operators().all().map_err(failed)?;
    let terms = OperatorTerms { expires_at: terms.expires_at(), person: terms.person };
    if let Some(other) = others.iter().find(|other| other.account() == Some(&account)) {
        let question = format!(
            "{name} and {} would share the account {account}, so each can act as the other. Add {name}?",
            other.name
        );
        if !context.confirm(&question)? {
            return Err(Failure::declined("no operator was added", "give each operator an account of their own"));
        }
    }
    place.operators().add_account(name, role, terms, &account).map_err(failed)?;

    if !context.printer.is_text() {
        let key = InvitationKey::Account(account);
        return context.printer.json(&Invitation { version: VERSION, name, role, fingerprint: String::new(), key });
    }
    context.printer.note(&format!("{name} {}. Run on the other machine:", means(role)));
    let server = installation.server.replacen("://", &format!("://{account}@"), 1);
    context.printer.note(&format!("  muster context add NAME --server {server} --operator {name}"));
    Ok(())
}

fn means(role: Role) -> &'static str {
    match role {
        Role::Work => "may run tasks as a worker, and nothing else",
        Role::Read => "may view everything except secrets, and change nothing",
        Role::Operate => "may change clusters and run commands on their nodes",
        Role::Admin => "may do everything, including adding operators",
    }
}

/// If the output is redirected to a file, the shell created the file, and others may be able to read it.
fn close_output() -> Result<(), Failure> {
    let stdout = std::io::stdout();
    let found = fstat(&stdout).map_err(std::io::Error::from)?;
    let is_file = SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT == SFlag::S_IFREG;
    if is_file && found.st_uid == nix::unistd::geteuid().as_raw() {
        fchmod(&stdout, Mode::S_IRUSR | Mode::S_IWUSR).map_err(std::io::Error::from)?;
    }
    Ok(())
}
