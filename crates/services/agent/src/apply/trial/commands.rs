//! Decides which commands run again after the revert of a first document: only those whose effects it takes back.
//!
//! A host also reverts when its owner was merely interrupted, and a second `mkfs` would then destroy data.

use muster_cloudinit::{Class, Item, Section, Step, StepKind};

use crate::apply::journal::{Done, StepDetails};
use crate::apply::removal::List;

pub(in crate::apply) const HAS_RUN: &str =
    "it counts as done, since it ran before the host's first configuration was reverted; `rerun: true` repeats it";

/// The programs that only set the state of units, firewalls and files. Their names may go on after a dash.
const SETTERS: [&str; 10] =
    ["systemctl", "service", "ufw", "nft", "iptables", "ip6tables", "chmod", "chown", "chgrp", "true"];

/// The record for a command of the next document, if it must not run again. Recipes mark such commands themselves.
pub(in crate::apply) fn lasting(step: &Step, removed: &List) -> Option<Done> {
    let StepKind::Command(command) = &step.kind else { return None };
    let runs_once =
        command.section == Section::Run && (step.class == Class::Once { rerun: false } || command.reruns_unasked);
    let has_lasted = runs_once && removed.keeps_own(&Item::Command(step.hash.to_string()));
    (has_lasted && !only_sets_state(&command.text)).then(|| Done {
        id: step.id.to_string(),
        hash: step.hash.to_string(),
        carried: true,
        detail: Some(HAS_RUN.to_owned()),
        memo: StepDetails { provisional: true, ..StepDetails::default() },
        ..Done::default()
    })
}

pub(super) fn only_sets_state(script: &str) -> bool {
    let is_setter = |pipeline: &str| {
        let last_stage = pipeline.rsplit('|').next().unwrap_or(pipeline);
        let program =
            last_stage.split_whitespace().find(|word| *word != "sudo").and_then(|path| path.rsplit('/').next());
        program.is_none_or(|name| SETTERS.iter().any(|setter| name.split('-').next() == Some(*setter)))
    };
    let plain = without_quoting(script).replace("&&", ";").replace("||", ";");
    !script.contains("$(") && !script.contains('`') && plain.split([';', '\n']).all(is_setter)
}

/// Quoted and escaped characters no longer separate commands.
fn without_quoting(script: &str) -> String {
    let mut plain = String::new();
    let (mut quote, mut is_escaped) = (None, false);
    for letter in script.chars() {
        let is_literal = std::mem::take(&mut is_escaped);
        match letter {
            '\\' if !is_literal && quote != Some('\'') => is_escaped = true,
            '\'' | '"' if !is_literal && quote.is_none() => quote = Some(letter),
            _ if !is_literal && quote == Some(letter) => quote = None,
            ';' | '&' | '|' | '\n' if is_literal || quote.is_some() => plain.push(' '),
            _ => plain.push(letter),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_also_does_something_else_is_no_setter() {
        for (script, expected) in [
            ("systemctl daemon-reload && systemctl enable --now app\n", true),
            ("yes | ufw enable || true", true),
            ("'/usr/sbin/iptables-restore' /etc/rules", true),
            ("nft add chain inet a b '{ type filter hook input priority 0; }'", true),
            ("mkfs.ext4 /dev/sdb", false),
            ("systemctl stop db\ninitdb /data", false),
            ("chown db $(initdb /data)", false),
            ("service_setup", false),
        ] {
            assert_eq!(only_sets_state(script), expected, "{script}");
        }
    }
}
