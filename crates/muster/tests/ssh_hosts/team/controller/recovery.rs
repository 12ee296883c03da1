//! Moves that meet an older or a newer copy of their state.

use super::site::{CONTROLLER_TRACES, Site};
use crate::lab::assert_says;

#[test]
#[ignore = "soak team"]
fn outdated_copies_are_not_moved_and_give_way_to_the_current_state() {
    let site = Site::new(3);
    let ann = site.person("ann");
    let edit = |text: &str| ann.describe(&format!("hosts: [n2, n3], files: {{ /etc/motd: {text} }}"));
    edit("one");
    ann.types("muster up; cp -a $XDG_STATE_HOME ../copy").success();
    edit("two");
    ann.types("muster up").success();
    assert_says(&ann.types("XDG_STATE_HOME=$PWD/../copy muster state move ssh://n1"), &["have a newer state"]);
    assert_eq!(site.hosts.run("a1", CONTROLLER_TRACES), "");

    // The move stays unfinished, and then its host is away while the backup is restored.
    site.hosts.run("a3", "sync");
    site.hosts.host("a3").cut_power();
    ann.types("muster state move ssh://n1").exits(3);
    site.hosts.run("a1", "sync");
    site.hosts.host("a1").cut_power();
    site.hosts.host("a3").power_on();
    edit("three");
    let backup = "$XDG_STATE_HOME/muster/lab-*.muster-backup --key-file ~/.config/muster/lab-backup.key";
    ann.types(&format!("muster context use local; muster state restore {backup}; muster up")).success();
    site.hosts.host("a1").power_on();
    assert_says(&ann.types("muster state move ssh://n1").success(), &["forgets its outdated copy of lab"]);
    ann.runs("muster status; muster plan --detailed-exitcode").success();

    edit("four");
    ann.types("muster state backup now --yes; muster context use local; muster state restore now; muster up").success();
    assert_says(&ann.types("muster --context lab state move sqlite").success(), &["forgets its outdated copy of lab"]);
    site.hosts.run("a1", "! systemctl cat muster-controller");
    ann.runs("muster status; muster plan --detailed-exitcode").success();
    assert_eq!(site.hosts.run("a2", "cat /etc/motd").trim(), "four");
}
