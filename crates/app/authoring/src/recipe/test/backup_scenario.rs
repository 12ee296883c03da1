//! Runs the scenario `backup`: it backs up a cluster that is in use, loses all its machines, and restores them.

use std::io::{self, Write as _};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_app::error::Failure;
use muster_doc::Tree;
use muster_recipe::Recipe;
use muster_store::NodeRecord;
use muster_types::DataKind;

use super::{Step, Trial};
use crate::recipe::test_plan::TestPlan;

/// The group that is added to the cluster of the test, and stores the backups.
pub(super) const TARGET: &str = "backup-target";

/// The name of the secret, and of its file.
const PASSWORD: &str = "backup_password";

/// For a test whose groups name no image, since the target needs systemd.
const IMAGE: &str = "debian-12";

/// Without data, or without a command that reads it, any restore would pass.
pub(super) fn check(recipe: &Recipe, plan: &TestPlan) -> Result<(), Failure> {
    let parts = std::iter::once(&recipe.common).chain(recipe.roles.values());
    if parts.flat_map(|part| part.data.values()).all(|data| data.kind == DataKind::Disposable) {
        let message = format!("the recipe `{}` has no lasting data for the scenario `backup`", recipe.name);
        return Err(Failure::usage(message, "declare it, as in `data: { uploads: { paths: /srv/uploads } }`"));
    }
    let writes = !plan.write.is_empty() || !plan.backup.write.is_empty();
    let reads = !plan.verify.is_empty() || !plan.backup.verify.is_empty();
    if !writes || !reads {
        let message = format!("the test of `{}` stores or reads no data for the scenario `backup`", recipe.name);
        return Err(Failure::usage(message, "add `write` and `verify` under `test`"));
    }
    Ok(())
}

/// Adds the target and the key `backup` to a cluster file, and writes their password into the file's folder.
pub(super) fn with_backups(cluster: &Tree, folder: &Path) -> io::Result<Tree> {
    let mut file = fs_err::OpenOptions::new().create_new(true).write(true).mode(0o600).open(folder.join(PASSWORD))?;
    write!(file, "{:032x}", rand::random::<u128>())?;

    let span = cluster.span;
    let groups = cluster.get("groups").and_then(Tree::as_map).unwrap_or_default();
    let image = groups.iter().find_map(|(_, group)| group.get("image").cloned());
    let target = Tree::map([("image", image.unwrap_or_else(|| Tree::text(IMAGE, span)))], span);
    let to = Tree::text(format!("node://{TARGET}-1/srv/backups"), span);
    let added = [
        ("secrets", Tree::map([(PASSWORD, Tree::text(format!("file:{PASSWORD}"), span))], span)),
        ("backup", Tree::map([("to", to), ("password", Tree::text(PASSWORD, span))], span)),
        ("groups", Tree::map([(TARGET, target)], span)),
    ];
    Ok(cluster.merged(&Tree::map(added, span)))
}

impl Trial<'_> {
    pub(super) async fn back_up_and_restore(&self) -> Step {
        let checks = &self.plan.backup;
        self.ensure_target().await?;
        self.eventually(&checks.write).await?;
        self.eventually(&checks.verify).await?;

        let load = if checks.load.is_empty() { &self.plan.load } else { &checks.load };
        let (saved, loaded) = self.repeat_during(load, self.muster(&["data", "backups", "run"])).await;
        saved.and(loaded)?;
        self.muster(&["data", "backups", "test"]).await?;

        let mut sources = self.nodes().await?;
        sources.retain(|node| node.group.as_str() != TARGET);
        self.context.reporter.notice(&format!("{}: deleting all machines but that of {TARGET}-1", self.cluster));
        self.delete_machines(&sources).await.map_err(|failure| failure.message())?;
        self.restore(&sources).await?;

        // Backups must go on after a restore.
        self.muster(&["data", "backups", "run"]).await?;
        if checks.change.is_empty() {
            return Ok(());
        }
        self.eventually(&checks.change).await?;
        self.restore(&sources).await
    }

    /// The other scenarios must not see the target, so the cluster has it from the start only if this one runs alone.
    async fn ensure_target(&self) -> Step {
        if self.groups.iter().any(|group| group.name.as_str() == TARGET) {
            return Ok(());
        }
        self.muster(&["down"]).await?;
        self.write_file(&with_backups(&self.plan.cluster, self.folder).map_err(|error| error.to_string())?)?;
        self.create().await
    }

    /// Goes to the provider, since a command would first make a backup, or let the members copy their data to each other.
    #[expect(clippy::disallowed_methods, reason = "it imitates the loss of machines, which no plan precedes")]
    async fn delete_machines(&self, nodes: &[NodeRecord]) -> Result<(), Failure> {
        let opened = self.context.open(Some(&self.cluster)).await?;
        for machine in nodes.iter().filter_map(|node| node.machine.as_ref()) {
            opened.providers.destroy_stray(machine).await?;
        }
        Ok(())
    }

    async fn restore(&self, nodes: &[NodeRecord]) -> Step {
        let has_data = |node: &&NodeRecord| node.data.claims.values().any(|claim| claim.kind != DataKind::Disposable);
        let names: Vec<&str> = nodes.iter().filter(has_data).map(|node| node.name.as_str()).collect();
        let allowed = format!("--allow-destroy={}", names.join(","));
        self.muster(&["up", &self.file, "--restore", "*", &allowed]).await?;

        self.eventually(&self.plan.backup.verify).await?;
        self.verify().await
    }
}
