//! Launches the instance for a request exactly once, with other instance types and zones where capacity is missing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_aws::Xml;
use muster_cloud::{CloudMachine, Extras, NAME_TAG, OPEN_TAG, TOKEN_TAG};
use muster_provider::{MachineBatch, MachineRequest, ProviderError, Tags};

use crate::Result;
use crate::api::{Answer, until_visible};
use crate::catalog::is_burstable;
use crate::errors::ApiError;
use crate::expiry::{self, EXPIRES_TAG};
use crate::firewall::is_new_group;
use crate::instances::{AGENT_TAG, CREDITS_TAG, ENCRYPTED_TAG, SPOT_TAG, has_ended, machine};
use crate::notes::{UNSEEN_MACHINE, short};
use crate::provider::Ec2Provider;
use crate::query::{Query, tags_of};
use crate::settings::Settings;

const USER_DATA_BYTES_MAX: usize = 16 << 10;
/// How many earlier instances of a token may turn out to have ended.
const ENDED_MAX: usize = 3;
/// Exists if the cluster has ever ordered a spot instance.
pub(crate) const SPOT_NOTE: &str = "spot";

/// One way to run a machine.
pub(crate) struct Launch<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) instance_type: &'a str,
    pub(crate) image: &'a Xml,
    pub(crate) subnet: &'a Xml,
    pub(crate) groups: Vec<String>,
    pub(crate) tags: Tags,
    /// Whether the instance is terminated when it powers itself off.
    pub(crate) is_temporary: bool,
}

impl Ec2Provider {
    /// Each alternative needs a client token of its own. The number of the current one is stored, and grows only when EC2 has
    /// refused it. So a repeated request continues with the only token that may have an instance.
    pub(crate) async fn launch(&self, request: &MachineRequest) -> Result<CloudMachine> {
        let settings = &self.settings_of(request.settings.as_ref())?;
        let batch = batch_of(request);
        let types = self.catalog.types(settings, &request.size).await?;
        let subnets = self.catalog.subnets(settings).await?;
        let user_data = self.prepare(request, settings).await?;
        let (notes, token) = (&self.region.notes, short(request.token.as_str()));
        let (attempt_note, unseen_note) = (format!("attempt-{token}"), format!("{UNSEEN_MACHINE}{token}"));
        let mut attempt: usize = notes.get(&attempt_note).and_then(|text| text.parse().ok()).unwrap_or(0);
        let (alternatives, mut refused) = (types.len() * subnets.len(), Vec::new());
        for _ in 0..alternatives + ENDED_MAX {
            let (kind, subnet) = (&types[attempt % alternatives / subnets.len()], &subnets[attempt % subnets.len()]);
            let image = &self.catalog.image(settings, &batch, kind.architecture).await?;
            let own = self.catalog.security_groups(settings, subnet.text("vpcId")).await?;
            let mut groups: Vec<String> = own.iter().map(|group| group.text("groupId").to_owned()).collect();
            groups.extend(self.firewall.groups(settings, subnet.text("vpcId")).await?);
            let tags = self.tags_for(request, settings, image)?;
            let is_temporary = self.expiry.is_temporary();
            let launch = Launch { settings, instance_type: &kind.name, image, subnet, groups, tags, is_temporary };
            notes.mark(&unseen_note)?;
            match self.run(launch.query().with("UserData", &user_data), &format!("{token}-{attempt}")).await {
                Ok(Some(instance)) => {
                    notes.complete(&unseen_note, instance.text("instanceId"))?;
                    return self.accept(&instance, launch.tags).await;
                }
                Ok(None) => attempt += alternatives,
                Err(error) if error.is_refusal() => {
                    notes.clear(&unseen_note);
                    if !error.lacks_capacity() {
                        return Err(error.into());
                    }
                    refused.push(format!("{} in {} ({})", kind.name, subnet.text("availabilityZone"), error.code));
                    if refused.len() == alternatives {
                        notes.set(&attempt_note, &(attempt + 1).to_string())?;
                        return Err(ProviderError {
                            message: format!("no capacity for {}", refused.join(", ")),
                            ..error.error
                        });
                    }
                    attempt += 1;
                }
                Err(error) => return Err(error.into()),
            }
            notes.set(&attempt_note, &attempt.to_string())?;
        }
        Err(ProviderError::permanent("create", "each new instance has ended at once")
            .hint("the console of EC2 shows why"))
    }

    /// Stores what later commands need to know, and returns the encoded user data.
    async fn prepare(&self, request: &MachineRequest, settings: &Settings) -> Result<String> {
        self.region.remember().await?;
        self.remember_tag_keys(&settings.tags)?;
        if settings.spot && self.region.notes.get(SPOT_NOTE).is_none() {
            self.region.notes.mark(SPOT_NOTE)?;
        }
        let user_data = self.access.user_data(request, &Extras { script: expiry::SCRIPT.to_owned() }).await?;
        if user_data.len() > USER_DATA_BYTES_MAX {
            let message = format!("the user data has {} bytes, and EC2 allows {USER_DATA_BYTES_MAX}", user_data.len());
            return Err(ProviderError::permanent("create", message).hint("report this as a bug"));
        }
        Ok(STANDARD.encode(user_data))
    }

    fn tags_for(&self, request: &MachineRequest, settings: &Settings, image: &Xml) -> Result<Tags> {
        let cluster = self.region.scope.id().rsplit_once('-').unwrap_or_default().0;
        let own = [
            ("Name", (!settings.is_occopus).then(|| format!("{cluster} {}", request.name))),
            (NAME_TAG, Some(request.name.to_string())),
            (TOKEN_TAG, Some(request.token.to_string())),
            (AGENT_TAG, tags_of(image).remove(AGENT_TAG)),
            (SPOT_TAG, settings.spot.then(|| "true".to_owned())),
            (ENCRYPTED_TAG, self.region.encrypts(settings).then(|| "true".to_owned())),
            (CREDITS_TAG, settings.cpu_credits.map(str::to_owned)),
            (OPEN_TAG, settings.open.name()),
            (EXPIRES_TAG, self.expiry.for_new_machine()?),
        ];
        let own = own.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        Ok(request.tags.clone().into_iter().chain(own).chain(self.region.tags()).chain(settings.tags.clone()).collect())
    }

    /// `None`: the instance of this token has ended.
    async fn run(&self, query: Query, token: &str) -> Answer<Option<Xml>> {
        let api = &self.region.api;
        let is_early =
            |error: &ApiError| is_new_group(error) || error.error.message.contains("no associated IAM Roles");
        let instance = match api.call_while(&query.with("ClientToken", token), is_early).await {
            Ok(reservation) => reservation.items("instancesSet").first().cloned(),
            Err(error) if error.code == "IdempotentInstanceTerminated" => return Ok(None),
            // The first request had an older image or another expiry.
            Err(error) if error.code == "IdempotentParameterMismatch" => None,
            Err(error) => return Err(error),
        };
        let (mut instance, mut backoff) = (instance, until_visible());
        while instance.is_none() && backoff.wait().await {
            let found = api.instances(Query::new("DescribeInstances").filter("client-token", &[token])).await;
            // An error here does not mean that the launch was refused.
            let found = found.map_err(|error| ApiError { code: String::new(), ..error })?;
            instance = found.into_iter().find(|instance| instance.text("clientToken") == token);
        }
        Ok(instance.filter(|instance| !has_ended(instance)))
    }

    async fn accept(&self, instance: &Xml, wanted: Tags) -> Result<CloudMachine> {
        let mut tags = tags_of(instance);
        if !tags.contains_key(TOKEN_TAG) {
            // Some clouds ignore tags in the request.
            let query = Query::new("CreateTags").with("ResourceId.1", instance.text("instanceId")).tags("Tag", &wanted);
            self.region.api.call_while(&query, ApiError::is_not_found).await?;
            tags = wanted;
        }
        machine(instance, tags).ok_or_else(|| ProviderError::temporary("create", "the new instance lacks its tags"))
    }
}

fn batch_of(request: &MachineRequest) -> MachineBatch {
    let MachineRequest { image, size, content, shared_folders, settings, .. } = request.clone();
    MachineBatch { count: 1, image, size, packages: content.packages, shared_folders, settings }
}

impl Launch<'_> {
    pub(crate) fn query(&self) -> Query {
        let Self { settings, tags, .. } = self;
        let mut query = Query::new("RunInstances")
            .with("MinCount", 1)
            .with("MaxCount", 1)
            .with("ImageId", self.image.text("imageId"))
            .with("InstanceType", self.instance_type)
            .with_some("KeyName", settings.key_name.as_ref())
            .tagging("instance", tags)
            .tagging("volume", tags)
            .tagging("network-interface", tags);
        if let Some(profile) = &settings.instance_profile {
            query = query.with(
                if profile.starts_with("arn:") { "IamInstanceProfile.Arn" } else { "IamInstanceProfile.Name" },
                profile,
            );
        }
        if !settings.is_occopus {
            // Containers on the machine need the second hop.
            query =
                query.with("MetadataOptions.HttpTokens", "required").with("MetadataOptions.HttpPutResponseHopLimit", 2);
        }
        if tags.contains_key(EXPIRES_TAG) {
            query = query.with("MetadataOptions.InstanceMetadataTags", "enabled");
        }
        if self.is_temporary {
            query = query.with("InstanceInitiatedShutdownBehavior", "terminate");
        }
        if is_burstable(self.instance_type) {
            query = query.with_some("CreditSpecification.CpuCredits", settings.cpu_credits);
        }
        if settings.spot {
            // A persistent request would start another instance for each one that is terminated.
            query = query
                .with("InstanceMarketOptions.MarketType", "spot")
                .with("InstanceMarketOptions.SpotOptions.SpotInstanceType", "one-time")
                .with_some("InstanceMarketOptions.SpotOptions.MaxPrice", settings.max_price)
                .tagging("spot-instances-request", tags);
        }
        self.with_disks(self.with_network(query))
    }

    fn with_network(&self, query: Query) -> Query {
        let subnet = self.subnet.text("subnetId");
        let Some(public) = self.settings.public_ip else {
            return query.with("SubnetId", subnet).list("SecurityGroupId", &self.groups);
        };
        query
            .with("NetworkInterface.1.DeviceIndex", 0)
            .with("NetworkInterface.1.SubnetId", subnet)
            .with("NetworkInterface.1.AssociatePublicIpAddress", public)
            .with("NetworkInterface.1.DeleteOnTermination", true)
            .list("NetworkInterface.1.SecurityGroupId", &self.groups)
    }

    /// Some images keep their volumes by default.
    fn with_disks(&self, query: Query) -> Query {
        let disks = self.image.items("blockDeviceMapping").iter().filter(|disk| disk.at("ebs").is_some());
        disks.zip(1..).fold(query, |query, (disk, number)| {
            let (key, device) = (format!("BlockDeviceMapping.{number}"), disk.text("deviceName"));
            let wanted = self.settings.disk.filter(|_| device == self.image.text("rootDeviceName"));
            let size_gib = wanted.map(|size| size.0.div_ceil(1 << 30)).or(disk.text("ebs/volumeSize").parse().ok());
            query
                .with(format!("{key}.DeviceName"), device)
                .with(format!("{key}.Ebs.DeleteOnTermination"), true)
                .with_some(&format!("{key}.Ebs.VolumeSize"), size_gib)
                .with_some(&format!("{key}.Ebs.Encrypted"), self.tags.get(ENCRYPTED_TAG))
        })
    }
}
