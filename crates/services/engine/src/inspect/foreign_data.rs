//! Asks a machine what it already has in the places of a recipe's data. Changes nothing.

use muster_doc::Tree;
use muster_recipe::FIXED_PLACES;
use muster_types::OneLine;
use muster_types::shell::quote;
use sha2::{Digest as _, Sha256};

use crate::agents::script::{Access, NodeScript, ScriptError};
use crate::compile::{DesiredNode, Hook};

const SHOWN_MAX: usize = 10;
/// The last line of a complete answer.
const END: &str = "end of the list";

/// The settings of the node's host, if it is an existing machine.
pub(crate) fn host_of(node: &DesiredNode) -> Option<&Tree> {
    node.settings.as_ref().filter(|settings| settings.get("host").is_some())
}

fn variable_part(hook: &Hook) -> Option<&str> {
    hook.command.split_once(FIXED_PLACES).map(|(part, _)| part).filter(|part| !part.is_empty())
}

/// A hash of the places that depend on variables, if there are any.
pub(crate) fn places(hook: &Hook) -> Option<String> {
    variable_part(hook).map(|part| hex::encode(Sha256::digest(part)))
}

/// The part of a search that a claim does not cover. `recorded`: the result of `places` when the claim was made.
pub(crate) fn unclaimed(hook: &Hook, is_claimed: bool, recorded: Option<&String>) -> Option<Hook> {
    if !is_claimed {
        return Some(hook.clone());
    }
    let command = variable_part(hook)?.to_owned();
    (*recorded? != places(hook)?).then(|| Hook { command, ..hook.clone() })
}

/// Describes what is there; `None` if nothing is. A script that fails counts as a finding. The error says why there was no answer.
pub(crate) async fn find(access: Access<'_>, hook: &Hook) -> Result<Option<String>, String> {
    let script = format!(
        r#"set +eu; export PATH="$PATH:/usr/local/bin:/usr/sbin:/sbin"
{{ {{ errors=$(sh -ec {} 2>&1 >&3 </dev/null) || echo "unknown data (its check has failed: $(echo "$errors" | tail -n 1))"; }} 3>&1; }} |
  grep . | head -n {} | cut -c -200
echo {END}"#,
        quote(&muster_cloudinit::host::script(&hook.command)),
        SHOWN_MAX + 1
    );
    let answer = NodeScript::new(&script, hook.timeout).stdout(access).await.map_err(|error| match error {
        ScriptError::TimedOut => format!("no answer within {} s", hook.timeout.as_secs()),
        error => error.to_string(),
    })?;
    let lines = answer.trim_end().strip_suffix(END).ok_or("the answer is incomplete")?.lines();
    let mut found: Vec<String> = lines.map(|line| OneLine(line).to_string()).collect();
    if let Some(last) = found.get_mut(SHOWN_MAX) {
        "and more".clone_into(last);
    }
    Ok((!found.is_empty()).then(|| found.join(", ")))
}
