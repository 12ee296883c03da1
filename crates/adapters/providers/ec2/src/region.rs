//! Connects a cluster to its region and account, which stay the same for its life.

use std::sync::Arc;

use muster_aws::{AwsError, Config, Credentials, Environment, Keys};
use muster_cloud::{AuthData, SCOPE_TAG, Scope};
use muster_provider::{ProviderError, Tags};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use crate::Result;
use crate::api::{Api, Transport};
use crate::errors::ApiError;
use crate::notes::Notes;
use crate::query::Query;
use crate::settings::Settings;

/// Stored before the first resource is created.
#[derive(Clone, Serialize, Deserialize)]
struct StoredRegion {
    region: String,
    endpoint: String,
    profile: String,
    auth_data: Option<AuthData>,
    jump: Option<String>,
    account: Option<String>,
    /// A hash of the endpoint and the access key that were last used in this account.
    #[serde(default)]
    key: Option<String>,
    /// The default of `encrypted`. The credentials of older clusters may not allow encryption.
    #[serde(default)]
    encrypts: bool,
}

pub(crate) struct Region {
    pub(crate) api: Api,
    pub(crate) scope: Scope,
    pub(crate) notes: Notes,
    /// Those of the cluster.
    pub(crate) settings: Settings,
    place: StoredRegion,
    account: OnceCell<Option<String>>,
}

impl Region {
    /// Sends no request. `settings`: `None` if the cluster's state was lost.
    pub(crate) fn open(
        scope: Scope,
        settings: Option<Settings>,
        mut environment: Environment,
        transport: Option<Arc<dyn Transport>>,
    ) -> Result<Self> {
        let failed = |error: AwsError| ApiError::unanswered("read the settings of AWS", error).error;
        let earlier: Option<StoredRegion> = scope.recall()?;
        let (auth_data, jump) = earlier.clone().map(|place| (place.auth_data, place.jump)).unwrap_or_default();
        let settings =
            settings.unwrap_or_else(|| Settings { auth_data: auth_data.clone(), jump, ..Settings::default() });
        let auth_data = settings.auth_data.as_ref().map(|named| named.or_file_of(auth_data.as_ref())).transpose()?;
        let auth_data = auth_data.map(|named| named.located());
        if auth_data.is_some() {
            // Occopus uses neither the variables nor the files of AWS.
            environment
                .variables
                .retain(|name, _| name != "HOME" && (!name.starts_with("AWS_") || name == "AWS_CA_BUNDLE"));
        } else if let Some(earlier) = &earlier {
            environment.variables.entry("AWS_PROFILE".to_owned()).or_insert_with(|| earlier.profile.clone());
        }
        let config = Config::load(environment, settings.profile.as_deref()).map_err(failed)?;
        let region = settings.region.as_deref().or(earlier.as_ref().map(|place| place.region.as_str()));
        let region = region.map_or_else(|| config.region(), Ok).map_err(failed)?.to_owned();
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.region != region) {
            let message = format!("the cluster is in {}, and cannot move to {region}", earlier.region);
            return Err(ProviderError::permanent("open", message).hint("remove it with `muster down` first"));
        }
        let encrypts = earlier.as_ref().is_none_or(|earlier| earlier.encrypts);
        let endpoint = settings.endpoint.as_deref().map(url).or(earlier.map(|place| place.endpoint));
        if endpoint.is_none() {
            check_name(&region)?;
        }
        let endpoint = endpoint.unwrap_or_else(|| config.endpoint("ec2", &region));
        let mut credentials = Credentials::new(config.clone(), &region);
        if let Some(auth_data) = &auth_data {
            credentials = credentials.with_keys(keys_of(auth_data)?, "auth_data.yaml");
        }
        let transport = match transport {
            Some(transport) => transport,
            None => Arc::new(config.http_client().map_err(failed)?),
        };
        let (profile, jump) = (config.profile().to_owned(), settings.jump.clone());
        let place = StoredRegion {
            region: region.clone(),
            endpoint: endpoint.clone(),
            profile,
            auth_data,
            jump,
            account: None,
            key: None,
            encrypts,
        };
        let api =
            Api { transport, config, credentials, region, endpoint, rates: Mutex::default(), clock: Mutex::default() };
        Ok(Self { api, notes: Notes(scope.documents().clone()), scope, settings, place, account: OnceCell::new() })
    }

    pub(crate) async fn account(&self) -> Option<&str> {
        self.account.get_or_init(|| self.api.account()).await.as_deref()
    }

    /// Whether new machines with these settings get encrypted volumes. Files of Occopus are also used with other clouds.
    pub(crate) fn encrypts(&self, settings: &Settings) -> bool {
        settings.encrypted.unwrap_or(self.place.encrypts && !settings.is_occopus)
    }

    /// Whether anything may have been created.
    pub(crate) fn is_used(&self) -> Result<bool> {
        Ok(self.scope.recall::<StoredRegion>()?.is_some())
    }

    /// Must be called before anything is created.
    pub(crate) async fn remember(&self) -> Result<()> {
        self.check_account().await?;
        let key = Some(self.key().await?);
        let account = match self.scope.recall::<StoredRegion>()?.and_then(|earlier| earlier.account) {
            Some(account) => Some(account),
            None => self.account().await.map(str::to_owned),
        };
        self.scope.remember(&StoredRegion { account, key, ..self.place.clone() })
    }

    /// With the credentials of another account, the cluster would seem to be gone. STS is not always reachable, so the same
    /// access key and a visible security group of the cluster are proof, too.
    pub(crate) async fn check_account(&self) -> Result<()> {
        const HINT: &str = "check AWS_PROFILE and AWS_ACCESS_KEY_ID";
        let Some(earlier) = self.scope.recall::<StoredRegion>()? else { return Ok(()) };
        if let Some(expected) = &earlier.account
            && let Some(found) = self.account().await
        {
            let message = format!("the cluster is in the account {expected}, but the credentials belong to {found}");
            return if found == expected { Ok(()) } else { Err(ProviderError::permanent("list", message).hint(HINT)) };
        }
        if earlier.key == Some(self.key().await?) {
            return Ok(());
        }
        let groups = self.api.items(&self.own("DescribeSecurityGroups"), "securityGroupInfo").await?;
        if groups.iter().any(|group| group.text("groupName").contains(self.scope.id())) {
            return Ok(());
        }
        let message = "nothing of the cluster is visible with these credentials, and it is not known whether they belong to its account";
        let hint = format!("{HINT}, and try again; `muster down --give-up` forgets the cluster without this check");
        Err(ProviderError::permanent("list", message).hint(hint))
    }

    async fn key(&self) -> Result<String> {
        let keys = self.api.credentials.keys().await.map_err(|error| ApiError::unanswered("get credentials", error))?;
        Ok(muster_aws::sha256_hex(format!("{} {}", self.api.endpoint, keys.id).as_bytes()))
    }

    /// A call that lists only resources of this cluster.
    pub(crate) fn own(&self, action: &'static str) -> Query {
        Query::new(action).having_tag(SCOPE_TAG, self.scope.id())
    }

    /// The tags of all its resources.
    pub(crate) fn tags(&self) -> Tags {
        let mut tags = self.settings.tags.clone();
        tags.insert(SCOPE_TAG.to_owned(), self.scope.id().to_owned());
        tags
    }
}

/// The name becomes a part of the host that gets the signed requests.
fn check_name(region: &str) -> Result<()> {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if region.len() <= 63 && region.split('-').all(is_word) {
        return Ok(());
    }
    let error = ProviderError::permanent("read the settings of AWS", format!("`{region}` is not the name of a region"));
    Err(error.hint("write one such as eu-central-1, in `region`, AWS_REGION or the profile"))
}

fn url(endpoint: &str) -> String {
    if endpoint.contains("://") { endpoint.to_owned() } else { format!("https://{endpoint}") }
}

fn keys_of(auth_data: &AuthData) -> Result<Keys> {
    let values = auth_data.credentials()?;
    let (id, secret) = values.get("accesskey").zip(values.get("secretkey")).ok_or_else(|| {
        ProviderError::permanent(
            "read the credentials",
            "the entry in auth_data.yaml needs `accesskey` and `secretkey`",
        )
    })?;
    Ok(Keys::new(id.expose(), secret.expose(), None))
}
