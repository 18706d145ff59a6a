//! `kbo release`: ends the holds that restores have put on the retention of topics.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kbo::Cluster;
use kbo::cli::text::some_of;
use kbo::types::Hold;
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, locking};
use crate::answer::Answer;
use crate::args::ReleaseArgs;
use crate::output;

#[derive(Serialize)]
struct Release {
    /// The holds that were released, or that a dry run would release.
    released: Vec<Hold>,
    /// The holds that stay, because restored records still need them.
    needed: Vec<Hold>,
    /// The reason for each topic that is still held.
    failures: BTreeMap<String, String>,
}

pub(super) async fn run(context: &Context, args: &ReleaseArgs) -> Ended {
    let ((mut released, needed), failures) = if args.dry_run {
        (chosen(&context.cluster, args).await?, BTreeMap::new())
    } else {
        let session = context.cluster.lock_as(locking("release holds")).await?;
        let holds = chosen(&session, args).await;
        let ending = holds.as_ref().map_or(&[][..], |(ending, _)| ending);
        let failures = session.release_holds(ending).await;
        session.release().await;
        (holds?, failures)
    };
    released.retain(|hold| !failures.contains_key(&hold.topic));
    let now = Timestamp::now();
    for hold in released.iter().filter(|_| !context.global.json) {
        let original = hold
            .original_ms
            .map_or("the brokers' default".to_owned(), |ms| ms.to_string());
        let early =
            (hold.until > now).then_some("; restored records that are older than that expire at Kafka's next check");
        output::message(&format!(
            "{}: retention.ms from {} to {original}{}",
            hold.topic,
            hold.held_ms,
            early.unwrap_or_default()
        ));
    }
    for (topic, why) in &failures {
        output::error_line(&format!("failed: {topic}: {why}"));
    }
    let names = |topics: Vec<String>| some_of(&topics);
    let (outcome, mut verdict) = if !failures.is_empty() {
        let held = names(failures.keys().cloned().collect());
        let verdict =
            format!("still held: {held}; the cluster must run, and kbo's principal needs ALTER_CONFIGS on the topics");
        (Outcome::Failed, verdict)
    } else if args.dry_run {
        (Outcome::Done, "dry run; nothing was touched".to_owned())
    } else if released.is_empty() && !needed.is_empty() {
        (Outcome::Done, "no hold is past its end date".to_owned())
    } else if released.is_empty() {
        (Outcome::Done, "there is no hold to release".to_owned())
    } else {
        let topics = names(released.iter().map(|hold| hold.topic.clone()).collect());
        (
            Outcome::Done,
            format!("the original retention applies again to {topics}"),
        )
    };
    if let Some(until) = needed.iter().map(|hold| hold.until).max() {
        let topics = names(needed.iter().map(|hold| hold.topic.clone()).collect());
        verdict += &format!(
            "; the restored records of {topics} stay held until {until:.0}; `kbo release --all` or `kbo release TOPIC` lets them expire now"
        );
    }
    Ok(Answer::new(
        outcome,
        &Release {
            released,
            needed,
            failures,
        },
    )
    .verdict(verdict))
}

/// The holds to release, and those that stay because their end date has not come.
async fn chosen(cluster: &Cluster, args: &ReleaseArgs) -> Result<(Vec<Hold>, Vec<Hold>), Error> {
    let mut holds = cluster.unless_interrupted(cluster.restores()).await??.holds;
    if let Some(topic) = (args.topics.iter()).find(|topic| holds.iter().all(|hold| hold.topic != **topic)) {
        let error = Error::new(Outcome::Usage, format!("the retention of {topic} is not held"));
        return Err(error.hint("`kbo status` shows the holds"));
    }
    let now = Timestamp::now();
    holds.retain(|hold| args.topics.is_empty() || args.topics.contains(&hold.topic));
    let ends_early = args.all || !args.topics.is_empty() && !args.ended;
    Ok(holds.into_iter().partition(|hold| ends_early || hold.until <= now))
}
