//! Builds the login request for Keystone v3, and finds endpoints in the service catalog of its response.

use std::collections::BTreeSet;

use muster_provider::ProviderError;
use serde::Deserialize;
use serde_json::{Value, json};

use super::credentials::{CloudConfig, invalid};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    Nova,
    Neutron,
    Glance,
    Cinder,
    Swift,
}

#[derive(Deserialize)]
pub(crate) struct Token {
    pub(crate) user: Named,
    pub(crate) project: Option<Named>,
    #[serde(default)]
    catalog: Vec<CatalogEntry>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Named {
    pub(crate) id: String,
    pub(crate) name: String,
}

#[derive(Deserialize)]
struct CatalogEntry {
    r#type: String,
    endpoints: Vec<Endpoint>,
}

#[derive(Deserialize)]
struct Endpoint {
    interface: String,
    region: Option<String>,
    url: String,
}

impl Service {
    pub(crate) const ALL: [Self; 5] = [Self::Nova, Self::Neutron, Self::Glance, Self::Cinder, Self::Swift];

    /// Its types in a catalog, the official one first.
    fn types(self) -> &'static [&'static str] {
        match self {
            Self::Nova => &["compute"],
            Self::Neutron => &["network"],
            Self::Glance => &["image"],
            Self::Cinder => &["block-storage", "volumev3", "volumev2"],
            Self::Swift => &["object-store"],
        }
    }

    fn version(self) -> &'static str {
        match self {
            Self::Nova => "v2.1",
            Self::Neutron => "v2.0",
            Self::Glance => "v2",
            Self::Cinder => "v3",
            Self::Swift => "v1",
        }
    }
}

impl Token {
    /// The regions that have servers; in a cloud without any, those that store objects.
    pub(crate) fn regions(&self) -> BTreeSet<&str> {
        let service = if self.endpoints("compute").next().is_some() { "compute" } else { "object-store" };
        self.endpoints(service).filter_map(|endpoint| endpoint.region.as_deref()).collect()
    }

    /// The URL of a service, including its version.
    pub(crate) fn url(&self, config: &CloudConfig, service: Service, region: Option<&str>) -> Option<String> {
        let interface = config.get("interface").or(config.get("endpoint_type")).unwrap_or("public");
        let fits = |endpoint: &&Endpoint| {
            endpoint.interface == interface.trim_end_matches("URL")
                && endpoint.region.as_deref().is_none_or(|own| Some(own) == region)
        };
        let listed = service.types().iter().find_map(|name| self.endpoints(name).find(fits));
        let replaced = config.get(&format!("{}_endpoint_override", service.types()[0].replace('-', "_")));
        Some(with_version(replaced.or(listed.map(|endpoint| endpoint.url.as_str()))?, service.version()))
    }

    fn endpoints(&self, name: &'static str) -> impl Iterator<Item = &Endpoint> {
        self.catalog.iter().filter(move |entry| entry.r#type == name).flat_map(|entry| &entry.endpoints)
    }
}

pub(crate) fn login_url(config: &CloudConfig) -> Result<String, ProviderError> {
    let url = config.require("auth_url")?.trim().trim_end_matches('/').trim_end_matches("/v2.0");
    Ok(format!("{}/auth/tokens", with_version(url, "v3")))
}

pub(crate) fn login_body(config: &CloudConfig) -> Result<Value, ProviderError> {
    let implied = match (config.get("application_credential_secret"), config.get("token"), config.get("password")) {
        (Some(_), ..) => "applicationcredential",
        (_, Some(_), None) => "token",
        _ => "password",
    };
    let auth_type = config.get("auth_type").unwrap_or(implied);
    let identity = match auth_type.trim_start_matches("v3").replace('_', "").as_str() {
        "password" => {
            let mut user = user(config)?;
            user["password"] = config.require("password")?.into();
            json!({ "methods": ["password"], "password": { "user": user } })
        }
        "token" => json!({ "methods": ["token"], "token": { "id": config.require("token")? } }),
        "applicationcredential" => {
            let mut credential =
                match (config.get("application_credential_id"), config.get("application_credential_name")) {
                    (None, Some(name)) => json!({ "name": name, "user": user(config)? }),
                    _ => json!({ "id": config.require("application_credential_id")? }),
                };
            credential["secret"] = config.require("application_credential_secret")?.into();
            // It belongs to one project, and Keystone refuses a request that names a scope.
            let identity = json!({ "methods": ["application_credential"], "application_credential": credential });
            return Ok(json!({ "auth": { "identity": identity } }));
        }
        _ => {
            return Err(invalid(format!("the login method `{auth_type}` of {} is not supported", config.place))
                .hint("run `openstack application credential create muster`, and use that credential"));
        }
    };
    let mut body = json!({ "auth": { "identity": identity } });
    if let Some(id) = config.get("project_id").or(config.get("tenant_id")) {
        body["auth"]["scope"] = json!({ "project": { "id": id } });
    } else if let Some(name) = config.get("project_name").or(config.get("tenant_name")) {
        body["auth"]["scope"] = json!({ "project": { "name": name, "domain": domain(config, "project_") } });
    }
    Ok(body)
}

fn user(config: &CloudConfig) -> Result<Value, ProviderError> {
    Ok(match config.get("user_id") {
        Some(id) => json!({ "id": id }),
        None => json!({ "name": config.require("username")?, "domain": domain(config, "user_") }),
    })
}

fn domain(config: &CloudConfig, prefix: &str) -> Value {
    let given = [prefix, "", "default_"].into_iter().find_map(|prefix| {
        ["id", "name"].into_iter().find_map(|key| Some(json!({ key: config.get(&format!("{prefix}domain_{key}"))? })))
    });
    given.unwrap_or_else(|| json!({ "id": config.get("default_domain").unwrap_or("default") }))
}

/// Catalogs and users give URLs with and without a version, which may be followed by the project's id.
fn with_version(url: &str, version: &str) -> String {
    let url = url.trim_end_matches('/');
    let is_version = |part: &str| part.strip_prefix('v').is_some_and(|number| number.parse::<f32>().is_ok());
    if url.split('/').skip(3).any(is_version) { url.to_owned() } else { format!("{url}/{version}") }
}
