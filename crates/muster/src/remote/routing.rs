//! Reads the command lines of clients, for the controller, which checks permissions.

use muster_controller::commands::CommandLine;

use crate::cli::{self, Command};
use crate::declaration::{Execution, Input, Route};

impl Command {
    pub(crate) fn execution(&self) -> Execution {
        match self {
            Self::Listed(command) => command.execution(),
            // The processes of nodes and images.
            Self::Internal(_) => Execution::new(Route::Here),
        }
    }
}

/// Reads the arguments of a client's command, for the controller.
pub(crate) fn command_line(words: &[String]) -> Result<CommandLine, String> {
    let words = std::iter::once("muster").chain(words.iter().map(String::as_str));
    let execution = cli::parse(words).map_err(|error| error.to_string())?.command.execution();
    Ok(CommandLine { permission: execution.route.permission(), takes_keys: execution.input == Input::Keys })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::Arg;
    use muster_api::{Permission, Role};
    use muster_server::Caller;

    use super::*;

    const PAGE: &str = include_str!("../../../../docs/concepts/access.md");

    /// The permissions that `docs/concepts/access.md` lists for each command.
    fn documented() -> BTreeMap<String, Route> {
        let rows = [
            ("| `read` | `status`", Route::Look(Permission::Read)),
            ("| `operate` | `up`", Route::Look(Permission::Operate)),
            ("| `admin` | `operator`", Route::Look(Permission::Admin)),
            ("| on the controller's machine only |", Route::HereOnly),
            ("| none: they are about", Route::Here),
            ("| that of each request to the controller |", Route::Here),
        ];
        let mut commands = BTreeMap::new();
        for (begin, route) in rows {
            let row = PAGE.lines().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("no row `{begin}`"));
            let cell = row.split('|').nth(2).unwrap();
            commands.extend(cell.split('`').skip(1).step_by(2).map(|name| (name.to_owned(), route)));
        }
        commands
    }

    /// A valid value for the argument.
    fn sample(arg: &Arg) -> String {
        if let Some(choice) = arg.get_possible_values().first() {
            return choice.get_name().to_owned();
        }
        let value = match arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str()) {
            "[CLUSTER] GROUP=N" => "web=2",
            "PORT[:PORT]" => "8080:80",
            "CRON" => "0 3 * * *",
            "TASK" | "TASKS" => "1",
            "ROLE" => "read",
            "SIZE|DEVICE" => "1G",
            "PATH" | "FOLDER" => "/srv",
            _ => "web-1",
        };
        value.to_owned()
    }

    /// Returns a command line for each command without subcommands.
    fn lines(command: &clap::Command, words: &[String]) -> Vec<Vec<String>> {
        let below: Vec<_> =
            command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help").collect();
        if !below.is_empty() {
            let deeper = |below: &clap::Command| lines(below, &[words, &[below.get_name().to_owned()]].concat());
            return below.into_iter().flat_map(deeper).collect();
        }
        let mut line = words.to_vec();
        for arg in command.get_arguments().filter(|arg| arg.is_required_set()) {
            line.extend(
                arg.get_long().map(|long| format!("--{long}")).or_else(|| arg.is_last_set().then(|| "--".to_owned())),
            );
            line.push(sample(arg));
        }
        vec![line]
    }

    #[test]
    fn each_command_needs_the_permission_in_the_documentation() {
        const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
        let documented = documented();
        let lines = lines(&cli::definition(), &["muster".to_owned()]);
        assert!(lines.len() > 60, "{lines:?}");
        for line in lines {
            // Some require one of several arguments, before or after the others.
            let words = || line.iter().map(String::as_str);
            let command = cli::parse(words())
                .or_else(|_| cli::parse(words().chain(["--", "web-1"])))
                .or_else(|_| cli::parse(words().take(2).chain(["web-1"]).chain(words().skip(2))))
                .or_else(|_| cli::parse(words().chain(["--size", "1G"])))
                .or_else(|_| cli::parse(words().chain(["1G"])))
                .or_else(|_| cli::parse(words().chain(["8080:80"])))
                .or_else(|_| cli::parse(words().chain(["--git", "source", "--commit", COMMIT])))
                .unwrap_or_else(|error| panic!("{line:?}: {error}"))
                .command;
            let wanted = (2..=line.len()).rev().find_map(|end| documented.get(&line[1..end].join(" ")));
            let wanted = wanted.unwrap_or_else(|| {
                panic!("`{}` is missing in docs/concepts/access.md: add it with its permission", line[1])
            });
            let route = command.execution().route;
            assert_eq!(
                (route.permission(), route == Route::HereOnly),
                (wanted.permission(), *wanted == Route::HereOnly),
                "{line:?}"
            );
            for role in Role::ALL {
                let caller = Caller { name: "somebody".to_owned(), role, uid: None };
                let refused = route.permission().and_then(|permission| caller.refusal(permission));
                let is_refused = match wanted.permission() {
                    Some(Permission::Work) | None => false,
                    Some(Permission::Read) => role == Role::Work,
                    Some(Permission::Operate) => matches!(role, Role::Work | Role::Read),
                    Some(Permission::Admin) => role != Role::Admin,
                };
                assert_eq!(refused.is_some(), is_refused, "{line:?} as {role}");
            }
        }
    }
}
