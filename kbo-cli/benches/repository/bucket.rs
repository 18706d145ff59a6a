//! A bucket beside a folder, and kbo's uploads beside those of rclone and the AWS command line.

use std::fs;
use std::path::Path;
use std::process::Command;

use kbo_core::config::repository::Repository;

use crate::brokers::{Batches, Brokers, NODES};
use crate::centre::{Action, KBO, Order, Way};
use crate::processes::{Cost, measure, run};
use crate::tools::size;
use crate::{head, judge, mega};

/// Makes the benchmark's program run this one.
pub(crate) const FLAG: &str = "--bucket";

const BUCKET: &str = "backups";
/// Uploads by each program; the median counts.
const ROUNDS: usize = 3;

/// A server with an empty bucket.
pub(crate) struct Bench<'a> {
    pub(crate) endpoint: &'a str,
    pub(crate) credentials: &'a str,
    pub(crate) work: &'a Path,
}

impl Bench<'_> {
    pub(crate) fn run(&self, megabytes: usize) {
        let mut brokers = Brokers::new(self.work, megabytes, Batches::Usual);
        let storage = kbo::config::parse(&self.configuration("direct")).unwrap().storage;
        let (folder, bucket) = (
            storage.repository().unwrap().clone(),
            storage.copy_target().unwrap().settings.clone(),
        );
        let [near, far] = [&folder, &bucket].map(|repository| self.there_and_back(repository, &brokers));
        let stored = size(&folder.path);
        let uploads = self.uploads(&folder.path);
        brokers.pass_a_day();
        let night = ordered(&bucket, Action::Backup(2), brokers.root());

        println!(
            "Three brokers have the same {megabytes} MB each, which take {} in the repository. Each tool uploads the repository's folder.\n\
             The time in brackets is processor time, without that of the server.",
            mega(stored)
        );
        head(&["Upload by", "Time", "MB/s"]);
        for (name, cost) in &uploads {
            println!("| {name} | {cost} | {:.0} |", stored as f64 / 1e6 / cost.seconds);
        }
        for (name, cost) in &uploads[1..] {
            judge(
                &format!("kbo's rate / {name}"),
                cost.seconds / uploads[0].1.seconds,
                0.8..,
            );
        }
        println!("\nThe next table compares a repository in the bucket with a repository in a folder.");
        head(&["What", "Bucket", "Folder", "Memory with the bucket"]);
        for (at, what) in ["first backup", "restore"].into_iter().enumerate() {
            let (near, far) = (near[at], far[at]);
            println!("| {what} | {far} | {near} | {} MiB |", far.memory.centre);
        }
        println!(
            "\nThe last table counts kbo's requests to the bucket, without those that list and rotate the backups."
        );
        head(&[
            "Requests of",
            "Writes",
            "Listings",
            "Reads",
            "Removals",
            "Uploaded",
            "Downloaded",
        ]);
        for (what, cost) in [
            ("first backup", far[0]),
            ("backup a day later", night),
            ("restore", far[1]),
        ] {
            let asked = cost.requests.unwrap();
            let counts = [asked.writes, asked.lists, asked.reads, asked.removals].map(|count| count.to_string());
            let bytes = [asked.uploaded, asked.downloaded].map(mega);
            println!("| {what} | {} | {} |", counts.join(" | "), bytes.join(" | "));
        }
    }

    /// A kbo.toml with a repository in a folder, and a second one below this prefix of the bucket.
    fn configuration(&self, prefix: &str) -> String {
        let [cold, folder] = ["cold", "folder"].map(|name| self.work.join(name));
        format!(
            "[cluster]\nname = \"dev\"\n[storage]\ncold = {cold:?}\nrepository = {folder:?}\nencryption = \"none\"\n\
             [second]\nrepository = \"s3://{BUCKET}/{prefix}\"\nencryption = \"none\"\n\
             [second.s3]\nendpoint = {:?}\ncredentials_file = {:?}\n\
             [defaults]\ndata = \"/nowhere\"\n[[node]]\nname = \"b1\"\nrole = \"combined\"\ntransport = \"local\"\n",
            self.endpoint, self.credentials
        )
    }

    /// A first backup into a new repository, and its restore.
    fn there_and_back(&self, repository: &Repository, brokers: &Brokers) -> [Cost; 2] {
        kbo_repository::create(repository).unwrap();
        brokers.warm();
        let backup = ordered(repository, Action::Backup(1), brokers.root());
        let target = self.work.join("restored");
        for node in NODES {
            fs::create_dir_all(target.join(node)).unwrap();
        }
        // The server leaves that to the system.
        run(&mut Command::new("sync"));
        let restore = ordered(repository, Action::Restore(1), &target);
        brokers.assert_restored(&target);
        fs::remove_dir_all(&target).unwrap();
        [backup, restore]
    }

    /// Has each program bring the folder into the bucket, in turn. kbo is the first.
    fn uploads(&self, folder: &Path) -> [(String, Cost); 3] {
        let file = self.work.join("kbo.toml");
        fs::write(&file, self.configuration("copy")).unwrap();
        let command = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments).env("KBO_CONFIG", &file);
            command.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_CA_BUNDLE");
            command.envs([
                ("AWS_SHARED_CREDENTIALS_FILE", self.credentials),
                ("AWS_DEFAULT_REGION", "us-east-1"),
            ]);
            command.envs([("RCLONE_S3_PROVIDER", "Other"), ("RCLONE_S3_ENV_AUTH", "true")]);
            command.env("RCLONE_S3_ENDPOINT", self.endpoint);
            command
        };
        let (folder, [of_rclone, of_aws]) = (
            folder.to_str().unwrap(),
            [":s3:", "s3://"].map(|scheme| format!("{scheme}{BUCKET}/copy")),
        );
        let programs: [(&str, &[&str]); 3] = [
            (KBO, &["copy", "latest"]),
            ("rclone", &["copy", folder, &of_rclone]),
            (
                "aws",
                &[
                    "--endpoint-url",
                    self.endpoint,
                    "s3",
                    "cp",
                    "--recursive",
                    "--quiet",
                    folder,
                    &of_aws,
                ],
            ),
        ];
        let upload = |(program, arguments): (&str, &[&str])| {
            if program == KBO {
                run(&mut command(KBO, &["--second", "repository", "init"]));
            }
            run(&mut Command::new("sync"));
            let cost = measure(&mut command(program, arguments));
            eprintln!("{program}: upload: {cost}");
            run(&mut command("rclone", &["delete", &of_rclone]));
            cost
        };
        let rounds: [[Cost; 3]; ROUNDS] = std::array::from_fn(|_| programs.map(upload));
        std::array::from_fn(|at| {
            let mut costs = rounds.map(|round| round[at]);
            costs.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
            let version = run(&mut command(programs[at].0, &["--version"]));
            let name: Vec<&str> = version.split([' ', '/', '\n']).take(2).collect();
            (name.join(" "), costs[ROUNDS / 2])
        })
    }
}

fn ordered(repository: &Repository, action: Action, nodes: &Path) -> Cost {
    let order = Order {
        action,
        way: Way::Agents,
        nodes: nodes.to_owned(),
        store: repository.clone(),
        is_repository: true,
    };
    let cost = measure(&mut order.command());
    eprintln!("{}: {cost}", repository.path.display());
    cost
}
