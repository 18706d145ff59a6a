//! Writes a topic of the latest backup into the running cluster, under another name:
//! `cargo run -p kbo --example replay -- kbo.toml orders orders-again`. The program `kbo` has to be in PATH.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

use kbo::prelude::*;
use kbo::replay::{Replay, Target};

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, file, topic, to] = &arguments[..] else {
        return Err(kbo::Error::new(Outcome::Usage, "usage: replay FILE TOPIC NEW_TOPIC"));
    };
    let cluster = Kbo::from_file(file)?.open().await?;
    let latest = cluster.find("latest", Wanted::Datasets(&[Dataset::Data])).await?;
    let kbo::backups::Contents { backup, picture, .. } =
        cluster.catalog().contents(latest.id.clone(), "replay").await?;
    // A client may have created the deleted topic again before that backup.
    if let Some(refusal) = cluster
        .emptied(&latest, &picture, std::slice::from_ref(topic))
        .await?
        .pop()
    {
        return Err(kbo::Error::new(Outcome::Refused, refusal.message));
    }
    let (replay, target) = (Replay::of(topic).to(to), Target::of(&cluster).await?);
    let report = cluster.replay(backup, picture, replay, target, |_| {}).await?;
    for text in report.warnings.iter().chain(&report.attention) {
        println!("warning: {text}");
    }
    println!("{}", report.verdict());
    std::process::exit(report.outcome().exit_code().into())
}
