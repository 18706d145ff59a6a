//! Backs up a cluster: `cargo run -p kbo --example backup -- kbo.toml`. The program `kbo` has to be in PATH.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let file = std::env::args().nth(1).unwrap_or("kbo.toml".to_owned());
    let kafka = kbo::Kafka::from_file(file).await?;
    println!("{}", kafka.back_up().await?.verdict);
    Ok(())
}
