//! The commands of sirikata-cluster. Each runs commands of `muster`.

mod adhoc;
mod archive;
mod arguments;
mod cluster;
mod ec2;

use std::ffi::OsString;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::output::{Format, Printer};

use arguments::Arguments;
use cluster::Cluster;
pub use ec2::CreateGroup;

const USAGE: &str = "Commands; TYPE is adhoc or ec2, and NODE an index, an id or a host name:
  TYPE add service CLUSTER ID NODE|any [--user=USER] [--cwd=FOLDER] [--force-daemonize] [--] /PROGRAM ARGUMENT...
  TYPE service status CLUSTER ID
  TYPE remove service CLUSTER ID
  TYPE remove all services CLUSTER
  TYPE list services CLUSTER
  TYPE members info CLUSTER
  TYPE node ssh CLUSTER NODE [COMMAND...]
  TYPE ssh CLUSTER COMMAND...
  TYPE sync files CLUSTER NODE|all local:PATH|remote:PATH local:PATH|remote:PATH
  sirikata package FOLDER
  ec2 security create NAME DESCRIPTION
  ec2 create CLUSTER SIZE PUPPET_MASTER KEY_PAIR [--instance-type=TYPE] [--group=SECURITY_GROUP] [--ami=IMAGE]
  ec2 nodes boot CLUSTER
  ec2 nodes request spot instances CLUSTER PRICE
  ec2 nodes wait ready CLUSTER
  ec2 sync sirikata ARCHIVE|FOLDER [--notify-puppets=CLUSTER]
  ec2 status CLUSTER
  ec2 nodes terminate CLUSTER
  ec2 destroy CLUSTER
  adhoc create CLUSTER USER SIRIKATA_PATH WORK_PATH SCRATCH_PATH HOST|JSON...
  adhoc sync sirikata CLUSTER ARCHIVE|FOLDER
  adhoc destroy CLUSTER";

/// Takes the name of the program and the arguments after it.
pub fn run(called: &str, words: Vec<OsString>, create_group: CreateGroup) -> ExitStatus {
    let printer = Printer::new(Format::Text);
    Arguments::parse(words).and_then(|arguments| dispatch(called, &arguments, create_group, &printer)).unwrap_or_else(
        |failure| {
            printer.failure(&failure);
            failure.status()
        },
    )
}

fn dispatch(
    called: &str,
    arguments: &Arguments,
    create_group: CreateGroup,
    printer: &Printer,
) -> Result<ExitStatus, Failure> {
    let words: Vec<&str> = arguments.words.iter().map(String::as_str).collect();
    if words.is_empty() || arguments.option("help").is_some() {
        printer.line(USAGE);
        return Ok(ExitStatus::DONE);
    }
    match words[..] {
        ["adhoc" | "ec2", "add", "service", name, id, node, ref command @ ..] => {
            add_service(&Cluster(name), [id, node], command, arguments)
        }
        ["adhoc" | "ec2", "service", "status", name, id] => Cluster(name).run(&["service", "status", id]),
        ["adhoc" | "ec2", "remove", "service", name, id] => Cluster(name).run(&["service", "rm", id]),
        ["adhoc" | "ec2", "list", "services", name] => Cluster(name).run(&["service", "ls"]),
        ["adhoc" | "ec2", "members", "info", name] => {
            printer.line(&format!("{:#}", serde_json::Value::from(Cluster(name).nodes()?)));
            Ok(ExitStatus::DONE)
        }
        ["adhoc" | "ec2", "node", "ssh", name, node, ref command @ ..] => {
            Cluster(name).ssh(&Cluster(name).node(node)?, command)
        }
        ["adhoc" | "ec2", "ssh", name, ref command @ ..] if !command.is_empty() => {
            let cluster = Cluster(name);
            // As in the original, the exit codes of the command do not count.
            cluster.nodes()?.iter().try_for_each(|node| cluster.ssh(node, command).map(drop))?;
            Ok(ExitStatus::DONE)
        }
        ["adhoc", "create", name, user, sirikata, work, scratch, ref hosts @ ..] if !hosts.is_empty() => {
            adhoc::create(&Cluster(name), [user, sirikata, work, scratch], hosts)
        }
        ["adhoc" | "ec2", "remove", "all", "services", name] => Cluster(name).remove_services(),
        ["adhoc" | "ec2", "sync", "files", name, node, source, target] => Cluster(name).copy(node, [source, target]),
        ["adhoc" | "ec2", "sync", "sirikata", name, path] => {
            archive::install(&Cluster(name), &archive::of(path, printer)?)
        }
        ["adhoc", "destroy", name] => adhoc::destroy(&Cluster(name)),
        ["sirikata", "package", folder] => archive::package(folder, printer).map(|_| ExitStatus::DONE),
        ["ec2", "security", "create", name, description] => {
            ec2::create_group([name, description], create_group, printer)
        }
        _ => dispatch_ec2(&words, arguments, printer).unwrap_or_else(|| {
            let message = format!("`{}` is incomplete or not supported", words.join(" "));
            Err(Failure::usage(message, format!("`{called} --help` lists the commands")))
        }),
    }
}

fn dispatch_ec2(words: &[&str], arguments: &Arguments, printer: &Printer) -> Option<Result<ExitStatus, Failure>> {
    let not_needed = |text: &str| {
        printer.note(text);
        Ok(ExitStatus::DONE)
    };
    Some(match *words {
        ["ec2", "create", name, size, master, key] => {
            ec2::create(&Cluster(name), [size, master, key], arguments, printer)
        }
        ["ec2", "nodes", "boot", name] => ec2::boot(&Cluster(name), None),
        ["ec2", "nodes", "request", "spot", "instances", name, price] => ec2::boot(&Cluster(name), Some(price)),
        ["ec2", "nodes", "import", name, ref instances @ ..] => ec2::import(&Cluster(name), instances, printer),
        ["ec2", "nodes", "wait", "ready", name] => Cluster(name).run(&["up", "--saved"]),
        ["ec2", "nodes", "terminate", name] => Cluster(name).run(&["down", "--yes"]),
        ["ec2", "status", name] => Cluster(name).run(&["status"]),
        ["ec2", "members", "address", "list", name] => Cluster(name).run(&["node", "addresses"]),
        ["ec2", "destroy", name] => ec2::destroy(&Cluster(name)),
        ["ec2", "sirikata", "package", path] | ["ec2", "sync", "sirikata", path] => {
            archive::publish(path, arguments.option("notify-puppets"), printer)
        }
        ["ec2", "fix", "corosync", _] => {
            not_needed("This step is not needed: nodes find each other, and services fail over, without Corosync.")
        }
        ["puppet", "master", "config"] => {
            not_needed("This step is not needed: agents configure the nodes without a Puppet master.")
        }
        ["puppet", "slaves", "restart", ..] | ["puppet", "update", ..] => not_needed(
            "This step is not needed: there is no Puppet. `ec2 sync sirikata ARCHIVE --notify-puppets=CLUSTER` installs a new archive.",
        ),
        _ => return None,
    })
}

fn add_service(
    cluster: &Cluster<'_>,
    [id, node]: [&str; 2],
    command: &[&str],
    arguments: &Arguments,
) -> Result<ExitStatus, Failure> {
    if !command.first().is_some_and(|program| program.starts_with('/')) {
        return Err(Failure::usage(
            "the program of a service must be an absolute path",
            "write it as in /usr/bin/redis-server",
        ));
    }
    if arguments.option("failover").is_some() && !arguments.is_set("failover") && node == "any" {
        return Err(Failure::usage(
            "`--failover=false` is not supported with `any`",
            "name a node: the service then stays there",
        ));
    }
    // With `any`, the first node gives the defaults.
    let found = cluster.node(if node == "any" { "0" } else { node })?;
    let nodes = if node == "any" { "*" } else { found["node"].as_str().unwrap_or_default() };
    let mut words = vec!["service", "add", id, "--nodes", nodes];
    for (flag, option, default) in [("--user", "user", "username"), ("--cwd", "cwd", "default_working_path")] {
        words.extend(arguments.option(option).or(found[default].as_str()).into_iter().flat_map(|value| [flag, value]));
    }
    words.push("--");
    if arguments.is_set("force-daemonize") {
        words.extend(["/bin/sh", "-c", "echo $$ >PIDFILE && exec \"$@\"", "sh"]);
    }
    words.extend(command);
    cluster.run(&words)
}
