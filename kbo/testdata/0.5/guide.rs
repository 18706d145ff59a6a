fn backups_mod_3() -> impl Sized {
use kbo::backups::VerifyMode;

async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backups = cluster.catalog();
let latest = backups.find("latest", kbo::Wanted::WholeOrAny).await?;
assert!(backups.verify(&latest, VerifyMode::Deep).await?.is_ok());
Ok(()) }
}

fn branch_mod_3() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let branch = kbo::Kafka::from_compose(".").await?.branch("seeded").await?;
println!("bootstrap.servers={}", branch.address());
drop(branch); // removes it
Ok(()) }
}

fn discovery_mod_4() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
use kbo::discovery::{Choice, locate};

let located = locate(&Choice::Compose("shop".to_owned())).await?;
let cluster = kbo::Kbo::new(located.config).open().await?;
println!("{} backups", cluster.backups().await?.len());
Ok(()) }
}

fn drill_mod_6() -> impl Sized {
use kbo::drill::Drill;
use kbo::prelude::*;

async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let backup = cluster.find("latest", Wanted::Whole).await?;
let drilled = cluster.drill(&backup.id, &Drill::default(), |_| {}).await?;
println!("{}", drilled.verdict());
Ok(()) }
}

fn hooks_mod_6() -> impl Sized {
use kbo::hooks::{Job, RunKind};

async fn example() -> Result<(), kbo::Error> {
let cluster = kbo::Kbo::from_file("kbo.toml")?.open().await?;
let (report, hooks) = cluster.back_up(Job::new(RunKind::Cluster, "kbo.toml")).await;
println!("{}; {} hooks ran", report?.verdict, hooks.runs.len());
Ok(()) }
}

fn lib_10() -> impl Sized {
async fn example() -> Result<(), kbo::Error> {
let kafka = kbo::Kafka::from_compose(".").await?;

println!("{}", kafka.back_up_instant().await?.verdict);
kafka.restore("latest").await?;

kafka.back_up_as("seeded").await?; // once
kafka.reset("seeded").await?; // before each test
Ok(()) }
}

fn lib_37() -> impl Sized {
use kbo::prelude::*;

async fn example() -> Result<(), kbo::Error> {
let session = Kbo::from_file("kbo.toml")?.open().await?.lock("backup").await?;
let plan = session.plan_backup(BackupKind::Cluster).await?;
println!("{plan}");
let report = session.run(plan).await;
println!("{}", report.verdict);
Ok(()) }
}

fn lib_63() -> impl Sized {
use kbo::prelude::*;

async fn example() -> Result<(), kbo::Error> {
let session = Kbo::from_file("kbo.toml")?.open().await?.lock("restore").await?;
let backup = session.find("latest", Wanted::Whole).await?;
let plan = session.plan_restore(backup).await?;
let report = session.run(plan).await;
println!("{}", report.verdict);
Ok(()) }
}

fn lib_81() -> impl Sized {
use kbo::prelude::*;

async fn example() -> Result<(), kbo::Error> {
let session = Kbo::from_file("kbo.toml")?.open().await?.lock("maintenance").await?;
let plan = session.plan_power(Power::stop()).await?;
println!("{}", session.run(plan).await.verdict);
Ok(()) }
}

fn lib_132() -> impl Sized {
use kbo::prelude::*;
fn example(cluster: kbo::Cluster) {
tokio::spawn(async move {
    let session = cluster.lock("backup").await?;
    let plan = session.plan_backup(BackupKind::Cluster).await?;
    Ok::<_, kbo::Error>(session.run(plan).await)
});
}
}

fn onto_mod_14() -> impl Sized {
use kbo::onto::Onto;
use kbo::prelude::*;

async fn example() -> Result<(), kbo::Error> {
let original = Kbo::from_file("kbo.toml")?.store_alone().open().await?;
let backup = original.find("latest", Wanted::Whole).await?;
let onto = Onto::from_file("test.toml")?.new_cluster_id(true);
let plan = original.plan_onto(backup, &onto, Kbo::new(onto.config().clone())).await?;
println!("{plan}");
println!("{}", plan.run(|_| {}).await?.verdict);
Ok(()) }
}

fn replay_mod_7() -> impl Sized {
use kbo::replay::{Replay, Target};

async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
let kbo::backups::Contents { backup, picture, .. } = cluster.catalog().contents(id, "replay").await?;
let replay = Replay::of("orders").to("orders-again");
let replayed = cluster.replay(backup, picture, replay, Target::of(&cluster).await?, |_| {}).await?;
println!("{}", replayed.verdict());
Ok(()) }
}

fn report_mod_3() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let report = cluster.report(&kbo::schedule::Schedules::of("kbo.toml")).await?;
report.write_html("backups.html".as_ref())?;
println!("{}", report.verdict.sentence);
Ok(()) }
}

fn schedule_mod_4() -> impl Sized {
use kbo::schedule::{InstallRequest, RunKind, Schedules, When};

let nightly = InstallRequest::new(RunKind::Cluster, When::At("03:00".parse()?));
println!("{}", Schedules::of("/etc/kbo/kbo.toml").install(&nightly)?.verdict);
Ok::<(), Box<dyn std::error::Error>>(())
}

fn seed_mod_3() -> impl Sized {
use kbo::seed::{Capture, Seed};

async fn example() -> Result<(), kbo::Error> {
Capture::of(["staging:9092"]).run("seed.tar", |_| {}).await?;
let branch = Seed::open("seed.tar").await?.branch(&Default::default(), |_| {}).await?;
println!("bootstrap.servers={}", branch.address());
Ok(()) }
}

fn status_mod_3() -> impl Sized {
async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
let status = cluster.status(&kbo::schedule::Schedules::of("kbo.toml")).await?;
println!("{}", status.verdict());
Ok(()) }
}

