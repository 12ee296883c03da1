//! Turns event handlers (`on`) into files on the nodes, where the agent finds them.

use muster_doc::{Diagnostic, Spanned, Tree, codes};
use muster_gossip::EventFilter;

use super::from_recipe::pieces::write_file;
use super::load::Verbatim;

/// The agent runs the files below this folder, such as `/etc/muster/on/group/user:deploy`.
pub(crate) const FOLDER: &str = "/etc/muster/on";
const HINT: &str = "write `user:NAME`, `query:NAME`, `member-join`, `member-leave`, `member-failed`, `member-update` or `*`, \
                    several with commas between";

/// The handlers of one section as `write_files`. Other sections may have handlers for the same events.
pub(crate) fn handlers(on: &Tree, place: &str, out: &mut Vec<Diagnostic>) -> Option<Tree> {
    let Some(entries) = on.as_map() else {
        let hint = "write event types with a command for each, as in `on: { \"user:deploy\": /srv/deploy.sh }`";
        out.push(Diagnostic::error(codes::READ_TYPE, "`on` is not a mapping", hint).at(on.span, "this"));
        return None;
    };
    let mut files = Vec::new();
    for (key, command) in entries {
        let events = key.text.as_str();
        let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.:,*".contains(c);
        if EventFilter::parse_list(events).is_err() || events.is_empty() || !events.chars().all(is_name) {
            let message = format!("`{events}` is not an event type");
            out.push(Diagnostic::error(codes::EVENT_KIND, message, HINT).at(key.span, "no such event"));
            continue;
        }
        if command.as_str().is_none_or(|text| text.trim().is_empty()) {
            let hint = "write a shell command, or a script after `|`";
            let message = format!("`{events}` has no command");
            out.push(Diagnostic::error(codes::READ_EMPTY, message, hint).at(command.span, "no command"));
            continue;
        }
        let path = Spanned { value: format!("{FOLDER}/{place}/{events}"), span: key.span };
        let content = Verbatim { content: command.clone(), base64: false };
        files.push(write_file(&path, content, Some("0755"), None));
    }
    (!files.is_empty()).then(|| Tree::map([("write_files", Tree::seq(files, on.span))], on.span))
}
