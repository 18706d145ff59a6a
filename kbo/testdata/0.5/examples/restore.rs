//! Restores a backup: `cargo run -p kbo --example restore -- kbo.toml latest`. The program `kbo` has to be in PATH.
//!
//! It does not ask for confirmation. The data on the nodes are replaced, and kept beside the new data until every
//! node has been ready.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let mut arguments = std::env::args().skip(1);
    let file = arguments.next().unwrap_or("kbo.toml".to_owned());
    let wanted = arguments.next().unwrap_or("latest".to_owned());
    let kafka = kbo::Kafka::from_file(file).await?;
    println!("{}", kafka.restore(&wanted).await?.verdict);
    Ok(())
}
