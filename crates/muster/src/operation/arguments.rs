//! Maps the fields of each request to the arguments of its command.

use std::fmt::Display;
use std::path::Path;

use muster_app::paths::plain;
use muster_client::request::{
    AddService, Age, AnyRequest, Apply, ChangeService, ChangeVolume, CopyFiles, Exec, ServiceAction, Source,
    VolumeAction,
};
use muster_controller::files::below;
use muster_types::ClusterName;
use serde::Serialize;

#[derive(Debug, Default)]
pub(super) struct Arguments {
    /// Such as `node drain`.
    pub(super) command: String,
    pub(super) cluster: Option<ClusterName>,
    /// The positional arguments.
    pub(super) targets: Vec<String>,
    pub(super) options: Vec<String>,
    /// What follows `--`.
    program: Vec<String>,
}

/// The name of a variant in JSON, which is that of its subcommand.
fn name_of(action: impl Serialize) -> String {
    serde_json::json!(action).as_str().unwrap_or_default().to_owned()
}

impl Arguments {
    pub(super) fn of(request: &AnyRequest, uploads: Option<&Path>) -> Result<Self, String> {
        Ok(match request {
            AnyRequest::Plan(plan) => Self::of_source("plan", &plan.source, uploads)?.flag("diff", plan.diff),
            AnyRequest::Up(up) => {
                Self::of_source("up", &up.source, uploads)?.option("batch", &up.batch).apply(&up.apply)
            }
            AnyRequest::History(history) => Self::new("history", &history.cluster)
                .targets(history.version)
                .flag("diff", history.diff)
                .option("from", history.from),
            AnyRequest::FindUnmanaged(find) => {
                Self::new("drift", &find.cluster).flag("unmanaged", true).option("entry", &find.entry)
            }
            AnyRequest::Rollback(rollback) => Self::new("rollback", &rollback.cluster)
                .targets(rollback.version)
                .option("limit", &rollback.limit)
                .option("batch", &rollback.batch)
                .apply(&rollback.apply),
            AnyRequest::PlanRollback(plan) => Self::new("rollback", &plan.cluster)
                .targets(plan.version)
                .option("limit", &plan.limit)
                .flag("dry-run", true),
            AnyRequest::Scale(scale) => Self::new("scale", &scale.cluster)
                .targets(scale.groups.iter().map(|(group, count)| format!("{group}={count}")))
                .flag("oldest", scale.remove == Some(Age::Oldest))
                .flag("newest", scale.remove == Some(Age::Newest))
                .apply(&scale.apply),
            AnyRequest::Start(start) => Self::new("start", &start.cluster).apply(&start.apply),
            AnyRequest::Stop(stop) => Self::new("stop", &stop.cluster)
                .option("drain-timeout", &stop.drain_timeout)
                .flag("no-drain", stop.no_drain),
            AnyRequest::Down(down) => Self::new("down", &down.cluster)
                .flag("keep-files", down.keep_files)
                .flag("give-up", down.give_up)
                .flag("delete-backups", down.delete_backups),
            AnyRequest::PlanDown(down) => {
                Self::new("down", &down.cluster).flag("dry-run", true).flag("keep-files", down.keep_files)
            }
            AnyRequest::Extend(extend) => Self::new("extend", &extend.cluster)
                .targets(Some(&extend.by).filter(|by| *by != "forever"))
                .flag("forever", extend.by == "forever"),
            AnyRequest::ChangeNodes(change) => {
                let action = name_of(change.action);
                let deferred = action.strip_suffix("_when_idle");
                Self::new(&format!("node {}", deferred.unwrap_or(&action)), &change.cluster)
                    .flag("when-idle", deferred.is_some())
                    .targets([&change.nodes])
                    .option("batch", &change.batch)
                    .apply(&change.apply)
            }
            AnyRequest::Exec(exec) => Self::of_exec(exec),
            AnyRequest::CopyFiles(copy) => Self::of_copy(copy),
            AnyRequest::AddService(service) => Self::of_new_service(service),
            AnyRequest::ChangeService(change) => Self::of_service(change),
            AnyRequest::ChangeVolume(change) => Self::of_volume(change),
            AnyRequest::RemoveVpnPeer(peer) => Self::new("vpn peer rm", &peer.cluster).targets([&peer.name]),
            AnyRequest::RevokeCertificates(revoke) => Self::new("ca revoke", None)
                .targets([&revoke.ca])
                .targets(&revoke.certificates)
                .option("reason", &revoke.reason),
            AnyRequest::CancelTransfers(cancel) => Self::new("data transfer cancel", None).targets(&cancel.ids),
            // A test has an example of each kind.
            _ => return Err("no command carries out this kind of request".to_owned()),
        })
    }

    fn of_source(command: &str, source: &Source, uploads: Option<&Path>) -> Result<Self, String> {
        let changes_reading = source.name.is_some()
            || [&source.provider, &source.image, &source.node_definitions].iter().any(|value| value.is_some())
            || !source.profiles.is_empty();
        match (source.file.as_deref(), &source.cluster) {
            (Some("-"), _) => return Err("send the cluster file in `files`, and name its path".to_owned()),
            (Some(_), None) => {}
            (None, Some(_)) if !changes_reading => {}
            (None, Some(_)) => {
                return Err("`name`, `provider`, `image`, `profiles` and `node_definitions` need `file`".to_owned());
            }
            _ => return Err("`source` needs either `file` or `cluster`".to_owned()),
        }
        let place = |path: &String| match uploads.filter(|_| path.starts_with('/')) {
            Some(root) => below(root, &plain(Path::new(path))).to_string_lossy().into_owned(),
            None => path.clone(),
        };
        Ok(Self::new(command, source.cluster.as_ref())
            .option("file", source.file.as_ref().map(place))
            .option("node-definitions", source.node_definitions.as_ref().map(place))
            .flag("saved", source.saved)
            .option("name", &source.name)
            .option("provider", &source.provider)
            .option("image", &source.image)
            .option("profile", &source.profiles)
            .option("replace", &source.replace)
            .option("limit", &source.limit)
            .option("restore", &source.restore)
            .option("restore-data", &source.restore_data)
            .flag("new-repository", source.new_repository))
    }

    fn of_exec(exec: &Exec) -> Self {
        Self { program: exec.command.clone(), ..Self::new("exec", &exec.cluster) }
            .targets([&exec.nodes])
            .flag("no-stdin", exec.input.is_none())
            .option("timeout", &exec.timeout)
            .option("user", &exec.user)
            .option("cwd", &exec.cwd)
            .option("parallel", exec.parallel)
    }

    fn of_copy(copy: &CopyFiles) -> Self {
        Self::new("copy", copy.cluster.as_ref())
            .targets(copy.sources.iter().chain([&copy.target]))
            .flag("delete", copy.delete)
            .option("exclude", &copy.exclude)
            .flag("dry-run", copy.dry_run)
            .flag("ignore-times", copy.ignore_times)
            .flag("perms", copy.perms)
            .option("bwlimit", &copy.bwlimit)
            .option("parallel", copy.parallel)
    }

    fn of_new_service(service: &AddService) -> Self {
        let pair = |(name, value): (&String, &String)| format!("{name}={value}");
        Self { program: service.command.clone(), ..Self::new("service add", &service.cluster) }
            .targets([&service.name])
            .option("nodes", &service.nodes)
            .option("user", &service.user)
            .option("cwd", &service.cwd)
            .option("env", service.env.iter().map(pair))
            .option("secret", service.secret_env.iter().map(pair))
            .option("pid-file", &service.pid_file)
            .option("address", &service.address)
            .option("check-port", service.check_port)
            .option("after", &service.after)
            .option("with", &service.with_service)
            .option("apart", &service.apart)
    }

    fn of_service(change: &ChangeService) -> Self {
        let (verb, mode) = match change.action {
            ServiceAction::BeginMaintenance => ("maintenance".to_owned(), Some("on")),
            ServiceAction::EndMaintenance => ("maintenance".to_owned(), Some("off")),
            action => (name_of(action), None),
        };
        Self::new(&format!("service {verb}"), &change.cluster)
            .targets(change.name.iter().chain(&change.nodes))
            .targets(mode)
            .flag("already-off", change.already_off)
    }

    fn of_volume(change: &ChangeVolume) -> Self {
        let ChangeVolume { size, disks, mount, .. } = change;
        let common = Self::new(&format!("volume {}", name_of(change.action)), &change.cluster)
            .targets(&change.name)
            .option("node", &change.node)
            .option("allow-destroy", &change.allow_destroy)
            .flag("no-snapshot", change.no_snapshot)
            .flag("dry-run", change.dry_run);
        // A field that does not apply becomes an argument that the command refuses.
        match change.action {
            VolumeAction::Attach => common.targets(size.iter().chain(disks)).option("mount", mount),
            VolumeAction::Mount => common.targets(mount).option("size", size).option("disk", disks),
            VolumeAction::Grow | VolumeAction::Shrink => {
                common.targets(size).option("remove-disk", disks).option("mount", mount)
            }
            _ => common.option("size", size).option("disk", disks).option("mount", mount),
        }
    }

    fn new<'a>(command: &str, cluster: impl Into<Option<&'a ClusterName>>) -> Self {
        Self { command: command.to_owned(), cluster: cluster.into().cloned(), ..Self::default() }
    }

    fn targets(mut self, targets: impl IntoIterator<Item: Display>) -> Self {
        self.targets.extend(targets.into_iter().map(|target| target.to_string()));
        self
    }

    /// Once for each value.
    fn option(mut self, name: &str, values: impl IntoIterator<Item: Display>) -> Self {
        self.options.extend(values.into_iter().map(|value| format!("--{name}={value}")));
        self
    }

    fn flag(mut self, name: &str, is_set: bool) -> Self {
        self.options.extend(is_set.then(|| format!("--{name}")));
        self
    }

    fn apply(self, apply: &Apply) -> Self {
        self.option("expect-plan", &apply.expect_plan)
            .option("allow-destroy", &apply.allow_destroy)
            .option("expires", &apply.expires)
            .option("parallel", apply.parallel)
            .option("drain-timeout", &apply.drain_timeout)
            .flag("no-drain", apply.no_drain)
            .flag("no-backup", apply.no_backup)
    }

    /// The whole command line, without the cluster. No value can become an option.
    pub(super) fn words(&self) -> Result<Vec<&str>, String> {
        if let Some(target) = self.targets.iter().find(|target| target.starts_with('-')) {
            return Err(format!("`{target}` may not begin with `-`"));
        }
        let mut words: Vec<&str> = std::iter::once("muster").chain(self.command.split(' ')).collect();
        words.extend(self.options.iter().chain(&self.targets).map(String::as_str));
        if !self.program.is_empty() {
            words.extend(std::iter::once("--").chain(self.program.iter().map(String::as_str)));
        }
        Ok(words)
    }
}
