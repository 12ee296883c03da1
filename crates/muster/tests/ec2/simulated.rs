//! The contract suite and crashes of the engine, against the model of EC2 in simulated time.

mod plans;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use muster_aws::Environment;
use muster_cloud::NoAccess;
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::{Cloud, for_seeds, run_contract};
use muster_http_api::{HeaderMap, HttpError, Request, Response};
use muster_provider::contract::Fixture;
use muster_provider::{Credentials, ImageContext, MachineRequest, OpenContext, Provider, Size, Tags};
use muster_provider_ec2::{Ec2Factory, Transport};
use muster_testkit::ec2::Ec2;
use muster_testkit::{count, figure};
use muster_types::{ClientToken, NodeName, Redacted};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

#[derive(Clone)]
struct Simulated(Arc<Shared>);

struct Shared {
    model: Mutex<Ec2>,
    dice: Dice,
    begun: Instant,
    has_faults: AtomicBool,
    /// How many more calls may fail.
    faults_left: AtomicU8,
    folder: TempDir,
    documents: muster_store::Documents,
}

impl Simulated {
    fn new(seed: u64) -> Self {
        let (dice, mut model) = (Dice::new(seed), Ec2::default());
        model.boot = Duration::from_secs(dice.pick(&[0, 2, 15]));
        model.hidden = Duration::from_millis(dice.pick(&[0, 300, 1000, 20_000]));
        Self(Arc::new(Shared {
            model: Mutex::new(model),
            dice,
            begun: Instant::now(),
            has_faults: AtomicBool::new(false),
            faults_left: AtomicU8::new(u8::MAX),
            documents: muster_store::Documents::in_memory(),
            folder: TempDir::new_in("/dev/shm").unwrap(),
        }))
    }

    fn provider(&self) -> Arc<dyn Provider> {
        self.provider_with("")
    }

    /// `more`: further entries of the cluster's settings.
    fn provider_with(&self, more: &str) -> Arc<dyn Provider> {
        self.provider_with_key("id", more)
    }

    fn provider_with_key(&self, key: &str, more: &str) -> Arc<dyn Provider> {
        let folder = self.0.folder.path();
        let variables = [("AWS_ACCESS_KEY_ID", key), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let variables = variables.map(|(name, value)| (name.into(), value.into())).into();
        let environment = Environment { variables, ..Environment::default() };
        let fixed = "region: test-1, endpoint: 'http://ec2.invalid', instance_type: [t3.small, t3.medium], spot: true";
        let settings = format!("{{ {fixed}, {more} }}");
        let context = OpenContext {
            scope: "demo".to_owned(),
            documents: self.0.documents.clone(),
            settings: muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", &settings).0,
            credentials: Credentials::new(),
            data_dir: folder.join("ec2"),
            runtime_dir: folder.into(),
            images: ImageContext { images_dir: folder.into(), cache_dir: folder.into() },
        };
        let factory = Ec2Factory { program: "muster".into(), ssh_config: None, environment };
        factory.open_with(context, Arc::new(self.clone()), |listing| Arc::new(NoAccess(listing))).unwrap()
    }
}

#[async_trait]
impl Transport for Simulated {
    async fn send(&self, request: Request) -> Result<Response, HttpError> {
        let Shared { model, dice, begun, has_faults, faults_left, .. } = &*self.0;
        let is_failing =
            has_faults.load(Ordering::Relaxed) && faults_left.load(Ordering::Relaxed) > 0 && dice.once_in(6);
        faults_left.fetch_sub(is_failing.into(), Ordering::Relaxed);
        let call = || model.lock().call(begun.elapsed(), &request.body);
        sleep(dice.milliseconds(50)).await;
        let answer = match is_failing.then(|| dice.roll(4)) {
            None => Some(call()),
            Some(0) => Some(Ec2::error("RequestLimitExceeded")),
            Some(1) => None,
            Some(fault) => {
                call();
                (fault == 2).then(|| Ec2::error("InternalError"))
            }
        };
        sleep(dice.milliseconds(200)).await;
        let (status, body) =
            answer.ok_or_else(|| HttpError::Broken { place: "the model".to_owned(), source: "lost".into() })?;
        Ok(Response { status: status.try_into().unwrap(), headers: HeaderMap::new(), body: body.into() })
    }
}

impl Cloud for Simulated {
    /// Capacity comes and goes between processes. The last alternative always has some.
    fn open(&self) -> impl Future<Output = Arc<dyn Provider>> {
        let all = ["t3.small test-1a", "t3.small test-1b", "t3.medium test-1a"].map(str::to_owned);
        self.0.model.lock().full = all.into_iter().filter(|_| self.0.dice.once_in(2)).collect();
        std::future::ready(self.provider())
    }

    fn set_faults(&self, on: bool) {
        self.0.has_faults.store(on, Ordering::Relaxed);
    }

    fn machines(&self) -> Vec<String> {
        self.0.model.lock().instances().map(|found| found.tags["muster.name"].clone()).collect()
    }

    fn leftovers(&self) -> Vec<String> {
        self.0.model.lock().leftovers()
    }
}

fn request(number: usize) -> MachineRequest {
    MachineRequest {
        name: NodeName::new(format!("web-{number}")).unwrap(),
        token: ClientToken::new(number.to_string()),
        user_data: Redacted::new(String::new()),
        tags: Tags::new(),
        size: Size::default(),
        image: None,
        settings: None,
        content: muster_provider::ImageContent::default(),
        shared_folders: BTreeSet::new(),
        host_folders: Vec::new(),
    }
}

#[test]
#[ignore = "soak long"]
fn crashes_and_faults_leave_no_duplicate_and_no_leftover() {
    let test = async |seed| muster_cloud_sim::run(seed, &Simulated::new(seed)).await;
    figure("crash-seeds", for_seeds(count(57, 1000), test));
}

#[test]
fn the_contract_holds_with_faults() {
    let test = async |seed| {
        let cloud = Simulated::new(seed);
        cloud.set_faults(true);
        // The suite does not repeat calls as the engine does, and the provider tries each four times.
        cloud.0.faults_left.store(3, Ordering::Relaxed);
        let (reopening, left) = (cloud.clone(), cloud.clone());
        let fixture = Fixture::new(cloud.open().await, request(1))
            .reopen(Arc::new(move || Box::pin(std::future::ready(Ok(reopening.provider())))))
            .leftovers(move || left.leftovers());
        run_contract(seed, fixture).await;
        assert_eq!(cloud.leftovers(), [""; 0], "seed {seed}");
    };
    figure("contract-seeds", for_seeds(count(57, 1000), test));
}

#[tokio::test(start_paused = true)]
async fn a_hundred_machines_run_within_90_simulated_seconds_under_the_rate_limit() {
    let cloud = Simulated::new(0);
    {
        let mut model = cloud.0.model.lock();
        (model.boot, model.hidden, model.limits_rate) = (Duration::from_secs(15), Duration::ZERO, true);
    }
    let provider = cloud.provider();
    try_join_all(
        (1..=100).map(async |number| provider.wait_running(&provider.create(&request(number)).await?.id).await),
    )
    .await
    .unwrap();
    assert_eq!(cloud.machines().len(), 100);
    assert!(cloud.0.begun.elapsed() < Duration::from_secs(90), "{:?}", cloud.0.begun.elapsed());
    figure("simulated-seconds-for-100", cloud.0.begun.elapsed().as_secs());
}

#[tokio::test(start_paused = true)]
async fn types_and_zones_are_tried_in_order() {
    let cloud = Simulated::new(0);
    for (number, expected) in
        ["t3.small test-1a", "t3.small test-1b", "t3.medium test-1a", "t3.medium test-1b"].iter().enumerate()
    {
        let name = cloud.provider().create(&request(number)).await.unwrap().name;
        let found = cloud.0.model.lock().node(name.as_str()).unwrap();
        assert_eq!([found.get("instanceType"), found.get("placement/availabilityZone")].join(" "), *expected);
        assert_eq!(found.get("imageId"), "ami-new");
        cloud.0.model.lock().full.insert((*expected).to_owned());
    }
    let error = cloud.provider().create(&request(9)).await.unwrap_err();
    assert!(!error.is_temporary() && error.message.starts_with("no capacity for t3.small in test-1a"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_new_machine_is_not_lost_when_a_later_list_omits_it() {
    let cloud = Simulated::new(0);
    let provider = cloud.provider();
    cloud.0.model.lock().hidden = Duration::ZERO;
    provider.create(&request(1)).await.unwrap();
    for hidden in [0, 10] {
        cloud.0.model.lock().hidden = Duration::from_secs(hidden);
        assert_eq!(provider.list(&Tags::new()).await.unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_ends_during_its_launch_gives_the_reason() {
    let cloud = Simulated::new(0);
    cloud.0.model.lock().hidden = Duration::ZERO;
    cloud.0.model.lock().boot = Duration::from_secs(15);
    let provider = cloud.provider();
    let id = provider.create(&request(1)).await.unwrap().id;
    let fields = [("instanceState/name", "terminated"), ("stateReason/message", "Client.VolumeLimitExceeded")];
    for (path, value) in fields {
        cloud.0.model.lock().find(id.as_str()).unwrap().set(path, value);
    }
    assert_eq!(provider.wait_running(&id).await.unwrap_err().message, "it has ended: Client.VolumeLimitExceeded");
}

#[tokio::test(start_paused = true)]
async fn allow_from_applies_to_existing_machines_and_its_removal_opens_only_those_without_own_groups() {
    let cloud = Simulated::new(0);
    cloud.0.model.lock().hidden = Duration::ZERO;
    cloud.provider().create(&request(1)).await.unwrap();
    cloud.provider_with("security_groups: default").create(&request(2)).await.unwrap();
    cloud.provider_with("security_groups: default, allow_from: 192.0.2.7").create(&request(3)).await.unwrap();
    let is_open = |node: &str, network: &str| {
        let model = cloud.0.model.lock();
        let launch = model.node(node).unwrap().request;
        let groups = model.resources.iter().filter(|found| launch.security_groups().contains(&found.id.as_str()));
        groups.flat_map(|group| &group.rules).any(|rule| rule.contains(network))
    };
    for (settings, named, anywhere) in
        [("allow_from: 192.0.2.7", [true; 3], [false; 3]), ("", [false; 3], [true, false, false])]
    {
        muster_cloud_sim::update_cloud_resources(&*cloud.provider_with(settings)).await;
        let open_to = |network| ["web-1", "web-2", "web-3"].map(|node| is_open(node, network));
        assert_eq!((open_to("192.0.2.7/32"), open_to("0.0.0.0/0")), (named, anywhere), "{settings}");
    }
}

#[tokio::test(start_paused = true)]
async fn added_disks_exist_once_despite_faults_and_kills_and_end_with_their_machine() {
    for seed in 0..20 {
        let cloud = Simulated::new(seed);
        let provider = cloud.provider();
        let id = provider.create(&request(1)).await.unwrap().id;
        provider.wait_running(&id).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        let volumes = || cloud.0.model.lock().leftovers().iter().filter(|id| id.starts_with("vol-")).count();
        cloud.0.faults_left.store(4, Ordering::Relaxed);
        cloud.0.has_faults.store(true, Ordering::Relaxed);
        let (disks, size) = (provider.capabilities().disks.unwrap(), muster_types::ByteSize(1500 << 20));
        for name in ["data.1", "data.2"] {
            tokio::time::timeout(Duration::from_millis(60 * seed), disks.attach_disk(&id, name, size)).await.ok();
            assert_eq!(disks.attach_disk(&id, name, size).await.unwrap().size.0, 2 << 30);
        }
        assert_eq!(volumes(), 3, "seed {seed}");
        disks.remove_disk(&id, "data.1").await.unwrap();
        disks.remove_disk(&id, "data.1").await.unwrap();
        assert_eq!((disks.list_disks(&id).await.unwrap()[0].name.as_str(), volumes()), ("data.2", 2), "seed {seed}");
        provider.destroy(&id).await.unwrap();
        assert_eq!(volumes(), 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_counts_only_with_proof_of_the_account() {
    for knows_account in [true, false] {
        let cloud = Simulated::new(0);
        let model = || cloud.0.model.lock();
        model().hidden = Duration::ZERO;
        model().forbidden.extend((!knows_account).then_some("GetCallerIdentity"));
        cloud.provider().create(&request(1)).await.unwrap();
        model().forbidden.insert("GetCallerIdentity");
        let list = async |key| cloud.provider_with_key(key, "").list(&Tags::new()).await;
        model().resources.retain(|found| found.kind != "instance");
        assert_eq!(list("rotated").await.unwrap(), [], "its security group is visible");
        model().resources.clear();
        assert!(list("foreign").await.unwrap_err().message.contains("it is not known"));
        assert_eq!(list("id").await.unwrap(), [], "it is the same key");
    }
}

#[tokio::test(start_paused = true)]
async fn added_disks_survive_a_termination_from_outside_until_the_cluster_is_removed() {
    let cloud = Simulated::new(0);
    let provider = cloud.provider();
    let id = provider.create(&request(1)).await.unwrap().id;
    provider.wait_running(&id).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    provider.capabilities().disks.unwrap().attach_disk(&id, "data.1", muster_types::ByteSize(1 << 30)).await.unwrap();
    cloud.0.model.lock().change("TerminateInstances", id.as_str()).unwrap();
    sleep(Duration::from_mins(10)).await;
    provider.destroy(&id).await.unwrap();
    let kept = provider.capabilities().cloud_resources.unwrap().abandoned().await.unwrap();
    assert_eq!(kept.iter().map(|disk| disk.purpose).collect::<Vec<_>>(), [muster_provider::AbandonedPurpose::DataDisk]);
    assert!(provider.capabilities().account.unwrap().resources().await.unwrap().contains(&kept[0].resource));
    provider.release().await.unwrap();
    assert!(cloud.0.model.lock().leftovers().is_empty());
}
