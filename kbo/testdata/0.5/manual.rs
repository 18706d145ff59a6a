fn docs_library_20() -> impl Sized {
#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_billed() -> Result<(), kbo::Error> {
    let kafka = kbo::Kafka::from_compose(".").await?;
    kafka.reset("seeded").await?;
    // Create your clients here, after the reset.
    Ok(())
}
}

