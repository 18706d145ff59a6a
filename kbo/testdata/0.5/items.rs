fn backup_53() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
println!("{}", backup.about);
Ok(()) }
}

fn backup_101() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
let backup = cluster.find_at("2026-11-22T12:00:00Z".parse()?, kbo::Wanted::Whole).await?;
drop(backup); Ok(()) }
}

fn backup_191() -> impl Sized {
let pin = kbo::new_pin("before the upgrade")?;
assert_eq!(pin.reason.as_deref(), Some("before the upgrade"));
Ok::<(), kbo::Error>(())
}

fn backup_247() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
use kbo::prelude::*;

let backup = cluster.find("latest", Wanted::Whole).await?;
let restore = Restore::of(backup).only(&[Dataset::Data]).previous(Previous::Keep);
println!("{}", cluster.plan_restore(restore).await?);
Ok(()) }
}

fn backups_copy_168() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
let store = cluster.lock_store("copy").await?;
store.copy(&backup.id, kbo::Which::Repository, std::sync::Arc::new(|_, _| {})).await?;
store.release().await;
Ok(()) }
}

fn backups_local_store_17() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let store = cluster.local_store();
println!("{} backups", store.backups().list().await?.len());
for finding in store.verify().await? {
    println!("{finding}");
}
Ok(()) }
}

fn backups_local_store_66() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
let file = Box::new(std::fs::File::open("backup.tar")?);
let manifest = cluster.local_store().import(file, None, &Default::default()).await?;
println!("imported {}", manifest.id);
Ok(()) }
}

fn backups_second_125() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
if let Some(copies) = cluster.copies().await? {
    println!("{} backups have no copy yet", copies.pending.len());
}
Ok(()) }
}

fn backups_second_156() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let copier = cluster.copier().await?;
for id in &copier.copies().await?.pending {
    copier.copy(id, |_bytes| {}).await?;
}
Ok(()) }
}

fn cluster_120() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
for backup in cluster.backups().await? {
    println!("{} of {}", backup.id, backup.kind);
}
Ok(()) }
}

fn cluster_138() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{} backups", cluster.overview().await?.len());
Ok(()) }
}

fn cluster_154() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let listed = cluster.backups().await?;
println!("{:?}", cluster.identity(&listed).await?);
Ok(()) }
}

fn cluster_169() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let listed = cluster.backups().await?;
let history = cluster.history(&listed, &cluster.identity(&listed).await?).await;
println!("{} backups are kept until `kbo adopt`", history.spared().len());
Ok(()) }
}

fn cluster_182() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let (states, unreachable) = cluster.states().await;
for (node, state) in &states {
    println!("{node}: {state}");
}
for (node, error) in &unreachable {
    println!("{node}: {error}");
}
Ok(()) }
}

fn cluster_202() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
if !cluster.left_frozen().await.is_empty() {
    cluster.recover().await?;
}
Ok(()) }
}

fn cluster_215() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let (kept, _unknown) = cluster.kept().await;
println!("{} restores can be taken back", kept.iter().filter(|kept| kept.complete).count());
Ok(()) }
}

fn cluster_255() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
if cluster.needs_recovery().await? {
    println!("{}", cluster.recover().await?);
}
Ok(()) }
}

fn cluster_272() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.plan_backup(kbo::BackupKind::Cluster).await?);
Ok(()) }
}

fn cluster_308() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
println!("{}", cluster.plan_restore(backup).await?);
Ok(()) }
}

fn cluster_443() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.plan_return(None).await?);
Ok(()) }
}

fn cluster_457() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
use kbo::kbo_core::orchestrator::CreateRequest;

let request = CreateRequest::new(kbo::containers::bodies(cluster.config())?);
println!("{}", cluster.plan_create(&request).await?);
Ok(()) }
}

fn cluster_474() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.plan_remove(&[], false).await?);
Ok(()) }
}

fn cluster_489() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let request = kbo::containers::formatting(cluster.config(), kbo::containers::new_cluster_id())?;
println!("{}", cluster.plan_format(&request).await?);
Ok(()) }
}

fn cluster_504() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let rotation = cluster.plan_rotation(&Default::default()).await?;
println!("{}", rotation.summary());
Ok(()) }
}

fn comparison_84() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
let backup = cluster.catalog().contents(id, "diff").await?;
println!("{} differences", cluster.compare(&backup, None, u64::MAX).await?.differences.len());
Ok(()) }
}

fn config_43() -> impl Sized {
let (config, file) = kbo::config::load(None)?;
println!("{} of {}", config.cluster_name, file.display());
Ok::<(), kbo::Error>(())
}

fn config_91() -> impl Sized {
use std::path::Path;

let config = kbo::config::load_for(Path::new("/etc/kbo/kbo.toml"), Some(Path::new("/home/backup")))?;
println!("{}", config.storage.cold.display());
Ok::<(), kbo::Error>(())
}

fn config_183() -> impl Sized {
let text = r#"
    [cluster]
    name = "dev"
    [storage]
    cold = "/backup"
    [defaults]
    data = "/var/lib/kafka"
    transport = "local"
    [[node]]
    name = "k1"
    role = "combined"
"#;
let config = kbo::config::parse(text)?;
assert_eq!(config.cluster.start_order().len(), 1);
Ok::<(), kbo::Error>(())
}

fn containers_17() -> impl Sized {
let (config, _) = kbo::config::load(None)?;
println!("{} containers are described", kbo::containers::bodies(&config)?.len());
Ok::<(), kbo::Error>(())
}

fn containers_105() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
use kbo::containers::{formatting, new_cluster_id};

let request = formatting(cluster.config(), new_cluster_id())?;
println!("{}", cluster.plan_format(&request).await?);
Ok(()) }
}

fn definition_19() -> impl Sized {
let text = "[defaults.container.environment]\nSSL_PASSWORD = \"hunter2\" # of the keystore\nHEAP = \"4g\"\n";
let kept = kbo::definition::without_secrets(text).unwrap_or_default();
assert_eq!(kept, text.replace("hunter2", "[redacted]").replace(" # of the keystore", ""));
}

fn draft_147() -> impl Sized {
use kbo::draft::{Commented, Draft, DraftNode};
use kbo::kbo_core::inventory::Role;

let data = Commented::with(vec!["/var/lib/kafka".to_owned()], "its log dirs");
let mut node = DraftNode::new("k1", Role::Combined, data);
node.host = Some("10.0.0.1".to_owned());
let draft = Draft::new("dev".to_owned(), "/backup".to_owned(), vec![node]);
let config = kbo::config::parse(&draft.to_toml())?;
assert_eq!(config.cluster_name.as_str(), "dev");
Ok::<(), kbo::Error>(())
}

fn error_20() -> impl Sized {
use kbo::{Error, Outcome};

let error = Error::new(Outcome::Usage, "there is no backup 2026").hint("`kbo list` shows all backups");
assert_eq!(error.to_string(), "there is no backup 2026");
assert_eq!(error.outcome.exit_code(), 2);
}

fn event_16() -> impl Sized {
use kbo::Event;
use kbo::prelude::MonitorEvent;

fn watch(event: Event) {
    match event {
        Event::Run(MonitorEvent::Phase(phase)) => println!("{phase}"),
        Event::Run(MonitorEvent::Warning { message, .. }) => println!("warning: {message}"),
        Event::Recovering => println!("undoing a dead run"),
        _ => {}
    }
}
watch(Event::Recovering);
}

fn import_mod_179() -> impl Sized {
use kbo::import::{Overrides, Scope, Source, import};

let text = "[nodes]\nkafka-controller-1=10.0.0.1\nkafka-broker-1=10.0.0.2\n";
let file = Source::new("config.ini", text, Scope::Main);
let imported = import(&[file], &Overrides::default())?;
assert!(imported.toml.contains("kafka-broker-1"));
Ok::<(), kbo::import::ImportError>(())
}

fn kafka_24() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let kafka = kbo::Kafka::from_compose(".").await?;
kafka.back_up_as("seeded").await?;
// A test writes records here.
kafka.reset("seeded").await?;
Ok(()) }
}

fn kafka_87() -> impl Sized {
async fn example(kafka: kbo::Kafka) {
let kafka = kafka.with(|kbo| kbo.program("/opt/kbo/bin/kbo").on_event(|event| println!("{event:?}")));
}
}

fn open_32() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
use kbo::prelude::*;

let cancel = Cancel::default();
let cluster = Kbo::from_file("/etc/kbo/kbo.toml")?
    .program("/opt/kbo/bin/kbo")
    .cancel(cancel.clone())
    .on_event(|event| println!("{event:?}"))
    .open()
    .await?;
drop(cluster); Ok(()) }
}

fn open_84() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let cluster = kbo::Kbo::find()?.open().await?;
println!("{}", cluster.name());
Ok(()) }
}

fn open_99() -> impl Sized {
let text = "[cluster]\nname = 'dev'\n[storage]\ncold = '/cold'\n[defaults]\ndata = '/data'\ntransport = 'local'\n[[node]]\nname = 'k'\nrole = 'combined'";
let kbo = kbo::Kbo::new(kbo::config::parse(text)?);
let kbo = kbo.configure(|config| config.settings.allow_degraded = true);
drop(kbo);
Ok::<(), kbo::Error>(())
}

fn open_173() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let cluster = kbo::Kbo::find()?.store_alone().open().await?;
println!("{} backups", cluster.backups().await?.len());
Ok(()) }
}

fn open_217() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let cluster = kbo::Kbo::from_file("kbo.toml")?.open().await?;
println!("{} has {} nodes", cluster.name(), cluster.nodes().len());
Ok(()) }
}

fn passphrases_21() -> impl Sized {
use kbo::{Passphrases, Secret};

let passphrases = Passphrases::asking(|key| {
    let from_a_vault = std::env::var("DEPLOY_KEY_PASSPHRASE").ok();
    Ok(from_a_vault.filter(|_| key.ends_with("deploy_ed25519")).map(Secret::new))
});
let _ = passphrases;
}

fn plan_20() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let plan = cluster.plan_backup(kbo::BackupKind::Cluster).await?;
println!("{plan}");
if plan.is_refused() {
    println!("{} findings", plan.findings().len());
}
Ok(()) }
}

fn power_12() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
use kbo::prelude::*;

let session = cluster.lock("update of the brokers").await?;
let brokers = cluster.config().cluster.start_order().iter().filter(|node| node.role.is_broker());
let brokers: Vec<_> = brokers.map(|node| node.name.clone()).collect();
let plan = session.plan_power(Power::rolling_restart().only(&brokers)).await?;
println!("{}", session.run(plan).await.verdict);
Ok(()) }
}

fn power_107() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.plan_power(kbo::Power::stop()).await?);
Ok(()) }
}

fn replay_mod_176() -> impl Sized {
use kbo::replay::{Replay, Target};

async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
let kbo::backups::Contents { backup, picture, .. } = cluster.catalog().contents(id, "replay").await?;
let (replay, target) = (Replay::of("orders").to("orders-yesterday"), Target::of(&cluster).await?);
println!("{}", cluster.replay(backup, picture, replay, target, |_| {}).await?.verdict());
Ok(()) }
}

fn reset_15() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.reset("seeded").await?.verdict);
Ok(()) }
}

fn serving_24() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
for hold in cluster.restores().await?.holds {
    println!("{hold}");
}
Ok(()) }
}

fn serving_184() -> impl Sized {
async fn example(session: kbo::Session) -> Result<(), kbo::Error> {
let holds = session.restores().await?.holds;
for (topic, why) in session.release_holds(&holds).await {
    println!("{topic}: {why}");
}
Ok(()) }
}

fn session_26() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
use std::time::Duration;

let session = cluster.lock_as(kbo::Locking::new("nightly backup").wait(Duration::from_secs(600))).await?;
drop(session); Ok(()) }
}

fn session_127() -> impl Sized {
async fn example(session: kbo::Session) -> Result<(), kbo::Error> {
let plan = session.plan_backup(kbo::BackupKind::Cluster).await?;
let report = session.run(plan).await;
println!("{}", report.verdict);
Ok(()) }
}

fn session_178() -> impl Sized {
async fn example(session: kbo::Session) -> Result<(), kbo::Error> {
let (kept, _unknown) = session.kept().await;
for kept in &kept {
    for (node, error) in session.discard(kept).await {
        println!("{node}: {error}");
    }
}
Ok(()) }
}

fn session_252() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("latest", kbo::Wanted::WholeOrAny).await?;
let store = cluster.lock_store("pin").await?;
store.pin(&backup.id, &kbo::new_pin("before the upgrade")?).await?;
store.release().await;
Ok(()) }
}

fn session_269() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("20261221T213344Z", kbo::Wanted::Whole).await?;
let store = cluster.lock_store("unpin").await?;
store.unpin(&backup.id).await?;
store.release().await;
Ok(()) }
}

fn session_287() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let store = cluster.lock_store("rotate").await?;
let (rotation, _unfinished) = store.rotate(&Default::default()).await?;
println!("{}", rotation.summary());
store.release().await;
Ok(()) }
}

fn session_307() -> impl Sized {
async fn example(cluster: kbo::Cluster, new_id: kbo::kbo_core::ids::ClusterId) -> Result<(), kbo::Error> {
let store = cluster.lock_store("adopt").await?;
store.adopt(&new_id).await?;
store.release().await;
Ok(()) }
}

fn session_349() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let session = kbo::Kbo::from_file("kbo.toml")?.open().await?.lock("backup").await?;
drop(session); Ok(()) }
}

fn session_364() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let patient = kbo::Locking::new("backup").wait(std::time::Duration::from_secs(600));
let session = cluster.lock_as(patient).await?;
session.release().await;
Ok(()) }
}

fn session_408() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let store = cluster.lock_store("maintenance").await?;
// No run starts in the meantime.
store.release().await;
Ok(()) }
}

fn session_428() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
println!("{}", cluster.recover().await?);
Ok(()) }
}

fn topics_24() -> impl Sized {
use kbo::kbo_archive::topics::{Watch, look};

async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
let backup = cluster.look_into(&id).await?;
let picture = look(&*backup, &Watch { progress: &|_, _| {}, cancel: &|| false })?;
for (name, topic) in &picture.topics {
    println!("{name}: {} partitions", topic.partitions.len());
}
Ok(()) }
}

fn topics_45() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.examine(&cluster.find("latest", kbo::Wanted::Whole).await?.id, "cat").await?;
drop(backup); Ok(()) }
}

fn topics_75() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let (picture, silent) = cluster.live_picture().await?;
println!("{} topics; {} brokers did not answer", picture.topics.len(), silent.len());
Ok(()) }
}

