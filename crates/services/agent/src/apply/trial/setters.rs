//! Recognises the commands whose whole effect the revert of a first document takes back.

/// The programs that only set the state of units, firewalls and files. Their names may go on after a dash.
const SETTERS: [&str; 10] =
    ["systemctl", "service", "ufw", "nft", "iptables", "ip6tables", "chmod", "chown", "chgrp", "true"];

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
