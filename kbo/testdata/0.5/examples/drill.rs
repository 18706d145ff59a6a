//! Rehearses a backup in throwaway containers: `cargo run -p kbo --example drill -- kbo.toml latest`.
//! The program `kbo` has to be in PATH.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

use kbo::drill::{Drill, DrillEvent};
use kbo::prelude::*;

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let file = std::env::args().nth(1).unwrap_or("kbo.toml".to_owned());
    let wanted = std::env::args().nth(2).unwrap_or("latest".to_owned());
    let cluster = Kbo::from_file(file)?.store_alone().open().await?;
    let backup = cluster.find(&wanted, Wanted::Datasets(&[Dataset::Data])).await?;
    let watch = |event: DrillEvent<'_>| match event {
        DrillEvent::Step { title, .. } => println!("{title}"),
        DrillEvent::Warning(text) => println!("warning: {text}"),
        _ => {}
    };
    let drill = Drill::configured(cluster.config(), None, &mut kbo::Passphrases::default())?;
    let report = cluster.drill(&backup.id, &drill, watch).await?;
    println!("{}", report.verdict());
    std::process::exit(report.outcome().exit_code().into())
}
