//! The streaming operations on a node's files. Connects the blocking functions of the archive crate to the ports'
//! asynchronous streams.

use std::io::Write;

use kbo_archive::format::encoder::Options;
use kbo_core::inventory::{Dataset, DirSpec, Role};
use kbo_core::ports::node::{ArchiveReport, ArchiveRequest, NodeError, NodeErrorKind, StageReport, StageRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};

use super::bridge::{chunk_reader, chunk_writer, pump_in, pump_out};
use crate::data::snapshot::Whole;
use crate::data::writer::chunks;
use crate::data::{snapshot, stage, writer};
use crate::local::blocking;

/// Creates an archive in a blocking thread and forwards it to the sink at the same time.
pub(crate) async fn archive(
    request: ArchiveRequest,
    (dirs, role): (Vec<DirSpec>, Role),
    progress: impl Fn(u64) + Send + 'static,
    sink: &mut dyn ByteSink,
) -> Result<ArchiveReport, NodeError> {
    let (mut chunks, receiver) = chunk_writer();
    let cut = sink.cut();
    let writing = blocking(move || {
        // Check completeness first. An incomplete node must not be backed up, so there is no need to read it.
        let Whole {
            caveats,
            holders,
            damage,
        } = match request.dataset {
            Dataset::Data if dirs.iter().all(DirSpec::is_log_dir) => {
                match snapshot::prove_whole(&request.run, &dirs, role) {
                    Err(kbo_disk::Error::State { what, .. }) if request.is_salvage => Whole {
                        damage: Some(what),
                        ..Whole::default()
                    },
                    proven => proven?,
                }
            }
            _ => Whole::default(),
        };
        let options = Options {
            level: request.level,
            threads: request.threads,
        };
        // When the writer ends, so does the pump. If the sink fails, the writer fails as well, so nothing else has to
        // be cancelled.
        let (run, goes_on) = (&request.run, || false);
        let written = match cut {
            Some(key) => chunks::write(run, &dirs, key, request.threads, &mut chunks, &progress, &goes_on),
            None => writer::write(run, &dirs, options, &mut chunks, &progress, &goes_on),
        };
        written.and_then(|mut report| {
            report.damage.extend(damage);
            chunks
                .flush()
                .map(|()| ArchiveReport {
                    caveats,
                    holders,
                    ..report
                })
                .map_err(kbo_disk::Error::failed_to_write)
        })
    });
    let (report, pumped) = tokio::join!(writing, pump_out(receiver, sink));
    // The sink's error is more informative than the broken pipe that the writer reports.
    pumped.map_err(stream_failed)?;
    report
}

/// Unpacks an archive in a blocking thread and reads it from the source at the same time.
pub(crate) async fn stage(
    request: StageRequest,
    dirs: Vec<DirSpec>,
    progress: impl Fn(u64) + Send + 'static,
    source: &mut dyn ByteSource,
) -> Result<StageReport, NodeError> {
    let (mut reader, sender) = chunk_reader();
    let unpacking = blocking(move || stage::unpack(&request, &dirs, &mut reader, &progress, &|| false));
    let (report, pumped) = tokio::join!(unpacking, pump_in(source, sender));
    pumped.map_err(stream_failed)?;
    report
}

fn stream_failed(error: StreamError) -> NodeError {
    let kind = match &error {
        StreamError::Interrupted => NodeErrorKind::Interrupted,
        StreamError::Io { .. } | StreamError::Other(_) => NodeErrorKind::Io,
    };
    let mut message = format!("the archive's stream ended early: {error}");
    if let Some(source) = std::error::Error::source(&error) {
        message = format!("{message}: {source}");
    }
    NodeError::new(kind, message)
}
