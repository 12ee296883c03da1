//! Calls a node's program for backups during a run, and has it prepare its repositories.

use muster_backup::{Fault, Message, Order, Preparation, Repository};
use muster_types::{Phase, Timestamp};

use crate::EngineError;
use crate::compile::{BackupTarget, DesiredNode};
use crate::resources::backups::call::Call;
use crate::resources::backups::record::{BackupRecord, KnownRepository, key_of, server_of};
use crate::resources::backups::repositories::{digest_of, repositories_of};
use crate::run::Run;

/// Carries out an order in a run, and shows its progress and notices. Returns its other messages, and its first failure.
pub(crate) async fn in_run(
    run: &crate::run::Run<'_>,
    node: &muster_types::NodeName,
    phase: muster_types::Phase,
    order: &Order,
) -> (Vec<Message>, Result<(), Fault>) {
    let Some(address) = run.state.address_of(node) else {
        return (Vec::new(), Err(Fault::new("it has no address", "run `muster up` again")));
    };
    let mut call = Call::start(&*run.config.links.node(node, address), order).await;
    let (mut others, mut result) = (Vec::new(), Ok(()));
    while let Some(message) = call.next().await {
        match message {
            Message::Progress(text) => run.emitter.phase(node, phase, &text, "").await,
            Message::Notice(text) => run.emitter.warn(Some(node), text).await,
            Message::Failed { key, fault } => {
                let cause = key.map_or(fault.cause.clone(), |key| format!("{key}: {fault}"));
                result = result.and(Err(Fault { cause, ..fault }));
            }
            Message::Prepared { .. }
            | Message::Backup(_)
            | Message::Chosen(_)
            | Message::Secret { .. }
            | Message::LoadHasBegun => {
                others.push(message);
            }
        }
    }
    (others, result)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    Setup,
    /// No repository is created.
    Restore,
}

/// Has a node open its repositories, and records them.
pub(crate) async fn prepare(
    run: &Run<'_>,
    target: &BackupTarget<'_>,
    node: &DesiredNode,
    occasion: Occasion,
) -> Result<Result<(), Fault>, EngineError> {
    let cluster = run.desired_state.cluster();
    let (record, repositories) = (BackupRecord::read(run.config, cluster)?, repositories_of(target, node));
    let id_of =
        |it: &Repository| Some((it.group.clone(), record.repositories.get(&key_of(it, &node.name))?.id.clone()));
    let server = repositories.iter().find_map(server_of);
    let groups = target.groups().filter(|group| repositories.iter().any(|it| it.group == group.as_str()));
    // A node that can only add backups manages no keys, and never sees the user's password.
    let manages_keys = !repositories.iter().all(Repository::is_append_only);
    let order = Order::Prepare(Preparation {
        user_password: if manages_keys { target.user_password() } else { muster_types::Redacted::new(String::new()) },
        former_passwords: groups
            .filter(|_| manages_keys)
            .map(|it| (it.to_string(), target.former_passwords(it)))
            .collect(),
        known: repositories.iter().filter_map(id_of).collect(),
        may_create: occasion == Occasion::Setup,
        host_key: server.as_ref().and_then(|server| record.host_keys.get(server)).cloned(),
    });

    run.hold.check()?;
    let phase = if occasion == Occasion::Setup { Phase::Ready } else { Phase::Configuring };
    let (messages, result) = in_run(run, &node.name, phase, &order).await;
    let since = Timestamp::now();
    BackupRecord::update(run.config, cluster, |record| {
        for message in &messages {
            let Message::Prepared { group, id, host_key } = message else { continue };
            for repository in repositories.iter().filter(|repository| repository.group == *group) {
                let new = KnownRepository { id: id.clone(), since, password: String::new() };
                let known = record.repositories.entry(key_of(repository, &node.name)).or_insert(new);
                known.password = digest_of(repository);
            }
            if let Some((server, key)) = server.clone().zip(host_key.clone()) {
                record.host_keys.entry(server).or_insert(key);
            }
        }
    })?;
    Ok(result)
}
