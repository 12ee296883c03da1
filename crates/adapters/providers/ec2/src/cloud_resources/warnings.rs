//! Finds settings that EC2 accepts, but that cost more than expected or make nodes fail later.

use muster_aws::Xml;
use muster_provider::MachineBatch;

use crate::Result;
use crate::catalog::{InstanceType, is_burstable, packages_of};
use crate::provider::Ec2Provider;
use crate::query::Query;
use crate::settings::Settings;

impl Ec2Provider {
    /// For machines that are about to be created.
    pub(super) async fn warnings_for(&self, batch: &MachineBatch) -> Result<Vec<String>> {
        let settings = self.settings_of(batch.settings.as_ref())?;
        let types = self.catalog.types(&settings, &batch.size).await?;
        let mut warnings = Vec::from_iter(unlimited_credits(&settings, &types));
        // The first type is part of the checks.
        for kind in types.iter().filter(|kind| kind.architecture != types[0].architecture) {
            if let Err(fault) = muster_provider::program_for(&self.program, kind.architecture) {
                warnings.push(format!("machines of the type {} would fail: there is no agent for {fault}", kind.name));
            }
        }
        let subnets = self.catalog.subnets(&settings).await?;
        let is_private = |subnet: &&Xml| !settings.public_ip.unwrap_or(subnet.text("mapPublicIpOnLaunch") != "false");
        let mut closed = Vec::new();
        for subnet in subnets.iter().filter(is_private).collect::<Vec<&Xml>>() {
            if !batch.packages.is_empty() && self.has_way_out(subnet).await == Some(false) {
                closed.push(subnet.text("subnetId"));
            }
        }
        if !closed.is_empty() {
            let image = self.catalog.image(&settings, batch, types[0].architecture).await?;
            if !packages_of(&image).is_superset(&batch.packages) {
                warnings.push(format!(
                    "machines without a public address cannot download packages in {}, where no route leads to a NAT gateway; \
                     choose another `subnet`, or put the packages into an image with `muster image build`",
                    closed.join(", ")
                ));
            }
        }
        Ok(warnings)
    }

    /// Whether machines without a public address have a default route that they can use; `None` if the cloud does not say.
    async fn has_way_out(&self, subnet: &Xml) -> Option<bool> {
        let query = Query::new("DescribeRouteTables").filter("vpc-id", &[subnet.text("vpcId")]);
        let tables = self.catalog.items(query, "routeTableSet").await.ok()?;
        let with = |field: &str, value: &str| {
            tables.iter().find(|table| table.items("associationSet").iter().any(|link| link.text(field) == value))
        };
        let routes = with("subnetId", subnet.text("subnetId")).or_else(|| with("main", "true"))?.items("routeSet");
        Some(routes.iter().any(|route| {
            route.text("destinationCidrBlock") == "0.0.0.0/0"
                && route.text("state") != "blackhole"
                && !route.text("gatewayId").starts_with("igw-")
        }))
    }
}

/// T2 is the only such family whose default is `standard`.
fn unlimited_credits(settings: &Settings, types: &[InstanceType]) -> Option<String> {
    let kind = types.iter().find(|kind| is_burstable(&kind.name) && !kind.name.starts_with("t2."))?;
    settings.cpu_credits.is_none().then(|| {
        format!(
            "{} has unlimited CPU credits by default, so a busy machine can cost several times its listed price; \
             set `cpu_credits: standard` to slow it down instead, or `cpu_credits: unlimited` to accept that",
            kind.name
        )
    })
}

/// Machines read the time of their end from their tags, which restricts all keys.
pub(super) fn unusable_tag_keys(settings: &Settings) -> impl Iterator<Item = String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-=.,_:@".contains(&byte);
    let unusable = settings.tags.keys().filter(move |key| !key.bytes().all(is_allowed));
    unusable
        .map(|key| format!("with `expires`, EC2 refuses the tag key `{key}`; use only letters, digits and +-=.,_:@"))
}
