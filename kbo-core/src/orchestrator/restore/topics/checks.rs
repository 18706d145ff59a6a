//! What the running brokers have to confirm, before topics are replaced and after.

use std::time::Duration;

use super::brokers::{Brokers, ends};
use super::readers::{of_share_groups, update};
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::{PlannedTopic, PlannedTopics};
use crate::ports::topics::Admin;
use crate::preflight::{Finding, Severity, refuses};
use crate::text::some_of;

/// How long the topics must stay without new records.
const QUIET: Duration = Duration::from_secs(2);

/// How long Kafka remembers a client that was killed: by default 45 s for a member of a group, and up to 70 s for a transaction.
const LINGER: Duration = Duration::from_secs(75);

impl Brokers<'_> {
    /// Finds the obstacles, and lets Kafka check the changes. Returns the plan with exact first offsets of the topics to
    /// delete, and with the offsets of share groups: the brokers' files, of which it was made, may be a minute behind.
    pub(super) async fn preflight(&self, stops_companions: bool) -> Result<(Vec<Finding>, PlannedTopics), StepError> {
        let (mut findings, mut plan) = (self.obstacles().await?, self.plan.clone());
        for finding in findings
            .iter_mut()
            .filter(|finding| stops_companions && finding.is_of_clients)
        {
            finding.severity = Severity::Note;
            let hint = "companions stop first; if other clients remain, the restore ends before it changes a topic";
            finding.hint = Some(hint.to_owned());
        }
        if refuses(&findings) {
            return Ok((findings, plan));
        }
        update(&mut plan, &of_share_groups(&self.groups().await?));
        findings.extend(plan.warning_of_groups());
        for (name, planned) in &mut plan.topics {
            let (shape, dry_run) = (&planned.shape, true);
            if planned.is_created {
                let (topic, shape) = (name.clone(), shape.clone());
                self.change(Admin::Create {
                    topic,
                    shape,
                    replacing: None,
                    dry_run,
                })
                .await?;
            }
            let Some(former) = &mut planned.former else { continue };
            former.told = Some(self.config(Admin::Config(name.clone())).await?);
            for config in [
                shape.suspended().config,
                shape.config.clone(),
                former.shape.config.clone(),
            ] {
                let topic = name.clone();
                self.change(Admin::Configure { topic, config, dry_run }).await?;
            }
            if planned.is_created {
                let extents = self.extents(name, &former.shape.replicas).await?;
                for (number, start) in (0..).zip(&mut former.starts) {
                    let replicas = extents.iter().filter(|(_, extent)| extent.name.number == number);
                    *start = replicas.fold(*start, |start, (_, extent)| start.max(extent.start));
                }
            }
        }
        Ok((findings, plan))
    }

    /// Fails if an undo would bring back stale settings, or replicas that have stopped at different offsets. Returns the name, the id and the end
    /// offsets of each topic that exists.
    pub(super) async fn check_unchanged(&self) -> Result<Vec<(&String, &String, Vec<i64>)>, StepError> {
        let (mut before, mut found) = (vec![], vec![]);
        for (name, topic) in &self.plan.topics {
            let Some(former) = &topic.former else { continue };
            let config = self.config(Admin::Config(name.clone())).await?;
            if former.told.as_ref().is_some_and(|told| *told != config) {
                let text = format!("the configuration of {name} has changed since kbo looked at it");
                return Err(wrong(text, "run the command again"));
            }
            before.push((name, former, self.extents(name, &former.shape.replicas).await?));
        }
        if !before.is_empty() {
            self.o.clock.sleep(QUIET).await;
        }
        for (name, former, then) in before {
            let now = self.extents(name, &former.shape.replicas).await?;
            if then.iter().zip(&now).any(|((_, then), (_, now))| then.end != now.end) {
                let text = format!("clients are writing to {name}, so an undo could lose their records");
                return Err(wrong(text, "stop its producers, and run the command again"));
            }
            found.push((name, &former.id, ends(now)));
        }
        Ok(found)
    }

    /// Fails if there is an obstacle. The clients of stopped companions get the time to expire.
    pub(super) async fn check_obstacles(&self, stops_companions: bool) -> Result<(), StepError> {
        let from = self.o.clock.monotonic();
        while let Some(finding) = self.obstacles().await?.into_iter().next() {
            if !(stops_companions
                && finding.is_of_clients
                && !self.o.cancel.is_asked()
                && self.o.waits(from, LINGER).await)
            {
                return Err(wrong(finding.message, finding.hint.unwrap_or_default()));
            }
        }
        Ok(())
    }

    /// Reasons not to replace the topics now.
    pub(super) async fn obstacles(&self) -> Result<Vec<Finding>, StepError> {
        let (mut findings, mut of_clients) = (vec![], vec![]);
        let mut refuse = |text: String, hint: &str| findings.push(Finding::refusal(text).hint(hint));
        let mut in_use = |text: String, hint: &str| of_clients.push(Finding::refusal(text).hint(hint).of_clients());
        let (described, mut present) = (self.described(None).await?, self.plan.clone());
        for (name, topic) in &mut present.topics {
            let now = described.get(name);
            let planned = topic.former.as_ref().map(|former| (&former.id, &former.shape.replicas));
            if now.map(|now| (&now.id, &now.replicas)) != planned {
                let text = format!("{name} was created, deleted or reassigned since kbo looked at it");
                refuse(text, "stop the clients of the topic, and run the command again");
                continue;
            }
            let Some((now, former)) = now.zip(topic.former.as_mut()) else {
                continue;
            };
            // The restored replica would join the ISR. After an undo it could then lead with the records that it lacks.
            if !now.is_whole {
                let text = format!("{name} has replicas that are not in sync, so a failed restore could not be undone");
                refuse(text, "wait until they are, or delete the topic first");
                continue;
            }
            let extents = self.extents(name, &now.replicas).await?;
            let open = extents.iter().filter_map(|(_, extent)| {
                let (high_watermark, stable) = extent.readable?;
                (stable < high_watermark).then(|| format!("{} from offset {stable}", extent.name))
            });
            let open: Vec<String> = open.collect();
            if !open.is_empty() {
                in_use(
                    format!(
                        "a transaction is open in {}: it would lose a part of its records",
                        some_of(&open)
                    ),
                    "stop its producer and wait for transaction.timeout.ms, or end it with kafka-transactions.sh",
                );
            }
            former.ends = ends(extents);
        }
        findings.append(&mut of_clients);
        findings.extend(self.readers(present).await?);
        Ok(findings)
    }

    /// Compares every replica of a restored topic with the backup. Returns whether clients have appended to it already, and
    /// a partition whose first records they have deleted.
    pub(super) async fn verify(&self, name: &str, topic: &PlannedTopic) -> Result<(bool, Option<String>), StepError> {
        let (mut has_grown, mut trimmed) = (false, None);
        let extents = self.extents(name, &topic.shape.replicas).await?;
        for (_, wanted) in &topic.partitions {
            for (node, found) in extents.iter().filter(|(_, found)| found.name == wanted.name) {
                let (partition, hint) = (&wanted.name, "look for the partition in that broker's log");
                if !(wanted.start..=wanted.end).contains(&found.start) || found.end < wanted.end {
                    let (found, wanted) = (found.start..found.end, wanted.start..wanted.end);
                    let text = format!("{node} has the offsets {found:?} of {partition} instead of {wanted:?}");
                    return Err(wrong(text, hint));
                }
                if let Some((_, stable)) = found.readable.filter(|(_, stable)| *stable < wanted.end) {
                    let text = format!("{node} has a hanging transaction in {partition} at offset {stable}");
                    return Err(wrong(text, hint));
                }
                if found.start > wanted.start {
                    trimmed = Some(format!(
                        "{partition} begins at offset {} instead of {}",
                        found.start, wanted.start
                    ));
                }
                has_grown |= found.end > wanted.end;
            }
        }
        Ok((has_grown, trimmed))
    }
}
