//! Speaks Redfish (DMTF DSP0266), with Basic authentication: sessions that are not closed lock users out of some BMCs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_http_api::{
    CertificatePin, ClientSettings, HeaderValue, HttpClient, HttpError, Method, Request, Response, StatusCode, Trust,
    header,
};
use muster_stdx::{Backoff, chain};
use muster_types::OneLine;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::types::Action;
use crate::{BmcAddress, BmcError, BootDevice, Credentials, Facts, Learned, Off, Power};

const SYSTEMS: &str = "/redfish/v1/Systems";
const CARDS_MAX: usize = 64;
const REDIRECTS_MAX: usize = 3;
const MODE: &str = "BootSourceOverrideMode";
const SETTINGS: &str = "/@Redfish.Settings/SettingsObject/@odata.id";
/// The ends of the ids of messages whose cause passes by itself.
const PASSING: [&str; 4] =
    ["UnableToModifyDuringSystemPOST", "ServiceTemporarilyUnavailable", "ResourceInUse", "SYS518"];

pub(crate) struct Redfish {
    name: String,
    origin: String,
    user: String,
    authorization: HeaderValue,
    client: HttpClient,
    pin: Arc<Pin>,
    /// Whether the address names the system.
    is_named: bool,
    is_uefi: Option<bool>,
    system: Mutex<Option<String>>,
    is_refused: AtomicBool,
}

/// Accepts the first certificate, and from then on no other.
#[derive(Debug)]
struct Pin {
    pinned: Mutex<Option<String>>,
    rejected: Mutex<Option<String>>,
}

struct Resource {
    path: String,
    body: Value,
    etag: Option<String>,
}

impl CertificatePin for Pin {
    fn accepts(&self, certificate: &[u8]) -> bool {
        let found = hex::encode(Sha256::digest(certificate));
        let is_same = *self.pinned.lock().get_or_insert_with(|| found.clone()) == found;
        *self.rejected.lock() = (!is_same).then_some(found);
        is_same
    }
}

impl Redfish {
    pub(crate) fn new(address: &BmcAddress, credentials: &Credentials, learned: &Learned) -> Self {
        let pin = Arc::new(Pin { pinned: Mutex::new(learned.certificate.clone()), rejected: Mutex::default() });
        let login = STANDARD.encode(format!("{}:{}", credentials.user, credentials.password.expose()));
        let mut authorization = HeaderValue::from_str(&format!("Basic {login}")).expect("Base64 is a header value");
        authorization.set_sensitive(true);
        let client = HttpClient::new(ClientSettings {
            trust: Trust::Pinned(pin.clone()),
            timeout: Duration::from_secs(45),
            answer_bytes_max: 4 << 20,
            ..ClientSettings::default()
        });
        Self {
            name: address.to_string(),
            origin: format!("https://{}", address.authority()),
            user: credentials.user.clone(),
            authorization,
            client,
            pin,
            is_named: address.system.is_some(),
            is_uefi: learned.is_uefi,
            system: Mutex::new(address.system.clone().or_else(|| learned.system.clone())),
            is_refused: AtomicBool::new(false),
        }
    }

    pub(crate) fn certificate(&self) -> Option<String> {
        self.pin.pinned.lock().clone()
    }

    pub(crate) fn system_path(&self) -> Option<String> {
        self.system.lock().clone()
    }

    pub(crate) async fn power(&self) -> Result<Power, BmcError> {
        match self.system().await?.body["PowerState"].as_str().map(str::to_ascii_lowercase).as_deref() {
            Some("off") => Ok(Power::Off),
            Some("on" | "poweringon" | "poweringoff" | "paused") => Ok(Power::On),
            _ => Err(self.unexpected("the state of the power")),
        }
    }

    pub(crate) async fn act(&self, action: Action) -> Result<(), BmcError> {
        let system = self.system().await?;
        let reset = &system.body["Actions"]["#ComputerSystem.Reset"];
        let kinds: &[&str] = match action {
            Action::On => &["On", "ForceOn"],
            Action::Off(Off::Soft) => &["GracefulShutdown", "PushPowerButton"],
            Action::Off(Off::Forced) => &["ForceOff"],
            Action::Reset => &["ForceRestart", "PowerCycle"],
        };
        let allowed = self.reset_types(reset).await;
        let kind =
            kinds.iter().find(|kind| allowed.as_array().is_some_and(|allowed| allowed.iter().any(|one| one == **kind)));
        let usual = format!("{}/Actions/ComputerSystem.Reset", system.path.trim_end_matches('/'));
        let body = json!({ "ResetType": kind.unwrap_or(&kinds[0]) });
        let response = self.send(Method::POST, reset["target"].as_str().unwrap_or(&usual), Some(&body), None).await?;
        self.accepted("change the power", &response)
    }

    /// Null if the BMC does not list them.
    async fn reset_types(&self, reset: &Value) -> Value {
        if let Some(path) = reset["@Redfish.ActionInfo"].as_str()
            && let Ok(Some(info)) = self.get(path).await
            && let Some(found) =
                info.body["Parameters"].as_array().into_iter().flatten().find(|it| it["Name"] == "ResetType")
        {
            return found["AllowableValues"].clone();
        }
        reset["ResetType@Redfish.AllowableValues"].clone()
    }

    /// Returns whether the BMC shows the device afterwards.
    pub(crate) async fn set_device(&self, device: BootDevice) -> Result<bool, BmcError> {
        let target = match device {
            BootDevice::Network => "Pxe",
            BootDevice::Disk => "Hdd",
        };
        self.set_override(json!({ "BootSourceOverrideTarget": target, "BootSourceOverrideEnabled": "Once" })).await
    }

    pub(crate) async fn clear_device(&self) -> Result<(), BmcError> {
        self.set_override(json!({ "BootSourceOverrideTarget": "None", "BootSourceOverrideEnabled": "Disabled" }))
            .await
            .map(drop)
    }

    /// Some BMCs take it only in a separate resource for pending settings.
    async fn set_override(&self, boot: Value) -> Result<bool, BmcError> {
        let system = self.system().await?;
        let result = self.set_override_in(&system, boot.clone()).await;
        if matches!(result, Ok(false) | Err(BmcError::Refused { .. }))
            && let Some(path) = system.body.pointer(SETTINGS).and_then(Value::as_str)
            && let Some(settings) = self.get(path).await?
        {
            return self.set_override_in(&settings, boot).await;
        }
        result
    }

    /// Some BMCs refuse the boot mode, and others reset it if it is omitted, so it is sent only if it is wrong.
    async fn set_override_in(&self, before: &Resource, mut boot: Value) -> Result<bool, BmcError> {
        let read = async || self.get(&before.path).await?.ok_or_else(|| self.unexpected("its boot settings"));
        self.patch(before, &boot).await?;
        let mut after = read().await?;

        let reported = before.body["Boot"][MODE].as_str();
        let wanted = self.is_uefi.map(|is_uefi| if is_uefi { "UEFI" } else { "Legacy" });
        if let Some(mode) = reported.and(wanted).or(reported).filter(|mode| after.body["Boot"][MODE] != *mode) {
            boot[MODE] = mode.into();
            self.patch(&after, &boot).await?;
            after = read().await?;
        }
        let effect =
            |boot: &Value| (boot["BootSourceOverrideTarget"].clone(), boot["BootSourceOverrideEnabled"] == "Disabled");
        Ok(effect(&after.body["Boot"]) == effect(&boot))
    }

    pub(crate) async fn is_legacy(&self) -> Result<bool, BmcError> {
        Ok(self.system().await?.body["Boot"][MODE] == "Legacy")
    }

    pub(crate) async fn describe(&self) -> Result<Facts, BmcError> {
        let Resource { path, body, etag } = self.system().await?;
        let mut found = json!({
            "System": path,
            "ETag": etag,
            "SettingsObject": body.pointer(SETTINGS),
            "ResetTypes": self.reset_types(&body["Actions"]["#ComputerSystem.Reset"]).await,
        });
        for key in ["Manufacturer", "Model", "BiosVersion", "@odata.type"] {
            found[key] = body[key].clone();
        }
        if let Some(path) = body["Links"]["ManagedBy"][0]["@odata.id"].as_str()
            && let Ok(Some(manager)) = self.get(path).await
        {
            found["FirmwareVersion"] = manager.body["FirmwareVersion"].clone();
        }
        let boot = body["Boot"].as_object().into_iter().flatten().filter(|(key, _)| key.starts_with("BootSource"));
        let all = found.as_object().into_iter().flatten().chain(boot);
        Ok(all
            .map(|(key, value)| (key.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
            .collect())
    }

    pub(crate) async fn macs(&self) -> Result<Vec<[u8; 6]>, BmcError> {
        let system = self.system().await?;
        let Some(path) = system.body["EthernetInterfaces"]["@odata.id"].as_str() else { return Ok(Vec::new()) };
        let Some(cards) = self.get(path).await? else { return Ok(Vec::new()) };
        let mut macs = Vec::new();
        for path in members(&cards.body).iter().take(CARDS_MAX) {
            let Some(card) = self.get(path).await? else { continue };
            macs.extend(
                ["MACAddress", "PermanentMACAddress", "MacAddress"].iter().filter_map(|key| mac(&card.body[key])),
            );
        }
        macs.sort_unstable();
        macs.dedup();
        Ok(macs)
    }

    /// Some BMCs demand the entity tag, some only without the mark of a weak one, and some refuse their own.
    async fn patch(&self, system: &Resource, boot: &Value) -> Result<(), BmcError> {
        let (body, etag) = (json!({ "Boot": boot }), system.etag.as_deref());
        let mut response = self.send(Method::PATCH, &system.path, Some(&body), etag).await?;
        for other in etag.and_then(|etag| etag.strip_prefix("W/")).into_iter().chain(["*"]) {
            if matches!(response.status, StatusCode::PRECONDITION_FAILED | StatusCode::PRECONDITION_REQUIRED) {
                response = self.send(Method::PATCH, &system.path, Some(&body), Some(other)).await?;
            }
        }
        self.accepted("set the boot device", &response)
    }

    async fn system(&self) -> Result<Resource, BmcError> {
        if let Some(path) = self.system_path() {
            match self.get(&path).await? {
                Some(system) => return Ok(system),
                None if self.is_named => return Err(self.unexpected("the system that its address names")),
                // An update of the firmware may change the path.
                None => {}
            }
        }
        let systems = self.get(SYSTEMS).await?.map(|systems| members(&systems.body)).unwrap_or_default();
        let path = match systems.as_slice() {
            [] => return Err(self.unexpected("any system")),
            [path] => path,
            _ => {
                let systems = systems.iter().map(|path| OneLine(path).to_string()).collect();
                return Err(BmcError::SeveralSystems { bmc: self.name.clone(), systems });
            }
        };
        let system = self.get(path).await?.ok_or_else(|| self.unexpected("the system that it lists"))?;
        *self.system.lock() = Some(system.path.clone());
        Ok(system)
    }

    /// `None` if there is no such resource. Only reading is repeated.
    async fn get(&self, path: &str) -> Result<Option<Resource>, BmcError> {
        let mut backoff = Backoff::from_millis(500, 2000).tries(3).within(Duration::from_secs(8));
        loop {
            match self.get_once(path).await {
                Err(error) if error.is_temporary() && backoff.wait().await => {}
                result => return result,
            }
        }
    }

    async fn get_once(&self, path: &str) -> Result<Option<Resource>, BmcError> {
        let mut path = path.to_owned();
        let mut response = self.send(Method::GET, &path, None, None).await?;
        for _ in 0..REDIRECTS_MAX {
            let location = text_of(&response, &header::LOCATION).filter(|_| response.status.is_redirection());
            let Some(location) = location else { break };
            location.strip_prefix(&self.origin).unwrap_or(location).clone_into(&mut path);
            response = self.send(Method::GET, &path, None, None).await?;
        }
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.accepted("describe the machine", &response)?;
        let body: Value = serde_json::from_slice(&response.body).map_err(|_| self.unexpected("JSON"))?;
        let etag = text_of(&response, &header::ETAG).or(body["@odata.etag"].as_str()).map(str::to_owned);
        Ok(Some(Resource { path, body, etag }))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        etag: Option<&str>,
    ) -> Result<Response, BmcError> {
        let refused = || BmcError::PasswordRefused { bmc: self.name.clone(), user: self.user.clone() };
        if self.is_refused.load(Ordering::Relaxed) {
            return Err(refused());
        }
        // Paths come from the BMC. Anything else could take the password to another host.
        let request = Request::new(method, &format!("{}{path}", self.origin)).ok().filter(|_| path.starts_with('/'));
        let mut request = request.ok_or_else(|| self.unexpected("a path on the same host"))?;
        let json = HeaderValue::from_static("application/json");
        request.headers.insert(header::AUTHORIZATION, self.authorization.clone());
        request.headers.insert(header::ACCEPT, json.clone());
        request.headers.insert("odata-version", HeaderValue::from_static("4.0"));
        request.headers.extend(etag.and_then(|etag| etag.parse().ok()).map(|etag| (header::IF_MATCH, etag)));
        if let Some(body) = body {
            request.headers.insert(header::CONTENT_TYPE, json);
            request.body = body.to_string().into();
        }
        let response = self.client.send(request).await.map_err(|error| self.failed(&error))?;
        if response.status == StatusCode::UNAUTHORIZED {
            self.is_refused.store(true, Ordering::Relaxed);
            return Err(refused());
        }
        Ok(response)
    }

    fn failed(&self, error: &HttpError) -> BmcError {
        let (bmc, cause) = (self.name.clone(), chain(error));
        match (error, self.pin.rejected.lock().take()) {
            (HttpError::Handshake { .. }, Some(found)) => {
                BmcError::CertificateChanged { bmc, pinned: self.certificate().unwrap_or_default(), found }
            }
            (HttpError::Handshake { .. }, None) if !error.is_temporary() => BmcError::Encryption { bmc, cause },
            _ => BmcError::Unreachable { bmc, cause },
        }
    }

    fn accepted(&self, action: &'static str, response: &Response) -> Result<(), BmcError> {
        if response.status.is_success() {
            return Ok(());
        }
        let error = &serde_json::from_slice::<Value>(&response.body).unwrap_or_default()["error"];
        let [text, id] = ["Message", "MessageId"].map(|key| error["@Message.ExtendedInfo"][0][key].as_str());
        let text = text.or(id).or(error["message"].as_str());
        let text: String = text.unwrap_or("no reason given").chars().take(300).collect();
        let (bmc, message) = (self.name.clone(), format!("{} ({})", OneLine(&text), response.status));
        Err(match response.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => BmcError::Busy { bmc, message },
            _ if id.is_some_and(|id| PASSING.iter().any(|end| id.ends_with(end))) => BmcError::Busy { bmc, message },
            _ => BmcError::Refused { bmc, action, message },
        })
    }

    fn unexpected(&self, missing: &'static str) -> BmcError {
        BmcError::Unexpected { bmc: self.name.clone(), missing }
    }
}

fn text_of<'a>(response: &'a Response, name: &header::HeaderName) -> Option<&'a str> {
    response.headers.get(name)?.to_str().ok()
}

fn members(collection: &Value) -> Vec<String> {
    let members = collection["Members"].as_array().into_iter().flatten();
    members.filter_map(|member| member["@odata.id"].as_str().map(str::to_owned)).collect()
}

/// BMCs show zeros for cards that have had no power yet.
fn mac(value: &Value) -> Option<[u8; 6]> {
    let bytes = hex::decode(value.as_str()?.replace([':', '-'], "")).ok()?;
    bytes.try_into().ok().filter(|mac| *mac != [0; 6])
}
