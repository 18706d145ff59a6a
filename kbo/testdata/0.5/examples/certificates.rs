//! Makes keystores from the certificates of `[certs]`, deploys them, and restarts the nodes as `certs.restart` says:
//! `cargo run -p kbo --example certificates -- kbo.toml`. The program `kbo` has to be in PATH.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

use kbo::certs::{CertsEvent, Check, Deploy, Make};
use kbo::prelude::*;

#[tokio::main]
async fn main() -> Result<(), kbo::Error> {
    let file = std::env::args().nth(1).unwrap_or("kbo.toml".to_owned());
    let cluster = Kbo::from_file(file)?.open().await?;
    let watch = |event: CertsEvent<'_>| match event {
        CertsEvent::Findings(findings) => findings.iter().for_each(|finding| println!("{}", finding.text)),
        CertsEvent::Preflight(finding) => println!("{finding}"),
        _ => {}
    };
    println!("{}", cluster.check_certs(&Check::default()).await?.verdict);
    println!("{}", cluster.make_certs(&Make::default(), watch).await?.verdict);
    let report = cluster.deploy_certs(&Deploy::default(), watch).await?;
    report.failures.iter().for_each(|failure| println!("failed: {failure}"));
    report.warnings.iter().for_each(|text| println!("warning: {text}"));
    println!("{}", report.verdict);
    std::process::exit(report.outcome.exit_code().into())
}
