//! Keeps records from going where their ids mean other schemas.

use std::collections::BTreeSet;

use kbo_archive::topics::{Opened, Watch, cat};
use kbo_core::manifest::Manifest;
use kbo_core::text::some_of;
use kbo_core::topics::ClusterContents;
use kbo_schemas::{Decoder, Frame, Rendered, SchemaName, Schemas, Side};

use super::{Replay, Target, of_kafka};
use crate::access::brokers::schema_registry;
use crate::records::schemas::of_backup;
use crate::{Error, Outcome};

const KNOWN: &str = "add --same-schemas if you know that its consumers get the right schemas";

/// Refuses unless the records name no schema of the backup, stay in their cluster, or find the same schemas at the target.
pub(super) fn check(
    replays: &[Replay],
    (backup, contents): (&dyn Opened, &ClusterContents),
    target: &Target,
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let is_own = is_source(backup.manifest(), target.remote.cluster_id());
    let doubted = |replay: &&Replay| !replay.same_schemas && (!is_own || replay.schema_registry.is_some());
    let replays = Vec::from_iter(replays.iter().filter(doubted));
    if replays.is_empty() {
        return Ok(());
    }
    let schemas = of_backup(backup, contents, watch)?.0;
    for replay in replays.into_iter().filter(|_| !schemas.is_empty()) {
        let (topic, names) = (&replay.topic, names(replay, (backup, contents), &schemas, watch)?);
        if names.is_empty() {
            continue;
        }
        let Some(registry) = schema_registry(&target.file, replay.schema_registry.as_deref(), &target.cancel)? else {
            let text = format!("the records of {topic} name schemas, whose ids may mean others in this cluster");
            let hint = format!("add --schema-registry URL to compare them with its registry, or {KNOWN}");
            return Err(Error::new(Outcome::Refused, text).hint(hint));
        };
        let differences = registry.differences(&schemas, &names).map_err(of_kafka)?;
        if !differences.is_empty() {
            let names = some_of(&Vec::from_iter(differences.iter().map(ToString::to_string)));
            let text = format!(
                "the records of {topic} name schemas that {} lacks, or has under other ids: {names}",
                registry.url()
            );
            let hint = format!("import the schemas there with their ids, or {KNOWN}");
            return Err(Error::new(Outcome::Refused, text).hint(hint));
        }
    }
    Ok(())
}

/// Whether the records come from this cluster, or it is a branch of their seed.
fn is_source(manifest: &Manifest, cluster: &str) -> bool {
    let captured = manifest.source.as_ref().and_then(|source| source.cluster_id.as_deref());
    // The branches of all folders have the same id.
    let own = manifest.cluster_id.as_ref().filter(|_| !manifest.is_of_folder());
    captured == Some(cluster) || own.is_some_and(|id| id.as_str() == cluster)
}

/// The schemas that the records of a replay name, among those of the backup.
fn names(
    replay: &Replay,
    (backup, contents): (&dyn Opened, &ClusterContents),
    schemas: &Schemas,
    watch: &Watch<'_>,
) -> Result<BTreeSet<SchemaName>, Error> {
    let (mut decoder, mut names, mut chosen) = (Decoder::new(schemas), BTreeSet::new(), replay.chosen());
    // A replay also writes what others have committed behind an open transaction.
    (chosen.partition, chosen.committed_only) = (replay.partition, false);
    cat(backup, contents, &chosen, watch, &mut |_, record| {
        for side in Side::BOTH {
            if let Some(frame) = Frame::of(record, side)
                && !names.contains(&frame.name)
                && decoder.id(frame.name).is_some()
                && (!frame.may_be_a_number()
                    || matches!(decoder.render(record, side, &mut vec![]), Rendered::Decoded(_)))
            {
                names.insert(frame.name);
            }
        }
        Ok(true)
    })?;
    Ok(names)
}
