//! Which backups in a store belong to a cluster. The name in kbo.toml is not enough: a cluster that is reformatted
//! keeps its name but gets a new id. Backups of the old cluster must neither count as its own nor be deleted by its
//! retention.

use crate::ids::{ClusterId, ClusterName};
use crate::manifest::Manifest;
use crate::ports::control::Control;
use crate::ports::store::{Listed, StoreError};

/// The name and id by which a cluster recognises its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Its name in kbo.toml.
    pub name: ClusterName,
    /// Kafka's cluster id; `None` while unknown, when the name alone decides.
    pub id: Option<ClusterId>,
}

/// Relation of a backup to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Belonging {
    /// The cluster's own. A backup without an id belongs by name.
    Own,
    /// Same name, different cluster id.
    OtherId(ClusterId),
    /// Different name.
    OtherName(ClusterName),
}

impl Identity {
    /// Compares a manifest with this cluster.
    pub fn of(&self, manifest: &Manifest) -> Belonging {
        if manifest.cluster != self.name {
            return Belonging::OtherName(manifest.cluster.clone());
        }
        match (&self.id, &manifest.cluster_id) {
            (Some(ours), Some(its)) if ours != its => Belonging::OtherId(its.clone()),
            _ => Belonging::Own,
        }
    }

    /// Whether the backup is this cluster's own. A backup with an unreadable manifest never is.
    pub fn owns(&self, backup: &Listed) -> bool {
        backup
            .manifest
            .as_ref()
            .is_ok_and(|manifest| self.of(manifest) == Belonging::Own)
    }
}

/// The identity that selects a cluster's backups. The id comes from kbo.toml, else from the store's note, else from the
/// newest backup of this name (kbo 0.1.0 wrote no note).
///
/// # Errors
/// Fails if the note cannot be read.
pub async fn identity(
    control: &dyn Control,
    name: &ClusterName,
    configured: Option<&ClusterId>,
    listed: &[Listed],
) -> Result<Identity, StoreError> {
    let id = match configured {
        Some(configured) => Some(configured.clone()),
        None => match control.adopted_id(name).await? {
            Some(noted) => Some(noted),
            None => newest_id(name, listed),
        },
    };
    Ok(Identity { name: name.clone(), id })
}

fn newest_id(name: &ClusterName, listed: &[Listed]) -> Option<ClusterId> {
    let manifests = listed.iter().filter_map(|backup| backup.manifest.as_ref().ok());
    let ours = manifests.filter(|manifest| manifest.cluster == *name && manifest.cluster_id.is_some());
    ours.max_by_key(|manifest| manifest.created)?.cluster_id.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{BackupKind, Consistency, FORMAT};
    use crate::ports::store::Place;

    fn manifest(cluster: &str, id: Option<&str>, created: &str) -> Manifest {
        let created = created.parse().unwrap();
        Manifest {
            format: FORMAT,
            id: crate::ids::BackupId::at(created),
            kind: BackupKind::Cluster,
            cluster: cluster.parse().unwrap(),
            cluster_id: id.map(|id| id.parse().unwrap()),
            lineage: None,
            kbo_version: "0.1.0".to_owned(),
            created,
            committed: created,
            window: None,
            consistency: Consistency::default(),
            mode_chosen: false,
            source: None,
            caveats: vec![],
            damage: None,
            degraded: vec![],
            holds: vec![],
            companions: vec![],
            nodes: vec![],
            archives: vec![],
        }
    }

    const A: &str = "AAAAAAAAAAAAAAAAAAAAAA";
    const B: &str = "BBBBBBBBBBBBBBBBBBBBBB";

    #[test]
    fn a_backup_belongs_by_name_and_id_and_by_name_alone_where_it_has_no_id() {
        let ours = Identity {
            name: "dev".parse().unwrap(),
            id: Some(A.parse().unwrap()),
        };
        let of = |cluster, id| ours.of(&manifest(cluster, id, "2026-11-22T03:00:00Z"));
        assert_eq!(of("dev", Some(A)), Belonging::Own);
        assert_eq!(of("dev", None), Belonging::Own);
        assert_eq!(of("dev", Some(B)), Belonging::OtherId(B.parse().unwrap()));
        assert_eq!(of("test", Some(A)), Belonging::OtherName("test".parse().unwrap()));
    }

    #[test]
    fn without_a_note_the_newest_backup_of_the_name_tells_the_id() {
        let listed = |manifest: Manifest| Listed {
            id: manifest.id.clone(),
            kind: manifest.kind,
            pinned: false,
            pin: None,
            missing: None,
            health: Default::default(),
            worse_copy: None,
            place: Place::default(),
            manifest: Ok(manifest),
        };
        let store = [
            listed(manifest("dev", Some(A), "2026-11-20T03:00:00Z")),
            listed(manifest("dev", Some(B), "2026-11-21T03:00:00Z")),
            listed(manifest("dev", None, "2026-11-22T03:00:00Z")),
            listed(manifest("test", Some(A), "2026-11-23T03:00:00Z")),
        ];
        assert_eq!(newest_id(&"dev".parse().unwrap(), &store), Some(B.parse().unwrap()));
        assert_eq!(newest_id(&"none".parse().unwrap(), &store), None);
    }
}
