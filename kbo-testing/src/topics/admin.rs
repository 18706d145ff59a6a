//! What a fake broker answers about single topics.

use kbo_core::ports::serving::{GroupState, ServingAnswer};
use kbo_core::ports::topics::{Admin, Described, Extent, LiveGroup, PartitionName, TopicsAnswer};
use kbo_core::topics::Committed;

use super::{Topics, end};

impl Topics {
    pub(crate) fn administer(&mut self, broker: i32, request: &Admin) -> TopicsAnswer {
        if !self.serving.contains(&broker) {
            return TopicsAnswer::NotYet("connection refused".to_owned());
        }
        let answer = self.answer(broker, request);
        self.advance();
        answer.unwrap_or_else(|| TopicsAnswer::NotYet("unknown topic or partition".to_owned()))
    }

    pub(crate) fn groups(&self, broker: i32, names: &[String]) -> ServingAnswer {
        let state = |group: &String| {
            let offsets = self.topics.iter().map(|(name, topic)| {
                let offsets = topic.groups.get(group).into_iter().flatten();
                (name.clone(), offsets.map(|one| (one.partition, one.offset)).collect())
            });
            (group.clone(), GroupState::Offsets(offsets.collect()))
        };
        ServingAnswer::Groups(
            names
                .iter()
                .filter(|_| self.serving.contains(&broker))
                .map(state)
                .collect(),
        )
    }

    fn answer(&mut self, broker: i32, request: &Admin) -> Option<TopicsAnswer> {
        match request {
            Admin::Describe(names) => {
                let described = names
                    .iter()
                    .filter_map(|name| Some((name.clone(), self.describe(name)?)));
                return Some(TopicsAnswer::Topics(described.collect()));
            }
            Admin::Offsets(names) => {
                let extents: Option<_> = names.iter().map(|name| self.extent(broker, name)).collect();
                return extents.map(TopicsAnswer::Offsets);
            }
            Admin::Config(name) | Admin::EffectiveConfig(name) => {
                return Some(TopicsAnswer::Config(self.topics.get(name)?.shape.config.clone()));
            }
            Admin::Defaults(_) => return Some(TopicsAnswer::Config([].into())),
            Admin::Groups => {
                let names = self.topics.values().flat_map(|topic| topic.groups.keys().cloned());
                let groups = names.map(|name| LiveGroup {
                    name,
                    has_members: false,
                    shares: [].into(),
                });
                return Some(TopicsAnswer::Groups(groups.collect()));
            }
            Admin::WakeCoordinators | Admin::Create { dry_run: true, .. } | Admin::Configure { dry_run: true, .. } => {
                return Some(TopicsAnswer::Done);
            }
            Admin::Create {
                topic,
                shape,
                replacing,
                ..
            } => {
                self.topics.retain(|_, known| Some(&known.id) != replacing.as_ref());
                let id = format!("{:x}", self.dice.u64(..));
                self.create(topic, id, shape);
            }
            Admin::Delete(id) => self.topics.retain(|_, known| known.id != *id),
            Admin::Configure { topic, config, .. } => self.topics.get_mut(topic)?.shape.config.clone_from(config),
            Admin::Commit {
                group,
                offsets,
                overwrites,
            } => {
                let groups = &mut self.topics.get_mut(&offsets.first()?.topic)?.groups;
                if *overwrites || !groups.contains_key(group) {
                    // The time of a commit is the coordinator's.
                    let timeless = offsets.iter().map(|one| Committed { time: 0, ..one.clone() });
                    groups.insert(group.clone(), timeless.collect());
                }
            }
        }
        self.is_producing = true;
        Some(TopicsAnswer::Done)
    }

    fn describe(&self, name: &str) -> Option<Described> {
        let topic = self.topics.get(name)?;
        Some(Described {
            id: topic.id.clone(),
            replicas: topic.shape.replicas.clone(),
            is_whole: topic
                .shape
                .replicas
                .iter()
                .flatten()
                .all(|broker| self.serving.contains(broker)),
        })
    }

    fn extent(&self, broker: i32, name: &PartitionName) -> Option<Extent> {
        let replica = self.replicas.get(&(broker, name.clone()))?;
        let isr = self
            .topics
            .get(&name.topic)?
            .isrs
            .get(usize::try_from(name.number).ok()?)?;
        let end = end(&replica.log);
        Some(Extent {
            name: name.clone(),
            start: replica.start,
            end,
            readable: (isr[0] == broker).then_some((end, end)),
        })
    }
}
