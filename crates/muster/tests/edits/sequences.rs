//! Runs the sequences that need no seed: those of known failures, and those that use every value of every setting.

use crate::generate;
use crate::known::{Entry, KNOWN};
use crate::model::FEATURES;
use crate::search::{assert_all_known, run_all};
use crate::sequence::Sequence;

/// Sequences of failures that have been repaired.
const REPAIRED: &[&str] = &[
    "sandbox: up store=1 team=2; up store=0 team=0",
    "sandbox: up app=1; expire",
    "hosts: up runcmd=1; up runcmd=0",
    "sandbox: up bob=1; fail:command bob=0 runcmd=1 job=1; back",
    "sandbox: up numbered.uid=1; up numbered.uid=2 job=1",
    "sandbox: up store=1 cleanup=1 bob=1; up cleanup=0 bob=0",
    "sandbox: up job=1 scratch=1 below-mount=1; hand:job.edit; reboot; fail:boot; back",
    "sandbox: up bob.plain_text_passwd=1; hand:bob.delete; up",
    "hosts: up anna.primary_group=1 job.mode=1 line-a=1 line-b=1 renamed=1 scratch=1 undone-runcmd=1; \
     up anna=0 job.mode=0 line-a=0 renamed=2 scratch=0 undone-runcmd=0",
    "sandbox: up certificate=1; fail:check vpn=1; up vpn=1; fail:command vpn=0",
    "sandbox: up bob.plain_text_passwd=1; fail:boot bob.plain_text_passwd=0; back",
    "sandbox+controller: up bootcmd=1 worker=1; off bootcmd=2",
    "sandbox: up second-group=1 gossip.port=1; fail:command gossip.port=2; up",
    "sandbox: up; up bootcmd=2; up; fail:check bootcmd=1 bootcmd.rerun=1",
    "systemd: up daemon=1; hand:daemon.disable; up; up daemon=0",
    "used: up wiki=1 trust=1 tool=1; fail:tool; up wiki=0 trust=0 tool=0",
    "sandbox: up folder.owner=1; up folder=0; up folder=1",
    "sandbox: up folder=1; hand:folder.delete; up folder=0",
    "sandbox: up tree=2; up tree=1; up tree=0",
    "sandbox: up; fail:command keep-going=1; up",
];

#[test]
#[ignore = "soak edits"]
fn repaired_failures_stay_away_and_known_ones_show() {
    replay(REPAIRED, |entry| !entry.slow);
}

/// Sequences that edit what only a new account, file or folder would get in full, and that repair changes by hand.
const LASTING_EFFECTS: &[&str] = &[
    "used: up; fail:tuning; back",
    "used: up wiki=1; fail:check trust=1",
    "sandbox: up robot.passwd=1 numbered.uid=1; up robot.passwd=2 robot.system=1 numbered.uid=0; up robot.passwd=0",
    "sandbox: up bob.plain_text_passwd=1 chpasswd=1 default-keys=1; up bob.plain_text_passwd=0 chpasswd=0 default-keys=0",
    "hosts: up bob=1 anna.shell=1 runcmd=1; up runcmd=2 bob=0 anna.shell=0",
    "sandbox: up system.hostname=1 job.owner=2; up system.preserve_hostname=2 job.owner=1",
    "hosts: up reload=1 runcmd.rerun=1 anna.shell=1; up reload=0 runcmd=0 anna=0; up anna=1",
    "sandbox: up anna=1; up anna.primary_group=2; hand:anna.delete; up anna=0",
    "sandbox: up bob=1 bob.groups=1 bob.plain_text_passwd=2; hand:bob.delete; fail:command bob=0; up",
    "sandbox: up bob=1; hand:bob.delete; fail:boot bob=2; up",
    "sandbox: up anna=1 anna.expiredate=2 reload=1 watched=2; fail:check anna.expiredate=0; back; fail:check group=1",
    "sandbox: up below-mount=1 moved-mount=1 scratch=1; up below-mount=0 moved-mount=0; reboot",
    "sandbox: up below-mount=1 scratch=1; up scratch=0; reboot; up",
    "sandbox: up anna=1 anna.homedir=1 bob=1; hand:anna.delete; up anna.homedir=0; back",
    "sandbox: up anna=1; hand:anna.delete; up team=3 robot=1",
    "hosts: up anna=1 bob=1 line-a=1; hand:anna.delete; up; hand:line-a.comment; up",
    "sandbox: up scratch=1 absent-file=1; hand:scratch.read-only; up absent-file=0",
    "sandbox: up anna.primary_group=1; up anna=0; back",
    "sandbox: up anna.primary_group=1; fail:boot anna=0; back",
    "hosts: up bob=1 job=1; up bob=0 job=2; rollback; fail:command job=0; rollback",
    "sandbox: up machine.size=1; up machine=0 line-b=1",
    "systemd: up daemon=1; hand:daemon.disable; up job=1",
    "systemd: up daemon=1 job=1; hand:daemon.disable; up job=0",
    "hosts: up bob=1 runcmd=2 store=1; hand:bob.delete; up runcmd=1 job=1",
    "hosts: up listed-hosts=3 ssh=2 ssh.port=1; up listed-hosts=1; back",
    "hosts: up anna.primary_group=1 runcmd=1 store=1; up runcmd=2 anna=0",
    "sandbox: up follower=2 machine.local=1; off machine.local=0",
    "hosts: up default-keys=2; fail:command default-keys=0",
    "hosts: up bootcmd=1 job.owner=2; hand:job.edit; up job.owner=1 bootcmd=2",
    "hosts: up scratch=1; hand:scratch.unmount; reboot",
    "hosts: up gossip.port=1; fail:command gossip=0; up job=1",
    "hosts: up old-job=1 old-setting=1 old-link=1 old-line=1 old-rule=1 old-member=1; \
     up old-job=2 old-setting=2 old-link=2 old-line=2 old-rule=2 old-member=2; \
     up old-job=0 old-setting=0 old-link=0 old-line=0 old-rule=0 old-member=0",
    "used: up old-job=1 old-setting=1 old-link=1 old-line=1 old-rule=1 old-member=1; \
     fail:command old-job=0 old-setting=0 old-link=0 old-line=0 old-rule=0 old-member=0; up; rollback",
];

#[test]
#[ignore = "soak edits"]
fn lasting_effects_are_undone_or_listed() {
    let sequences: Vec<Sequence> = LASTING_EFFECTS.iter().copied().map(Sequence::parse).collect();
    assert_all_known(&run_all(|number| sequences.get(number).cloned()));
}

#[test]
#[ignore = "soak edits"]
fn slow_repaired_failures_stay_away_and_known_ones_show() {
    let sequences = [
        "used: up shop=1; fail:shop",
        "hosts+controller: up bob=1; off bob=2",
        "hosts: up app.balancer=1 app.secrets=1; up app.balancer=0 token=2; up app=0",
        "hosts: up app.balancer=1; up app.balancer=2; up app=0; up app.balancer=1",
        "hosts: up app.balancer=2; reboot; up",
        "hosts: up resource=1; off resource=0; up",
        "hosts: up certificate=1 trusted-certificate=1; up certificate=0 trusted-certificate=0",
        "hosts: up; backup; up second-group=1; restore; up",
    ];
    replay(&sequences, |entry| entry.slow);
}

/// In one test, all features would take too long, and a failure would repeat all of them.
macro_rules! parts {
    ($($name:ident: $letters:expr,)*) => {
        $(#[test]
        #[ignore = "soak edits"]
        fn $name() {
            set_change_and_remove_every_setting(&$letters);
        })*
    };
}

parts! {
    every_setting_of_features_a_to_c: ..'d',
    every_setting_of_features_d_to_l: 'd'..'m',
    every_setting_of_features_m_to_r: 'm'..'s',
    every_setting_of_features_s_to_z: 's'..,
}

/// Tries the features whose names begin with one of the letters.
fn set_change_and_remove_every_setting(letters: &impl std::ops::RangeBounds<char>) {
    let chosen = std::env::var("MUSTER_EDITS_FEATURES").ok();
    let mut sequences = Vec::new();
    for (name, feature) in FEATURES.iter().filter(|(name, _)| name.starts_with(|first| letters.contains(&first))) {
        if chosen.as_ref().is_none_or(|names| names.split(',').any(|chosen| chosen == name)) {
            sequences.extend(feature.machines.iter().map(|machines| generate::systematic(feature, *machines)));
        }
    }
    assert!(!sequences.is_empty(), "MUSTER_EDITS_FEATURES names no feature of this part");
    muster_testkit::figure("sequences", sequences.len());
    assert_all_known(&run_all(|number| sequences.get(number).cloned()));
}

/// Runs the sequences of repaired failures, and those of the chosen known ones. A sequence that entries share runs once.
fn replay(repaired: &[&str], is_chosen: fn(&Entry) -> bool) {
    let entries: Vec<&Entry> = KNOWN.iter().filter(|entry| entry.sequence.is_some() && is_chosen(entry)).collect();
    let sequence_of = |entry: &Entry| Sequence::parse(entry.sequence.as_ref().unwrap());
    let mut sequences: Vec<Sequence> = entries.iter().map(|entry| sequence_of(entry)).collect();
    sequences.sort_by_key(Sequence::to_string);
    sequences.dedup();
    sequences.extend(repaired.iter().copied().map(Sequence::parse));

    let outcomes = run_all(|number| sequences.get(number).cloned());
    assert_all_known(&outcomes);

    let fails = |entry: &Entry| {
        outcomes.iter().any(|outcome| outcome.sequence == sequence_of(entry) && entry.is_among(&outcome.violations))
    };
    let vanished: Vec<&String> = entries.iter().filter(|entry| !fails(entry)).map(|entry| &entry.name).collect();
    assert!(vanished.is_empty(), "these no longer fail; remove them from known-failures.toml: {vanished:?}");
}
