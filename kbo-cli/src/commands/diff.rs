//! `kbo diff`

use kbo::Cancel;
use kbo::backups::Contents;
use kbo::cli::backups::Side;
use kbo::cli::branch::Extent;
use kbo::seed::Seed;

use super::show::{or_dash, table};
use super::source::Named;
use super::topics::{MOST_READ, seen};
use super::{Context, Ended, Needs};
use crate::answer::Answer;
use crate::args::{Cli, DiffArgs, Global};
use crate::{output, terminal};

pub(super) async fn run(cli: &Cli, args: &DiffArgs) -> Ended {
    let global = &cli.global;
    let seed = async |text: &str| Named::by(text, global).await?.seed(text, Extent::All).await;
    let (first, second) = (seed(&args.first).await?, seed(&args.second).await?);
    if let (Some(first), Some(second)) = (&first, &second) {
        let cancel = Cancel::default();
        super::attend(global, Needs::Store, None, &cancel)?;
        let comparing = async {
            compare(
                &first.contents().await?,
                Side::Stored(&second.contents().await?),
                args,
                global,
                &cancel,
            )
            .await
        };
        return terminal::interruptible(comparing).await;
    }
    let work = async |context: &Context| {
        let contents = async |seed: Option<Seed>, text: &str| match seed {
            Some(seed) => seed.contents().await,
            None => seen(context, text, "diff").await,
        };
        let first = contents(first, &args.first).await?;
        let second = if args.is_live() {
            Side::Live(&context.cluster)
        } else {
            Side::Stored(&contents(second, &args.second).await?)
        };
        compare(&first, second, args, global, context.cluster.cancel()).await
    };
    super::on(cli, if args.is_live() { Needs::Look } else { Needs::Store }, work).await
}

async fn compare(first: &Contents, second: Side<'_>, args: &DiffArgs, global: &Global, cancel: &Cancel) -> Ended {
    let most_bytes = if args.all_records { u64::MAX } else { MOST_READ };
    let comparison = first.compare(second, most_bytes, cancel).await?;
    output::warnings(&comparison.warnings);
    if !global.json && !comparison.differences.is_empty() {
        let rows = comparison.differences.iter().map(|one| {
            let [first, second] = [one.first.as_ref(), one.second.as_ref()].map(or_dash);
            vec![one.subject.to_owned(), one.name.clone(), first, second]
        });
        let second = if args.is_live() {
            "THE CLUSTER"
        } else {
            &comparison.second
        };
        table(&["", "NAME", &comparison.first, second], rows, &[]);
    }
    let answer = Answer::new(comparison.outcome(), &comparison).verdict(comparison.verdict());
    Ok(answer.about(Some(&first.id)).warnings(comparison.warnings))
}
