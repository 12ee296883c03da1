//! Groups the commands of `muster --help` by purpose.

use std::fmt::Write as _;

use clap::Command;

use crate::cli::groups::GROUPS;
use crate::commands::LISTED;
use crate::declaration::Section;

/// Adds help that lists the commands in sections. `all` begins with the subcommands of `LISTED`.
pub(super) fn in_sections(command: Command, all: &Command) -> Command {
    let styles = command.get_styles().clone();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    let names = all.get_subcommands().map(Command::get_name);
    // Both are in the order of `commands!`.
    let mut shown: Vec<_> = names.zip(LISTED).filter_map(|(name, listed)| Some((listed.section?, name))).collect();
    shown.retain(|(section, _)| !matches!(section, Section::Under(..)));
    shown.extend(GROUPS.iter().map(|group| (group.section, group.name)));
    shown.sort_unstable();
    for section in shown.chunk_by(|(one, _), (other, _)| one.title() == other.title()) {
        writeln!(text, "{header}{}:{header:#}", section[0].0.title()).ok();
        for (_, name) in section {
            let about = command.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
            let about = about.as_deref().map(first_part).unwrap_or_default();
            writeln!(text, "  {literal}{name:<9}{literal:#} {about}").ok();
        }
        text.push('\n');
    }
    write!(text, "{header}Options:{header:#}\n{{options}}{{after-help}}").ok();
    command.help_template(text)
}

/// Returns the text before a colon or semicolon; the command's own help has the rest.
fn first_part(about: &str) -> &str {
    let end = [": ", "; "].iter().filter_map(|mark| about.find(mark)).min();
    about.get(..end.unwrap_or(about.len())).unwrap_or(about)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn commands_for_people_have_a_place_in_the_help_and_fit_on_one_line() {
        let command = crate::cli::Cli::command();
        for (command, listed) in command.get_subcommands().zip(LISTED) {
            assert_eq!(command.is_hide_set(), listed.section.is_none(), "{}", command.get_name());
        }
        let mut sections: Vec<_> = LISTED.iter().filter_map(|listed| listed.section).collect();
        sections.extend(GROUPS.iter().map(|group| group.section));
        sections.sort_unstable();
        assert!(sections.is_sorted_by(|one, next| one < next), "two commands have the same place: {sections:?}");
        let help = crate::cli::definition().render_help().to_string();
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
    }
}
