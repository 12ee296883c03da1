//! The scenarios for recipes that declare data.

use std::process::Stdio;

use muster_app::code::ErrorCode;
use muster_doc::{Node, Tree, emit};
use muster_engine::compile::DesiredNode;
use serde_json::Value;

use super::{Step, Trial};

impl Trial<'_> {
    pub(super) async fn replace_while_stopped(&self) -> Step {
        for node in self.with_data.iter().filter(|node| node.keep) {
            let (name, allowed) = (node.name.as_str(), format!("--allow-destroy={}", node.name));
            self.muster(&["stop"]).await?;
            self.refused(&["node", "replace", name, "--no-drain"], &allowed).await?;
            let replace = ["node", "replace", name, "--no-drain", &allowed];
            let token = async || {
                Ok::<_, String>(
                    self.nodes().await?.into_iter().find(|found| found.name == node.name).map(|found| found.token),
                )
            };
            let before = token().await?;
            // It is refused for replicated data, and the new node may not become ready without the others.
            let error = self.error_of(&replace).await?;
            let is_replaced = token().await? != before;
            if !is_replaced && error["cause"] != ErrorCode::ProtectedData.as_str() {
                return Err(format!(
                    "{name} has kept its machine: {}",
                    error["message"].as_str().unwrap_or("no error")
                ));
            }
            self.muster(&["up", &self.file]).await?;
            if !is_replaced {
                self.muster(&["node", "replace", name, &allowed]).await?;
            }
            if self.plan.loses_data.iter().any(|group| group == node.group.as_str()) {
                self.eventually(&self.plan.write).await?;
            }
            self.verify().await?;
        }
        Ok(())
    }

    pub(super) async fn refuse_foreign_data(&self) -> Step {
        let is_written =
            |node: &&DesiredNode| self.plan.foreign_write.iter().any(|probe| probe.on == node.name.as_str());
        let nodes: Vec<&DesiredNode> = self.with_data.iter().filter(is_written).collect();
        if nodes.is_empty() || self.plan.foreign_verify.is_empty() {
            return Err(
                "`test` needs `foreign_write` on the first node of a group with data, and `foreign_verify`".to_owned()
            );
        }
        let foreign = self.foreign();
        fs_err::write(&foreign.file, foreign.without_recipes(&nodes)).map_err(|error| error.to_string())?;
        foreign.muster(&["up", &foreign.file]).await?;
        foreign.eventually(&self.plan.foreign_write).await?;
        for node in nodes {
            foreign.refused(&["up", &self.file, "--name", &foreign.cluster], &format!("{}: data ", node.name)).await?;
        }
        foreign.eventually(&self.plan.foreign_verify).await?;
        foreign.muster(&["plan", "--detailed-exitcode", &foreign.file]).await
    }

    pub(super) async fn remove_foreign_cluster(&self) {
        let foreign = self.foreign();
        if std::path::Path::new(&foreign.file).exists()
            && let Err(reason) = foreign.muster(&["down"]).await
        {
            self.context.reporter.warning(&reason);
        }
    }

    /// A second cluster, so that `--keep` leaves the first one.
    fn foreign(&self) -> Self {
        let file = std::path::Path::new(&self.file).with_file_name("foreign.yaml").display().to_string();
        Self { cluster: self.cluster.replacen("test", "used", 1), file, ..self.clone() }
    }

    /// A cluster file with these nodes and their packages.
    fn without_recipes(&self, nodes: &[&DesiredNode]) -> String {
        let span = self.plan.cluster.span;
        let groups = nodes.iter().filter_map(|node| {
            let mut entries = self.plan.cluster.get("groups")?.get(node.group.as_str())?.as_map()?.to_vec();
            entries
                .retain(|(key, _)| ["image", "size", "mounts", super::DEFAULT_PROVIDER].contains(&key.text.as_str()));
            let packages = Tree::seq(node.packages.iter().map(|name| Tree::text(name, span)).collect(), span);
            let installed = Tree::map([("cloud_init", Tree::map([("packages", packages)], span))], span);
            Some((node.group.as_str(), Tree { node: Node::Map(entries), span }.merged(&installed)))
        });
        emit(&Tree::map([("cluster", Tree::text(&self.cluster, span)), ("groups", Tree::map(groups, span))], span))
    }

    /// The field `error` that a command prints with `--json`; null if it has succeeded.
    async fn error_of(&self, args: &[&str]) -> Result<Value, String> {
        self.context.reporter.notice(&format!("{}: muster {}", self.cluster, args.join(" ")));
        let mut command = self.command(args);
        let output = async { self.spawn(command.arg("--json").stderr(Stdio::null()))?.wait_with_output().await };
        let output = output.await.map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        Ok(serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()["error"].clone())
    }

    /// The command must fail with this text in its output.
    pub(super) async fn refused(&self, args: &[&str], expected: &str) -> Step {
        match self.muster(args).await {
            Ok(()) => Err(format!("`muster {}` was not refused", args.join(" "))),
            // The first line repeats the command.
            Err(output) if output.split_once('\n').is_some_and(|(_, said)| said.contains(expected)) => Ok(()),
            Err(output) => Err(format!("`{expected}` is missing in this refusal: {output}")),
        }
    }
}
