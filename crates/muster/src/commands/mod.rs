//! The commands, one file each: arguments, declaration and implementation. `commands!` lists them.

pub(crate) mod access;
pub(crate) mod adopt;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod ca;
pub(crate) mod chaos;
pub(crate) mod connect;
pub(crate) mod context;
pub(crate) mod controller_order;
pub(crate) mod copy;
pub(crate) mod copy_relay;
pub(crate) mod data;
pub(crate) mod desktop;
pub(crate) mod doctor;
pub(crate) mod down;
pub(crate) mod drift;
pub(crate) mod event;
pub(crate) mod exec;
pub(crate) mod explain;
pub(crate) mod extend;
pub(crate) mod flock;
pub(crate) mod fmt;
pub(crate) mod forward;
pub(crate) mod history;
pub(crate) mod hosts;
pub(crate) mod image;
pub(crate) mod import;
pub(crate) mod info;
pub(crate) mod init;
pub(crate) mod inventory;
pub(crate) mod keys;
pub(crate) mod list_backups;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod manual;
pub(crate) mod members;
pub(crate) mod metal;
pub(crate) mod monitor;
pub(crate) mod move_state;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod notify;
pub(crate) mod occopus;
pub(crate) mod open;
pub(crate) mod operator;
pub(crate) mod plan;
pub(crate) mod play;
pub(crate) mod provider;
pub(crate) mod query;
pub(crate) mod reachability;
pub(crate) mod reaper;
pub(crate) mod recipe;
pub(crate) mod reference;
pub(crate) mod render;
pub(crate) mod restore;
pub(crate) mod rollback;
pub(crate) mod rtt;
pub(crate) mod run_operation;
pub(crate) mod scale;
pub(crate) mod schema;
pub(crate) mod serf;
pub(crate) mod serve;
pub(crate) mod serve_operations;
pub(crate) mod service;
pub(crate) mod setup_links;
pub(crate) mod shell;
pub(crate) mod start;
pub(crate) mod state_info;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod sweep;
pub(crate) mod tags;
pub(crate) mod task;
pub(crate) mod task_data;
pub(crate) mod top;
pub(crate) mod transfer;
pub(crate) mod transfer_runner;
pub(crate) mod up;
pub(crate) mod upgrade;
pub(crate) mod uploads;
pub(crate) mod validate;
pub(crate) mod verify_backup;
pub(crate) mod volume;
pub(crate) mod vpn;
pub(crate) mod worker;

use std::future::ready;

use muster_app::document::DocumentType;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;

use crate::declaration::{Execution, Run, Running, Section};

/// A command as the parser, the help and the schemas need it.
pub(crate) struct Listed {
    /// Its name in `Command`, such as `SetupLinks`.
    pub(crate) variant: &'static str,
    pub(crate) add_arguments: fn(clap::Command) -> clap::Command,
    pub(crate) section: Option<Section>,
    pub(crate) documents: &'static [&'static [DocumentType]],
}

macro_rules! commands {
    ($($variant:ident($module:ident),)+) => {
        #[derive(Debug, clap::Subcommand)]
        pub(crate) enum Command {
            $($variant(Box<$module::Args>),)+
        }

        pub(crate) const LISTED: &[Listed] = &[$(Listed {
            variant: stringify!($variant),
            add_arguments: <$module::Args as clap::Args>::augment_args,
            section: $module::COMMAND.section,
            documents: $module::COMMAND.documents,
        },)+];

        /// In the order of `LISTED`.
        pub(crate) const PARSERS: &[fn(&clap::ArgMatches) -> Result<Command, clap::Error>] =
            &[$(|matches| clap::FromArgMatches::from_arg_matches(matches).map(Command::$variant),)+];

        impl Command {
            pub(crate) fn execution(&self) -> Execution {
                match self {
                    $(Self::$variant(args) => ($module::COMMAND.execution)(args),)+
                }
            }

            /// Runs a command that is a program of its own, and returns the others.
            pub(crate) fn run_program(self) -> Result<ExitStatus, Self> {
                match self {
                    $(Self::$variant(args) => match $module::COMMAND.run {
                        Run::Program(run) => Ok(run(*args)),
                        Run::Command(_) => Err(Self::$variant(args)),
                    },)+
                }
            }

            pub(crate) fn run(self, context: &CommandContext) -> Running<'_> {
                match self {
                    $(Self::$variant(args) => match $module::COMMAND.run {
                        Run::Program(run) => Box::pin(ready(Ok(run(*args)))),
                        Run::Command(run) => run(*args, context),
                    },)+
                }
            }
        }
    };
}

#[cfg(test)]
mod example;

// In the order of the reference.
commands! {
    Init(init),
    Up(up),
    Plan(plan),
    Drift(drift),
    History(history),
    Rollback(rollback),
    Scale(scale),
    Node(node),
    Stop(stop),
    Start(start),
    Upgrade(upgrade),
    Validate(validate),
    Render(render),
    Fmt(fmt),
    Schema(schema),
    Task(task),
    Service(service),
    Volume(volume),
    Vpn(vpn),
    Status(status),
    Top(top),
    Ls(ls),
    Logs(logs),
    Audit(audit),
    Exec(exec),
    Shell(shell),
    Copy(copy),
    Data(data),
    Transfer(transfer),
    Members(members),
    Event(event),
    Query(query),
    Tags(tags),
    Keys(keys),
    Monitor(monitor),
    Info(info),
    Rtt(rtt),
    Reachability(reachability),
    Forward(forward),
    Desktop(desktop),
    Play(play),
    Inventory(inventory),
    Hosts(hosts),
    Down(down),
    Chaos(chaos),
    Extend(extend),
    Adopt(adopt),
    Backup(backup),
    Restore(restore),
    ListBackups(list_backups),
    VerifyBackup(verify_backup),
    Sweep(sweep),
    StateInfo(state_info),
    MoveState(move_state),
    Nodes(nodes),
    Image(image),
    Metal(metal),
    Recipe(recipe),
    Connect(connect),
    Doctor(doctor),
    Import(import),
    Explain(explain),
    Serf(serf),
    Flock(flock),
    Serve(serve),
    Open(open),
    Operator(operator),
    Access(access),
    Notify(notify),
    Context(context),
    Ca(ca),
    Worker(worker),
    Provider(provider),
    SetupLinks(setup_links),
    Occopus(occopus),
    Reaper(reaper),
    ControllerOrder(controller_order),
    CopyRelay(copy_relay),
    RunOperation(run_operation),
    ServeOperations(serve_operations),
    ListUploads(uploads),
    TaskData(task_data),
    TransferRunner(transfer_runner),
    GenerateReference(reference),
    GenerateManual(manual),
}
