//! Renders the hooks for one node.

use std::sync::Arc;

use muster_doc::template::Value;
use muster_types::NodeName;

use crate::context::{Asked, ClusterView, NodeValue, noting};
use crate::group::PreparedHook;
use crate::{Compiled, Hook, HookKind, Member, Members, NodeValues, RenderFault};

impl Compiled {
    /// The hooks of a node, which may also be one that is to be removed, in the order of its recipes. A node whose group is not
    /// in the file has none.
    pub fn hooks(&self, name: &NodeName, kind: HookKind, members: &Members) -> Result<Vec<Hook>, RenderFault> {
        let (hooks, Asked { missing, .. }) = noting(|| self.hooks_in(name, kind, &self.view(members)));
        if missing.is_empty() { hooks } else { Err(RenderFault::Waiting(missing)) }
    }

    fn hooks_in(&self, name: &NodeName, kind: HookKind, view: &Arc<ClusterView>) -> Result<Vec<Hook>, RenderFault> {
        let Some(node) = view.node(name.as_str()).cloned().or_else(|| self.gone(name, view)) else {
            return Ok(Vec::new());
        };
        let Some(group) = self.groups.get(&node.group) else { return Ok(Vec::new()) };
        let render = |hook: &PreparedHook| {
            // No secrets, since the command of a hook is visible in process lists.
            let scope = Value::from_object(self.scope(Arc::clone(&node), group, hook.recipe, view).without_secrets());
            let command = self.templates.render(&hook.command, &scope, &self.sources);
            let command = command.map_err(|found| RenderFault::Bad(self.without_secrets(found)))?;
            let on = match (&hook.on, &group.recipes[hook.recipe].origin) {
                (Some(role), Some(origin)) => {
                    let groups = view.of_role(&origin.recipe, role);
                    let nodes = groups.iter().flat_map(|group| &group.nodes).filter(|node| node.has_joined());
                    nodes.map(|node| node.name.clone()).collect()
                }
                _ => vec![name.clone()],
            };
            Ok(Hook {
                on,
                each: hook.each,
                command: command.as_str().unwrap_or_default().to_owned(),
                timeout: hook.timeout,
            })
        };
        let hooks = group.hooks.iter().filter(|hook| hook.kind == kind).map(render);
        // A template switches its hook off by rendering to nothing.
        hooks.filter(|hook| !hook.as_ref().is_ok_and(|hook: &Hook| hook.command.trim().is_empty())).collect()
    }

    /// A node that is no longer a member.
    fn gone(&self, name: &NodeName, view: &ClusterView) -> Option<Arc<NodeValue>> {
        let group = self.spec.group_of(name)?;
        let member =
            Member { group: group.name.clone(), addresses: Vec::new(), facts: None, values: NodeValues::default() };
        Some(Arc::new(NodeValue::new(name.clone(), &member, view)))
    }
}
