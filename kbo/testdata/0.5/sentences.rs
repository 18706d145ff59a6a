// The names that docs/library.md and the front page of the guide show outside their blocks of code.

async fn the_calls() -> Result<(), kbo::Error> {
    kbo::Kafka::from_container("kafka").await?;
    let kafka = kbo::Kafka::from_file("kbo.toml").await?;
    let kafka = kafka.with(|kbo| kbo.configure(|config| config.settings.trusts_restarts = true));
    let report: kbo::Report = kafka.back_up().await?;
    let _ = (report.id, report.verdict, report.warnings, report.attention);
    let _ = (report.outcome, report.findings, report.served, report.holds);
    let _: kbo::Cluster = kafka.cluster().await?;
    if let Err(error) = kafka.back_up_cold().await {
        let _ = (error.message, error.hint, error.outcome == kbo::Outcome::Refused);
    }
    Ok(())
}

async fn seed_files(imaging: &kbo::branch::Imaging, mut how: kbo::branch::Branching) -> Result<(), kbo::Error> {
    use kbo::seed::Seed;

    (how.port, how.hostname) = (Some(9092), Some("kafka".into()));
    let mut branch = Seed::empty().await?.branch(&how, |_| {}).await?;
    branch.save("seed.tar").await?;
    branch.reset().await?;
    Seed::open("seed.tar").await?.image(imaging, |_| {}).await?;
    let _ = (Seed::contents, Seed::verify);
    let _ = async |seed: Seed, replay, target| Seed::replay(&seed, replay, target, |_| {}).await;
    Ok(())
}
