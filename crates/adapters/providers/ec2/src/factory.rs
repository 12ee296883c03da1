//! Checks the settings in a cluster file, and opens the provider.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use muster_aws::Environment;
use muster_cloud::{Access, AccessSettings, Listing, Scope, SshAccess};
use muster_doc::{Diagnostic, Tree};
use muster_provider::{Documents, Factory, ImageBuilder, ImageContext, OpenContext, Provider, SettingKeys};
use parking_lot::Mutex;

use crate::api::{Transport, VISIBLE_WITHIN};
use crate::bucket::Bucket;
use crate::catalog::Catalog;
use crate::expiry::Expiry;
use crate::firewall::Firewall;
use crate::image_builder::Ec2ImageBuilder;
use crate::instances::Instances;
use crate::provider::Ec2Provider;
use crate::region::Region;
use crate::{Result, settings};

#[derive(Clone)]
pub struct Ec2Factory {
    /// The agent's program, which is this program.
    pub program: PathBuf,
    /// Replaces `~/.ssh/config`.
    pub ssh_config: Option<PathBuf>,
    pub environment: Environment,
}

impl Ec2Factory {
    /// Opens the provider with other ways to the cloud and to its machines, for tests in simulated time.
    pub fn open_with(
        &self,
        context: OpenContext,
        transport: Arc<dyn Transport>,
        access: impl FnOnce(Arc<Listing>) -> Arc<dyn Access>,
    ) -> Result<Arc<dyn Provider>> {
        let provider = self.provider(context, Some(transport))?.0;
        Ok(Arc::new(Ec2Provider { access: access(Arc::clone(&provider.listing)), ..provider }))
    }

    pub(crate) fn provider(
        &self,
        context: OpenContext,
        transport: Option<Arc<dyn Transport>>,
    ) -> Result<(Ec2Provider, Arc<SshAccess>)> {
        let block = context.settings.filter(|block| !block.is_null());
        let settings = block.as_ref().map(|block| settings::merged(Some(block), None)).transpose()?;
        let scope = Scope::open(&context.scope, &context.data_dir, context.documents.clone())?;
        let region = Arc::new(Region::open(scope.clone(), settings, self.environment.clone(), transport)?);
        let listing =
            Listing::new(Arc::new(Instances { region: Arc::clone(&region), ended: Mutex::default() }), VISIBLE_WITHIN);
        let access = AccessSettings {
            scope,
            runtime_dir: context.runtime_dir,
            program: self.program.clone(),
            ssh_config: self.ssh_config.clone(),
            jump: region.settings.jump.clone(),
        };
        let access = Arc::new(SshAccess::new(access, Arc::clone(&listing))?.with_mirror(Bucket::of(&region)));
        let provider = Ec2Provider {
            catalog: Catalog::new(Arc::clone(&region)),
            firewall: Firewall::new(Arc::clone(&region)),
            expiry: Expiry::new(Arc::clone(&region)),
            access: Arc::clone(&access) as Arc<dyn Access>,
            program: self.program.clone(),
            region,
            block,
            listing,
        };
        Ok((provider, access))
    }
}

#[async_trait]
impl Factory for Ec2Factory {
    fn name(&self) -> &'static str {
        "ec2"
    }

    fn works_from_any_machine(&self) -> bool {
        true
    }

    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic> {
        settings::read(block).1
    }

    fn setting_keys(&self) -> SettingKeys {
        settings::KEYS
    }

    fn access_keys(&self) -> &'static [&'static str] {
        &settings::OF_THE_CLUSTER
    }

    fn updatable_keys(&self) -> &'static [&'static str] {
        &["tags", "encrypted", "cpu_credits", "open"]
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>> {
        Ok(Arc::new(self.provider(context, None)?.0))
    }

    /// Only on request: `up` builds none, since images outlive the cluster and cost money.
    fn image_builder(&self, context: ImageContext, documents: Documents) -> Result<Option<Arc<dyn ImageBuilder>>> {
        Ok(Some(Arc::new(Ec2ImageBuilder { factory: self.clone(), context, documents })))
    }
}
