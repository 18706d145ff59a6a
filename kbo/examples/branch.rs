//! Four cases run at once, each on a Kafka of its own. Run it in the folder of a Compose project that has the backup `seeded`.
//! `kbo` and `kcat` have to be in PATH.

use tokio::process::Command;

type Result = std::result::Result<(), Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result {
    let cases = ["dave", "erin", "frank", "grace"].map(|name| tokio::spawn(a_new_customer_is_the_fourth(name)));
    for case in cases {
        case.await??;
    }
    Ok(())
}

async fn a_new_customer_is_the_fourth(name: &str) -> Result {
    // The branch is removed when it is dropped, also by a panic.
    let branch = kbo::Kafka::from_compose(".").await?.branch("seeded").await?;
    let kcat = format!("kcat -b {} -t customers", branch.address());
    let script = format!("echo {name} | {kcat} -P && {kcat} -C -e");
    let read = Command::new("sh").args(["-c", &script]).output().await?;
    assert_eq!(String::from_utf8(read.stdout)?, format!("alice\nbob\ncarol\n{name}\n"));
    let written = branch.written().await?;
    assert_eq!(Vec::from_iter(written.iter().map(|record| &record.value)), [name]);
    Ok(())
}
