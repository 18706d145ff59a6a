//! `kbo backup`

use std::time::Duration;

use kbo::Session;
use kbo_core::manifest::BackupKind;

use super::attended::Attended;
use super::{Context, Ended, conduct, kind_of, locking};
use crate::args::BackupArgs;

pub(super) async fn run(context: &Context, args: &BackupArgs) -> Ended {
    let kind = kind_of(args.only);
    if args.dry_run {
        // A dry run changes nothing and takes no lock, so it also works while a backup is running.
        return Ok(conduct::dry_run(context, &context.cluster.plan_backup(kind).await?));
    }
    super::schedule::obstacles::warn(context, args.schedule.as_ref());
    let attended = Attended::of_backup(context, args);
    let how = match kind {
        BackupKind::Config => locking("backup of configuration").beside_archives(),
        BackupKind::Data | BackupKind::Cluster => locking("backup"),
    };
    let how = how.wait(Duration::from_secs(args.wait.into()));
    // Hooks run before everything else, because locking creates a missing store and recovery starts nodes.
    let ended = match attended.before().await {
        Ok(()) => conduct::run(context, how, async |session: &Session| session.plan_backup(kind).await).await,
        Err(error) => Err(error),
    };
    Ok(attended.end(context, ended).await)
}
