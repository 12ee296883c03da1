//! Builds images with the agent and with packages, on a temporary instance.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_aws::Xml;
use muster_cloud::SshAccess;
use muster_doc::Tree;
use muster_provider::{
    Account as _, AgentUpdate as _, BuildProgress, BuiltImage, Credentials, Documents, ImageBuilder, ImageContent,
    ImageContext, ImageId, ImageRequest, MachineExpiry as _, MachineRequest, OpenContext, PowerOff as _, Provider as _,
    ProviderError, Size, Tags,
};
use muster_ssh::install::FUNCTIONS;
use muster_stdx::{Backoff, FileLock, LockMode};
use muster_types::{ClientToken, MachineId, NodeName, Redacted, Timestamp};

use crate::catalog::{BASE_TAG, PACKAGES_TAG, VERSION, image_name, packages_of};
use crate::instances::{AGENT_TAG, has_ended};
use crate::notes::short;
use crate::provider::Ec2Provider;
use crate::query::{Query, tags_of};
use crate::{Ec2Factory, Result};

const OPERATION: &str = "build the image";
/// After this, the instance terminates itself.
const BUILD_TIMEOUT: Duration = Duration::from_hours(1);
/// Begins the scope and the folder of each build.
const BUILD: &str = "image-";
/// On built images: the computer and the cache folder that they were built from, as a scope.
const BUILDER_TAG: &str = "muster.builder";
const TAG_LENGTH_MAX: usize = 256;

pub(crate) struct Ec2ImageBuilder {
    pub(crate) factory: Ec2Factory,
    pub(crate) context: ImageContext,
    pub(crate) documents: Documents,
}

struct Build<'a> {
    provider: &'a Ec2Provider,
    access: &'a SshAccess,
    request: &'a ImageRequest,
    builder: &'a str,
    progress: &'a (dyn Fn(BuildProgress) + Send + Sync),
}

impl Ec2ImageBuilder {
    fn folder(&self) -> PathBuf {
        self.context.cache_dir.join("ec2")
    }

    fn open(&self, scope: &str, settings: Option<&Tree>) -> Result<(Ec2Provider, Arc<SshAccess>)> {
        let context = OpenContext {
            scope: scope.to_owned(),
            documents: self.documents.at(scope),
            data_dir: self.folder().join(scope),
            runtime_dir: self.folder(),
            settings: settings.cloned(),
            credentials: Credentials::new(),
            images: self.context.clone(),
        };
        self.factory.provider(context, None)
    }

    /// For calls that create nothing.
    fn account(&self, settings: Option<&Tree>) -> Result<Ec2Provider> {
        Ok(self.open("images", settings)?.0)
    }

    /// `None` while another process is building it.
    fn lock(&self, scope: &str) -> Result<Option<FileLock>> {
        let path = self.folder().join(format!("lock-{scope}"));
        let file = muster_stdx::create_private_dir(&self.folder()).and_then(|()| muster_stdx::append_private(&path));
        let file = file.map_err(|error| ProviderError::permanent(OPERATION, error.to_string()))?;
        Ok(FileLock::try_acquire(file, LockMode::Exclusive).ok().flatten())
    }
}

async fn existing(provider: &Ec2Provider, request: &ImageRequest) -> Result<Option<Xml>> {
    let settings = &provider.region.settings;
    let architecture = provider.catalog.types(settings, &Size::default()).await?[0].architecture;
    let built = provider.catalog.built(image_name(settings, request.image.as_deref()), architecture).await?;
    Ok(built.into_iter().rfind(|image| !request.refresh && packages_of(image) == request.content.packages))
}

/// Removes the instance of a build, and what was created for it.
#[expect(clippy::disallowed_methods, reason = "the provider removes its own scope")]
async fn clean_up(provider: &Ec2Provider) -> Result<()> {
    provider.firewall.prepare_removal().await?;
    provider.region.purge(provider.region.scope.id()).await?;
    provider.region.scope.forget()
}

impl Build<'_> {
    fn step(&self, step: &str) {
        (self.progress)(BuildProgress { step: step.to_owned(), detail: String::new() });
    }

    async fn run(&self) -> Result<Xml> {
        self.step("starting a temporary machine");
        self.provider.expiry.make_temporary();
        self.provider.expire_at(Some(Timestamp::now() + BUILD_TIMEOUT)).await?;
        let id = self.provider.create(&self.machine().await?).await?.id;
        self.provider.wait_running(&id).await?;
        self.step(&format!("installing the agent and {} packages", self.request.content.packages.len()));
        self.provider.update_agent(&id).await?;
        let packages: Vec<String> =
            self.request.content.packages.iter().map(|name| muster_types::shell::quote(name)).collect();
        let script = format!("set -- {}\n{FUNCTIONS}{}", packages.join(" "), include_str!("image_builder.sh"));
        let output = self.access.root(&id).await?.run(&script).await;
        output.and_then(muster_ssh::Output::text).map_err(|error| error.for_provider(OPERATION))?;
        self.step("stopping the machine");
        self.provider.stop(&id).await?;
        self.step("waiting for EC2 to copy its disk, which takes some minutes");
        self.image_of(&id).await
    }

    async fn machine(&self) -> Result<MachineRequest> {
        let Ec2Provider { catalog, region, .. } = self.provider;
        let architecture = catalog.types(&region.settings, &Size::default()).await?[0].architecture;
        let base = catalog.base(self.base(), architecture).await?;
        // Spot instances cannot be stopped.
        let settings = serde_json::json!({ "image": base.text("imageId"), "spot": false }).to_string();
        Ok(MachineRequest {
            name: NodeName::new("build-1").expect("it is a name"),
            token: ClientToken::new(format!("{}-{}", region.scope.id(), Timestamp::now().as_nanosecond())),
            tags: Tags::new(),
            image: None,
            size: Size::default(),
            content: ImageContent::default(),
            shared_folders: BTreeSet::new(),
            host_folders: Vec::new(),
            settings: muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", &settings).0,
            // It belongs to no cluster, so its agent refuses to start.
            user_data: Redacted::new("{}".to_owned()),
        })
    }

    fn base(&self) -> &str {
        image_name(&self.provider.region.settings, self.request.image.as_deref())
    }

    fn tags(&self) -> Tags {
        let mut lists: Vec<String> = Vec::new();
        for package in &self.request.content.packages {
            match lists.last_mut().filter(|list| list.len() + package.len() < TAG_LENGTH_MAX) {
                Some(list) => list.extend([" ", package]),
                None => lists.push(package.clone()),
            }
        }
        let mut tags = self.provider.region.settings.tags.clone();
        tags.extend(
            [(BASE_TAG, self.base()), (AGENT_TAG, VERSION), (BUILDER_TAG, self.builder)]
                .map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
        tags.extend(lists.into_iter().zip(1..).map(|(list, number)| (format!("{PACKAGES_TAG}{number}"), list)));
        tags
    }

    async fn image_of(&self, id: &MachineId) -> Result<Xml> {
        let (api, name, tags) = (&self.provider.region.api, format!("muster-{VERSION}-{id}"), self.tags());
        let query = Query::new("CreateImage").with("InstanceId", id).with("Name", &name);
        match api.call(&query.tagging("image", &tags).tagging("snapshot", &tags)).await {
            Err(error) if error.code != "InvalidAMIName.Duplicate" => return Err(error.into()),
            _ => {}
        }
        let mut backoff = Backoff::from_millis(1000, 15_000);
        loop {
            let image = api
                .items(&own("DescribeImages").filter("name", &[&name]), "imagesSet")
                .await?
                .pop()
                .unwrap_or_default();
            match image.text("imageState") {
                "available" => return Ok(image),
                "" | "pending" => _ = backoff.wait().await,
                state => {
                    return Err(ProviderError::permanent(
                        OPERATION,
                        format!("{state}: {}", image.text("stateReason/message")),
                    ));
                }
            }
        }
    }
}

fn own(action: &'static str) -> Query {
    Query::new(action).with("Owner.1", "self").filter("tag-key", &[BASE_TAG])
}

/// `None` for an image that Muster has not built.
fn described(image: &Xml) -> Option<BuiltImage> {
    let sizes_gib =
        image.items("blockDeviceMapping").iter().filter_map(|disk| disk.text("ebs/volumeSize").parse::<u64>().ok());
    Some(BuiltImage {
        id: ImageId(image.text("imageId").to_owned()),
        image: tags_of(image).remove(BASE_TAG)?,
        packages: packages_of(image),
        bytes: sizes_gib.sum::<u64>() << 30,
        built_at: image.text("creationDate").parse().unwrap_or(Timestamp::UNIX_EPOCH),
        used_by: Vec::new(),
        base_of: Vec::new(),
    })
}

#[async_trait]
impl ImageBuilder for Ec2ImageBuilder {
    async fn is_built(&self, request: &ImageRequest) -> Result<bool> {
        Ok(existing(&self.account(request.settings.as_ref())?, request).await?.is_some())
    }

    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>> {
        let account = self.account(request.settings.as_ref())?.region;
        let region = &account.api.region;
        let scope =
            format!("{BUILD}{}", &short(&format!("{region} {:?} {:?}", request.image, request.content.packages))[..8]);
        let (provider, access) = self.open(&scope, request.settings.as_ref())?;
        let build = Build { provider: &provider, access: &access, request, builder: account.scope.id(), progress };
        let _lock = loop {
            if let Some(lock) = self.lock(&scope)? {
                break lock;
            }
            build.step("waiting for another command that builds it");
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        if provider.region.is_used()? {
            build.step("removing the machine of an interrupted build");
            clean_up(&provider).await?;
        }
        if let Some(image) = existing(&provider, request).await? {
            return Ok(described(&image));
        }
        let built = tokio::time::timeout(BUILD_TIMEOUT, Box::pin(build.run())).await;
        build.step("removing the temporary machine");
        let cleaned = clean_up(&provider).await;
        let image = built.map_err(|_| ProviderError::permanent(OPERATION, "it was not finished within an hour"))??;
        cleaned.map(|()| described(&image))
    }

    async fn list(&self) -> Result<Vec<BuiltImage>> {
        let region = self.account(None)?.region;
        let found = region.api.items(&own("DescribeImages"), "imagesSet").await?;
        let mut images: Vec<BuiltImage> = found.iter().filter_map(described).collect();
        for image in &mut images {
            let users = region.api.instances(Query::new("DescribeInstances").filter("image-id", &[&image.id])).await?;
            image.used_by =
                users.iter().filter(|user| !has_ended(user)).map(|user| user.text("instanceId").to_owned()).collect();
        }
        Ok(images)
    }

    async fn remove(&self, id: &ImageId) -> Result<()> {
        let Some(image) = self.list().await?.into_iter().find(|image| image.id == *id) else { return Ok(()) };
        if !image.used_by.is_empty() {
            let message = format!("{id} is used by {}", image.used_by.join(", "));
            return Err(ProviderError::permanent("remove the image", message).hint("remove those machines first"));
        }
        // One call, so that an interruption cannot leave the snapshots behind.
        let query = Query::new("DeregisterImage").with("ImageId", id).with("DeleteAssociatedSnapshots", true);
        let answer = self.account(None)?.region.api.call(&query).await?;
        match answer.items("deleteSnapshotResultSet").iter().find(|result| result.text("returnCode") != "success") {
            None => Ok(()),
            Some(kept) => {
                let message = format!("its snapshot {} stays: {}", kept.text("snapshotId"), kept.text("returnCode"));
                Err(ProviderError::permanent("remove the image", message).hint("delete it in the console of EC2"))
            }
        }
    }

    /// Colleagues share the account, so only images that were built from here.
    async fn unused(&self) -> Result<Vec<BuiltImage>> {
        let region = self.account(None)?.region;
        let mut built = region.api.items(&own("DescribeImages"), "imagesSet").await?;
        built.retain(|image| tags_of(image).get(BUILDER_TAG).is_some_and(|builder| builder == region.scope.id()));
        let mut unused = self.list().await?;
        unused.retain(|image| image.used_by.is_empty() && built.iter().any(|own| own.text("imageId") == image.id.0));
        Ok(unused)
    }

    async fn prune(&self) -> Result<Vec<BuiltImage>> {
        let entries = fs_err::read_dir(self.folder()).into_iter().flatten().flatten();
        let scopes: BTreeSet<String> = entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .chain(self.documents.names()?.iter().filter_map(|name| Some(name.split_once('/')?.0.to_owned())))
            .filter(|name| name.starts_with(BUILD))
            .collect();
        for scope in scopes {
            if let Some(_lock) = self.lock(&scope)? {
                clean_up(&self.open(&scope, None)?.0).await?;
            }
        }
        let unused = self.unused().await?;
        for image in &unused {
            self.remove(&image.id).await?;
        }
        Ok(unused)
    }
}
