//! A shell in Kafka's container. It stays open between questions: an `exec` takes a tenth of a second, and may lose the output of a
//! process that has ended.

use std::any::Any;
use std::io;
use std::time::Duration;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::quoted;
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::MAX_FILE;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PATIENCE: Duration = Duration::from_secs(30);

/// Lists the processes that mention Kafka's class. Those of the pod's other containers may be visible too, and have another cgroup.
const CANDIDATES: &str = r#"for file in $(grep -l 'kafka[.]Kafka' /proc/[0-9]*/cmdline); do
  dir=${file%/*}
  [ "$(cat $dir/cgroup)" != "$(cat /proc/self/cgroup)" ] || echo ${dir#/proc/}
done"#;

/// After an error, or a question that was dropped, it must not be asked again.
pub struct Shell {
    output: Box<dyn AsyncRead + Send + Sync + Unpin>,
    input: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    has_seen_kafka: bool,
    _connection: Box<dyn Any + Send + Sync>,
}

/// A running Kafka. Its arguments and variables may have secrets.
#[derive(Clone)]
pub struct Server {
    pub pid: u32,
    pub user: Option<u32>,
    pub command_line: Vec<String>,
    pub process: Process,
    /// As `NAME=value`.
    pub variables: Vec<String>,
}

impl Shell {
    pub(crate) fn new(
        output: impl AsyncRead + Send + Sync + Unpin + 'static,
        input: impl AsyncWrite + Send + Sync + Unpin + 'static,
        connection: impl Any + Send + Sync,
    ) -> Self {
        Self {
            output: Box::new(output),
            input: Box::new(input),
            has_seen_kafka: false,
            _connection: Box::new(connection),
        }
    }

    /// The whole output of a script. Its variables and traps stay.
    async fn bytes(&mut self, script: &str) -> Result<Vec<u8>, NodeError> {
        let asked = async {
            let mut random = [0; 16];
            crate::random(&mut random)?;
            let (end, mut output) = (hex::encode(random), Vec::with_capacity(16 << 10));
            let line = format!("{{ {script}\n}} </dev/null 2>/dev/null; printf {end}\n");
            self.input.write_all(line.as_bytes()).await?;
            let mut bounded = (&mut self.output).take(2 * MAX_FILE);
            while !output.ends_with(end.as_bytes()) {
                if bounded.read_buf(&mut output).await? == 0 {
                    return Err(io::Error::other("it has ended"));
                }
            }
            output.truncate(output.len() - end.len());
            Ok(output)
        };
        let answer = tokio::time::timeout(PATIENCE, asked)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        answer.map_err(|why| {
            NodeError::new(
                NodeErrorKind::Engine,
                format!("`sh` in Kafka's container does not answer: {why}"),
            )
        })
    }

    pub async fn run(&mut self, script: &str) -> Result<String, NodeError> {
        Ok(String::from_utf8_lossy(&self.bytes(script).await?)
            .trim_end()
            .to_owned())
    }

    /// Returns once the shell or its connection has ended.
    pub async fn ended(&mut self) {
        while let Ok(1..) = self.output.read(&mut [0; 64]).await {}
    }

    /// Reads a small file.
    pub async fn file(&mut self, path: &str) -> Result<Option<Vec<u8>>, NodeError> {
        let path = quoted(path);
        let mut bytes = self
            .bytes(&format!("[ -f {path} ] && head -c {} <{path}; printf $?", MAX_FILE + 1))
            .await?;
        Ok((bytes.pop() == Some(b'0') && bytes.len() as u64 <= MAX_FILE).then_some(bytes))
    }

    async fn words(&mut self, pid: u32, file: &str) -> Result<Vec<String>, NodeError> {
        let text = self.run(&format!("cat /proc/{pid}/{file}")).await?;
        Ok(text.split_terminator('\0').map(str::to_owned).collect())
    }

    /// Whether [`Self::server`] has ever found one.
    pub fn has_seen_kafka(&self) -> bool {
        self.has_seen_kafka
    }

    /// The container's Kafka, if it runs.
    pub async fn server(&mut self) -> Result<Option<Server>, NodeError> {
        let pids = Vec::from_iter(self.run(CANDIDATES).await?.lines().filter_map(|line| line.parse().ok()));
        for pid in pids {
            let command_line = self.words(pid, "cmdline").await?;
            let told = self
                .run(&format!("grep ^Uid: /proc/{pid}/status; readlink /proc/{pid}/cwd"))
                .await?;
            let (ids, folder) = told.split_once('\n').unwrap_or((&told, ""));
            if let Some(process) = Process::of_server(&command_line, folder) {
                self.has_seen_kafka = true;
                return Ok(Some(Server {
                    pid,
                    user: ids.split_whitespace().nth(2).and_then(|id| id.parse().ok()),
                    variables: Process::variables(self.words(pid, "environ").await?, &command_line),
                    command_line,
                    process,
                }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[tokio::test]
    async fn a_file_arrives_whole_or_not_at_all_whatever_its_name() {
        let mut child = tokio::process::Command::new("sh")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut shell = Shell::new(child.stdout.take().unwrap(), child.stdin.take().unwrap(), child);
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("it's $(exit)\n; exit");
        let path = file.to_str().unwrap();
        assert_eq!(shell.file(path).await, Ok(None));
        for bytes in [vec![], b"\0\xff0\n\n".to_vec(), vec![b'0'; 1 << 20]] {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(shell.file(path).await, Ok(Some(bytes)));
        }
        std::fs::write(&file, vec![b'0'; 3 << 20]).unwrap();
        assert_eq!(shell.file(path).await, Ok(None));
        assert!(shell.run("echo half; exit").await.is_err());
    }
}
