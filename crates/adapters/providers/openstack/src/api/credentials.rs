//! Finds the cloud and its credentials in `clouds.yaml`, `secure.yaml` and `OS_*` variables, by the rules of openstacksdk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use muster_cloud::AuthData;
use muster_doc::{SourceMap, Tree, suggest};
use muster_http_api::{ClientCertificate, ClientSettings, Proxies, Trust};
use muster_provider::ProviderError;
use muster_stdx::chain;
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::settings::AccountSettings;

/// The name of the cloud that `OS_*` variables describe.
const FROM_VARIABLES: &str = "envvars";

/// The surroundings of the process in which credentials are looked up.
#[derive(Clone, Default)]
pub struct Environment {
    pub variables: BTreeMap<String, String>,
    /// The folders that may contain `clouds.yaml`, in order.
    pub folders: Vec<PathBuf>,
}

/// Where credentials were found, so that later commands find them from any folder.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    cloud: Option<String>,
    clouds_file: Option<PathBuf>,
    secure_file: Option<PathBuf>,
}

/// The keys of one cloud, including those below `auth`.
#[derive(Default)]
pub(crate) struct CloudConfig {
    /// For messages: the cloud and its file, or the variables.
    pub(crate) place: String,
    pub(crate) origin: Origin,
    values: BTreeMap<String, Redacted<String>>,
}

impl Environment {
    pub fn of_process() -> Self {
        let variables =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let mut environment = Self::of_variables(variables.collect());
        // An operator's files must not say where the controller's password goes.
        if !muster_cloud::AuthData::is_for_remote_operator() {
            environment.folders.splice(..0, std::env::current_dir().ok());
        }
        environment
    }

    /// Without the current folder.
    pub fn of_variables(variables: BTreeMap<String, String>) -> Self {
        let mut environment = Self { variables, folders: Vec::new() };
        let folders = [
            environment.get("XDG_CONFIG_HOME").map(|folder| Path::new(folder).join("openstack")),
            environment.get("HOME").map(|home| Path::new(home).join(".config/openstack")),
            Some("/etc/xdg/openstack".into()),
            Some("/etc/openstack".into()),
        ];
        environment.folders = folders.into_iter().flatten().collect();
        environment
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Expands `~`, and makes the path absolute.
    fn path(&self, text: &str) -> PathBuf {
        match (text.strip_prefix("~/"), self.get("HOME")) {
            (Some(rest), Some(home)) => Path::new(home).join(rest),
            _ => std::path::absolute(text).unwrap_or_else(|_| text.into()),
        }
    }

    /// Only the first file that exists counts.
    fn file(&self, stem: &str, preferred: Option<&PathBuf>) -> Option<PathBuf> {
        let names = |folder: &PathBuf| ["yaml", "yml", "json"].map(|suffix| folder.join(format!("{stem}.{suffix}")));
        preferred.cloned().into_iter().chain(self.folders.iter().flat_map(names)).find(|path| path.is_file())
    }
}

impl CloudConfig {
    /// `earlier` is where the credentials were when the cluster was created, and `region` the one that the cluster has or asks for.
    pub(crate) fn find(
        environment: &Environment,
        account: &AccountSettings,
        earlier: &Origin,
        region: Option<&str>,
    ) -> Result<Self, ProviderError> {
        if let (Some(auth_data), None) = (&account.auth_data, &account.cloud) {
            return Self::of_occopus(account, auth_data);
        }
        let earlier_cloud = earlier.cloud.as_deref();
        let name = account.cloud.as_deref().or(earlier_cloud).or(environment.get("OS_CLOUD"));
        let mut config = Self::default();
        if name.is_none_or(|name| name == FROM_VARIABLES) && environment.get("OS_AUTH_URL").is_some() {
            "the OS_* variables".clone_into(&mut config.place);
            for (name, value) in &environment.variables {
                if let Some(key) = name.strip_prefix("OS_") {
                    config.set(key, value);
                }
            }
        } else {
            config.read_files(environment, name, earlier, region)?;
        }
        // Files from the dashboard contain no password, and the `openstack` command takes it from the variable.
        for (key, variable) in [("password", "OS_PASSWORD"), ("region_name", "OS_REGION_NAME"), ("cacert", "OS_CACERT")]
        {
            if let (None, Some(value)) = (config.get(key), environment.get(variable)) {
                config.set(key, value);
            }
        }
        Ok(config)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.expose().as_str())
    }

    pub(crate) fn require(&self, key: &str) -> Result<&str, ProviderError> {
        self.get(key).ok_or_else(|| {
            let variable = key.to_uppercase();
            invalid(format!("`{key}` is missing in {}", self.place))
                .hint(format!("add it below `auth:` in clouds.yaml or secure.yaml; an openrc file sets OS_{variable}"))
        })
    }

    pub(crate) fn client_settings(&self, environment: &Environment) -> Result<ClientSettings, ProviderError> {
        let flag = |key| self.get(key).map(|text| !["false", "no", "off", "0"].contains(&text.to_lowercase().as_str()));
        let path = |key| self.get(key).map(|text| environment.path(text));
        let trust = match path("cacert") {
            _ if flag("verify") == Some(false) || flag("insecure") == Some(true) => Trust::Anyone,
            Some(file) => Trust::Files(vec![file]),
            None => Trust::System,
        };
        let certificate = path("cert")
            .map(|file| ClientCertificate { key: path("key").unwrap_or_else(|| file.clone()), certificate: file });
        let proxies = Proxies::from_environment(|name| environment.get(name).map(str::to_owned));
        let proxies = proxies.map_err(|error| invalid(chain(&error)))?;
        Ok(ClientSettings { trust, certificate, proxies, ..ClientSettings::default() })
    }

    fn of_occopus(account: &AccountSettings, auth_data: &AuthData) -> Result<Self, ProviderError> {
        let mut config = Self { place: "auth_data.yaml and the node definition".to_owned(), ..Self::default() };
        for (key, value) in auth_data.credentials()? {
            let key = match key.as_str() {
                "type" => "auth_type",
                "id" => "application_credential_id",
                "secret" => "application_credential_secret",
                other => other,
            };
            config.set(key, value.expose());
        }
        config.set("auth_url", account.endpoint.as_deref().unwrap_or_default());
        config.set("project_id", account.project_id.as_deref().unwrap_or_default());
        config.set("user_domain_name", account.user_domain_name.as_deref().unwrap_or("Default"));
        Ok(config)
    }

    fn read_files(
        &mut self,
        environment: &Environment,
        name: Option<&str>,
        earlier: &Origin,
        region: Option<&str>,
    ) -> Result<(), ProviderError> {
        let named = |variable| environment.get(variable).map(|text| environment.path(text));
        let clouds_file =
            named("OS_CLIENT_CONFIG_FILE").or_else(|| environment.file("clouds", earlier.clouds_file.as_ref()));
        let secure_file =
            named("OS_CLIENT_SECURE_FILE").or_else(|| environment.file("secure", earlier.secure_file.as_ref()));
        let Some(file) = clouds_file.as_ref().or(secure_file.as_ref()).map(|file| file.display()) else {
            let folders: Vec<_> = environment.folders.iter().map(|folder| folder.display().to_string()).collect();
            return Err(invalid(format!("there is no clouds.yaml in {}", folders.join(", "))).hint(
                "download clouds.yaml from your cloud's dashboard to ~/.config/openstack, or source an openrc file",
            ));
        };
        let layers = [section(clouds_file.as_deref(), "clouds")?, section(secure_file.as_deref(), "clouds")?];
        let clouds = layers.into_iter().flatten().reduce(|clouds, secure| clouds.merged(&secure));
        let entries = clouds.as_ref().and_then(Tree::as_map).unwrap_or_default();
        let names: Vec<&str> = entries.iter().map(|(key, _)| key.text.as_str()).collect();
        let name = match (name, names.as_slice()) {
            (_, []) => return Err(invalid(format!("{file} has no cloud")).hint("list them below the key `clouds:`")),
            (Some(name), _) | (None, &[name]) => name,
            (None, [first, ..]) => {
                return Err(invalid(format!("{file} has several clouds: {}", names.join(", ")))
                    .hint(format!("choose one with `openstack: {{ cloud: {first} }}` or with OS_CLOUD")));
            }
        };
        let Some(cloud) = clouds.as_ref().and_then(|clouds| clouds.get(name)) else {
            return Err(invalid(format!("{file} has no cloud `{name}`")).hint(suggest::hint(name, &names, "clouds")));
        };
        let mut regions = cloud.get("regions").cloned();
        if let Some(profile) = cloud.get("profile").or(cloud.get("cloud")).and_then(Tree::as_str) {
            let profiles = section(environment.file("clouds-public", None).as_deref(), "public-clouds")?;
            if let Some(profile) = profiles.as_ref().and_then(|profiles| profiles.get(profile)) {
                self.extend(profile);
                regions = regions.or_else(|| profile.get("regions").cloned());
            }
        }
        self.extend(cloud);
        let chosen = region.or(self.get("region_name")).or(environment.get("OS_REGION_NAME")).map(str::to_owned);
        self.enter_region(regions.as_ref().and_then(Tree::as_seq).unwrap_or_default(), chosen.as_deref());
        self.place = format!("the cloud `{name}` of {file}");
        self.origin = Origin { cloud: Some(name.to_owned()), clouds_file, secure_file };
        Ok(())
    }

    /// Applies the `values` of the chosen region of the list, or else of its first one.
    fn enter_region(&mut self, regions: &[Tree], chosen: Option<&str>) {
        let mut named =
            regions.iter().filter_map(|region| Some((region.get("name").unwrap_or(region).as_str()?, region)));
        let Some((name, region)) = named.find(|(name, _)| chosen.is_none_or(|chosen| chosen == *name)) else { return };
        if let Some(values) = region.get("values") {
            self.extend(values);
        }
        self.set("region_name", name);
    }

    fn extend(&mut self, cloud: &Tree) {
        for (key, value) in cloud.get("auth").into_iter().chain([cloud]).filter_map(Tree::as_map).flatten() {
            if let Some(text) = value.as_str().filter(|_| !value.is_null()) {
                self.set(&key.text, text);
            }
        }
    }

    fn set(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.values.insert(key.to_lowercase().replace('-', "_"), Redacted::new(value.to_owned()));
        }
    }
}

/// Reads a top-level key of a file. Errors give the position without the text there, which may be a password.
fn section(path: Option<&Path>, key: &str) -> Result<Option<Tree>, ProviderError> {
    let Some(path) = path else { return Ok(None) };
    let bytes = fs_err::read(path).map_err(|error| invalid(chain(&error)))?;
    let mut sources = SourceMap::default();
    let (tree, diagnostics) = muster_doc::parse_bytes(&mut sources, &path.to_string_lossy(), &bytes);
    let Some(error) = diagnostics.iter().find(|diagnostic| diagnostic.is_error()) else {
        return Ok(tree.and_then(|tree| tree.get(key).filter(|section| !section.is_null()).cloned()));
    };
    let (line, column) = error.span.map_or((1, 1), |span| sources.line_column(span));
    let cause = muster_doc::codes::CODES.iter().find(|(code, _)| *code == error.code).map_or("", |(_, text)| text);
    let cause = muster_doc::Diagnostic { message: cause.to_owned(), ..error.clone() }.explained(&sources);
    Err(invalid(format!("{}:{line}:{column}: {cause}", path.display()))
        .hint("indent with spaces, not with tabs, and put passwords in quotes"))
}

pub(crate) fn invalid(message: String) -> ProviderError {
    ProviderError::permanent("find the OpenStack credentials", message)
}
