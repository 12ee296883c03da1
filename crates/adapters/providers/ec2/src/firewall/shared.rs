//! Creates a security group that belongs to no cluster, and that clusters can name in `security_groups`.

use std::path::Path;

use muster_aws::Environment;
use muster_cloud::Scope;
use muster_provider::{Documents, ProviderError};

use super::{ANYWHERE, is_new_group};
use crate::Result;
use crate::api::{Api, until_visible};
use crate::query::Query;
use crate::region::Region;

const OPERATION: &str = "create the security group";

/// Creates it in the default network unless it exists, and lets everybody ping its machines and reach these ranges of TCP ports.
pub async fn create_shared_group(
    environment: Environment,
    name: &str,
    description: &str,
    ports: &[(u16, u16)],
) -> Result<()> {
    let scope = Scope::open(name, Path::new("/"), Documents::in_memory())?;
    let api = Region::open(scope, None, environment, None)?.api;
    let subnets = api.items(&Query::new("DescribeSubnets").filter("default-for-az", &["true"]), "subnetSet").await?;
    let vpc = subnets.first().map(|subnet| subnet.text("vpcId")).ok_or_else(|| {
        ProviderError::permanent(OPERATION, "the region has no default network")
            .hint("create the group with the tools of AWS")
    })?;
    let creation = Query::new("CreateSecurityGroup")
        .with("GroupName", name)
        .with("GroupDescription", description)
        .with("VpcId", vpc);
    match api.call(&creation).await {
        Err(error) if error.code != "InvalidGroup.Duplicate" => return Err(error.into()),
        _ => {}
    }
    let id = find(&api, vpc, name).await?;
    let ranges = ports.iter().map(|(first, last)| ("tcp", i32::from(*first), i32::from(*last)));
    for (protocol, first, last) in ranges.chain([("icmp", -1, -1)]) {
        let rule = Query::new("AuthorizeSecurityGroupIngress")
            .with("GroupId", &id)
            .with("IpPermissions.1.IpProtocol", protocol)
            .with("IpPermissions.1.FromPort", first)
            .with("IpPermissions.1.ToPort", last)
            .with("IpPermissions.1.IpRanges.1.CidrIp", ANYWHERE);
        match api.call_while(&rule, is_new_group).await {
            Err(error) if error.code != "InvalidPermission.Duplicate" => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Waits until the group is listed, and returns its id.
async fn find(api: &Api, vpc: &str, name: &str) -> Result<String> {
    let query = Query::new("DescribeSecurityGroups").filter("group-name", &[name]).filter("vpc-id", &[vpc]);
    let mut backoff = until_visible();
    loop {
        // Filters take `*` for a pattern.
        let groups = api.items(&query, "securityGroupInfo").await?;
        if let Some(group) = groups.iter().find(|group| group.text("groupName") == name) {
            return Ok(group.text("groupId").to_owned());
        }
        if !backoff.wait().await {
            return Err(
                ProviderError::permanent(OPERATION, format!("{name} is not listed")).hint("run the command again")
            );
        }
    }
}
