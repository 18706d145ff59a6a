//! Makes one call of the library, for `cargo xtask bench commands` to time. `KBO` names the program for the nodes.

use anyhow::{Context, Result, bail, ensure};
use kbo::prelude::*;
use kbo::replay::{Replay, Target};
use kbo::seed::Capture;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let program = std::env::var_os("KBO").context("KBO is not set")?;
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [config, "backup"] => {
            let kafka = kbo::Kafka::from_file(config).await?;
            kafka.with(move |kbo| kbo.program(&program)).back_up().await?;
        }
        [_, "capture", bootstrap, file] => {
            Capture::of([bootstrap]).run(file, |_| {}).await?;
        }
        [config, "replay", topic, to] => {
            let cluster = Kbo::from_file(config)?.program(program).open().await?;
            let id = cluster.find("latest", Wanted::Whole).await?.id;
            let kbo::backups::Contents { backup, picture, .. } = cluster.catalog().contents(id, "replay").await?;
            let (replay, target) = (Replay::of(topic).to(to), Target::of(&cluster).await?);
            let report = cluster.replay(backup, picture, replay, target, |_| {}).await?;
            ensure!(report.outcome() == Outcome::Done, "{}", report.verdict());
        }
        _ => bail!("run `cargo xtask bench commands`"),
    }
    Ok(())
}
