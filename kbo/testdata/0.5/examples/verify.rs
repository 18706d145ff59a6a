//! Verifies the latest backup down to Kafka's records, in whichever store it is:
//! `cargo run -p kbo --example verify -- kbo.toml`. The program `kbo` has to be in PATH.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

use kbo::backups::{BackupEvent, VerifyMode};
use kbo::prelude::*;

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let file = std::env::args().nth(1).unwrap_or("kbo.toml".to_owned());
    let cluster = Kbo::from_file(file)?.store_alone().open().await?;
    let backups = cluster.catalog().on_event(|event| {
        if let BackupEvent::Notice(finding) = event {
            println!("{finding}");
        }
    });
    let backup = backups.find("latest", Wanted::WholeOrAny).await?;
    println!("{}", backup.lines().join("\n"));
    if !backups.verify(&backup, VerifyMode::Deep).await?.is_ok() {
        return Err(kbo::Error::new(Outcome::Damaged, "the backup is damaged"));
    }
    println!("the backup is intact");
    Ok(())
}
