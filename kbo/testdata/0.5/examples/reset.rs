//! An integration test that resets Kafka between two cases: `cargo run -p kbo --example reset -- CONTAINER [BOOTSTRAP]`.
//! `kbo` and `docker` have to be in PATH.
//!
//! Kafka's own tools in the broker's container stand in for the application under test. Use a cluster that is only for tests: a reset
//! drops all that anybody has written since the seed.
#![expect(clippy::print_stdout, reason = "a program, not the library")]

use std::error::Error;
use std::process::{Command, Stdio};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// Not `seeded`, which your own suite may use on the same cluster.
const SEED: &str = "reset-example";

#[tokio::main]
async fn main() -> Result {
    let mut arguments = std::env::args().skip(1);
    let shop = Shop {
        container: arguments.next().unwrap_or("kafka".to_owned()),
        bootstrap: arguments.next().unwrap_or("localhost:9092".to_owned()),
    };
    shop.run("kafka-topics.sh --create --if-not-exists --partitions 1 --config retention.ms=-1")?;
    shop.order(3)?;
    let seeded = shop.orders()?;

    let kafka = kbo::Kafka::from_container(&shop.container).await?;
    kafka.back_up_as(SEED).await?;
    new_orders_are_added(&shop, seeded)?;
    kafka.reset(SEED).await?;
    only_the_seeded_orders_are_there(&shop, seeded)?;
    println!("2 cases passed");
    Ok(())
}

fn new_orders_are_added(shop: &Shop, seeded: u64) -> Result {
    shop.order(2)?;
    assert_eq!(shop.orders()?, seeded + 2);
    Ok(())
}

fn only_the_seeded_orders_are_there(shop: &Shop, seeded: u64) -> Result {
    assert_eq!(shop.orders()?, seeded);
    Ok(())
}

/// The application. Each call makes a new client, because a client must not outlive a reset.
struct Shop {
    container: String,
    bootstrap: String,
}

impl Shop {
    fn order(&self, count: u64) -> Result {
        self.run(&format!("seq {count} | kafka-console-producer.sh")).map(drop)
    }

    fn orders(&self) -> Result<u64> {
        let line = self.run("kafka-get-offsets.sh")?;
        Ok(line.trim().rsplit(':').next().unwrap_or_default().parse()?)
    }

    fn run(&self, tool: &str) -> Result<String> {
        let script = format!("PATH=/opt/kafka/bin:$PATH; {tool} --topic reset-example --bootstrap-server \"$0\"");
        let output = Command::new("docker")
            .args(["exec", &self.container, "sh", "-c", &script, &self.bootstrap])
            .stderr(Stdio::inherit())
            .output()?;
        if !output.status.success() {
            return Err(format!("{tool}: {}", output.status).into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}
