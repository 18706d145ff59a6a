//! What a pod's definition has beyond an inspection: Kafka's settings, and how its successor would start.

use kbo_core::container::{IdSource, PodRecord};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_transport::kubernetes::{ID_PREFIX, PodObject, StatefulSet, text};
use serde_json::json;

use super::Pod;
use crate::data::facts::meta_properties;

impl Pod {
    pub(in crate::local) async fn complete(
        &self,
        definition: &mut serde_json::Value,
        config: Option<&NodeKafkaConfig>,
    ) {
        let settings = config.into_iter().flat_map(|config| config.own.entries());
        let (pod, set) = (self.object().await.ok().flatten(), self.set().await.ok().flatten());
        PodRecord::complete(definition, settings, set.as_ref().and_then(|set| self.id_source(set)));
        let record = &mut definition["Pod"];
        record["Context"] = json!(self.job_spec.context);
        record["Stuck"] = json!(pod.as_ref().is_some_and(|pod| pod.is_stuck(&self.job_spec.container)));
        record["KafkaFails"] = json!(pod.as_ref().is_some_and(|pod| pod.fails(&self.job_spec.container)));
        if let Some(set) = set {
            record["Follows"] = json!(set.before(self.name()));
            record["Outdated"] = json!(pod.is_some_and(|pod| set.would_update(&pod)));
        }
    }

    /// Where the next pod gets its cluster id. The Job has the values of Secrets and ConfigMaps as variables of its own.
    fn id_source(&self, set: &StatefulSet) -> Option<IdSource> {
        let (next, container) = (set.planned(self.name()), &self.job_spec.container);
        for (place, source) in next.id_sources(container).into_iter().enumerate() {
            if let Some(value) = source["value"].as_str() {
                let name = text(&source["name"]);
                if PodObject::is_id(name, value) {
                    return Some(IdSource::new("StatefulSet", set.name(), name, value));
                }
                continue;
            }
            let prefix = format!("{ID_PREFIX}{place}_");
            let taken = std::env::vars_os().find_map(|(name, value)| {
                let (name, value) = (name.to_str()?.strip_prefix(&prefix)?, value.to_str()?.trim());
                PodObject::is_id(name, value).then(|| (name.to_owned(), value.to_owned()))
            });
            let Some((variable, value)) = taken else { continue };
            for (kind, whole, one) in [
                ("Secret", "secretRef", "secretKeyRef"),
                ("ConfigMap", "configMapRef", "configMapKeyRef"),
            ] {
                if let Some(object) = source.get(whole).or(source["valueFrom"].get(one)) {
                    let key = object["key"]
                        .as_str()
                        .or(variable.strip_prefix(text(&source["prefix"])))?;
                    return Some(IdSource::new(kind, text(&object["name"]), key, &value));
                }
            }
        }
        let id = self.log_dirs.iter().find_map(|dir| meta_properties(dir)?.cluster_id)?;
        let mut words = next
            .init_containers()
            .chain([next.container(container)])
            .flat_map(|one| next.command(one));
        words
            .any(|word| word.contains(id.as_str()))
            .then(|| IdSource::new("StatefulSet", set.name(), "", id.as_str()))
    }
}
