//! Uses up producer ids, so that Kafka issues higher ones.

use std::sync::atomic::{AtomicI64, Ordering};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AllocateProducerIdsRequest, BrokerId, DescribeClusterRequest};
use kbo_core::ids::ClusterId;

use super::{Broker, owned};
use crate::client::connection::{Attempt, ClientError};

/// A broker's `node.id` and its epoch.
pub(crate) type Registration = (i32, i64);

/// Most connections on which blocks are requested at once. Each answer waits for a write to the metadata log, which they share.
const CONNECTIONS: i64 = 32;
/// Blocks for which another connection is worth its handshake.
const BLOCKS_EACH: i64 = 6;
/// The type of endpoint in DescribeCluster.
const CONTROLLERS: i8 = 2;

impl Broker {
    /// Fails if this controller says that it belongs to another cluster. Before Kafka 3.7 it does not say.
    pub(super) fn controls(&mut self, cluster: &ClusterId) -> Result<(), ClientError> {
        if self
            .apis
            .common::<DescribeClusterRequest>()
            .is_none_or(|version| version < 1)
        {
            return Ok(());
        }
        let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
        let (code, _message, _type, id) =
            self.call(&request, |r, _| Ok((r.i16()?, owned(r)?, r.array::<1>()?, owned(r)?)))?;
        if code == 0 && id != cluster.as_str() {
            return Err(ClientError::wrong(format!(
                "it belongs to the cluster {id}, not to {cluster}"
            )));
        }
        Ok(())
    }

    /// Requests blocks of ids from the controller, as the broker would, until the next begins at `floor` or later. Returns the first id.
    /// Without a broker, Kafka only checks the permission.
    pub(super) fn allocate_up_to(
        &mut self,
        attempt: &Attempt<'_>,
        registered: Option<Registration>,
        floor: i64,
    ) -> Result<i64, ClientError> {
        let Some(broker) = registered else {
            return match self.allocate((-1, -1)) {
                Err(ClientError::NotYet(_)) if floor == 0 => Ok(0),
                Err(error) => Err(error),
                Ok(_) => Ok(0),
            };
        };
        let first = self.allocate(broker)?;
        let acls = self.acls;
        // They are counted, because the next restore has to request every surplus block again.
        let blocks = floor.saturating_sub(first.end) / (first.end - first.start).max(1);
        let (left, next) = (AtomicI64::new(blocks), AtomicI64::new(first.end));
        let work = || {
            let mut controller = Broker::connect(attempt, acls)?;
            while left.fetch_sub(1, Ordering::Relaxed) > 0 {
                next.fetch_max(controller.allocate(broker)?.end, Ordering::Relaxed);
            }
            Ok::<_, ClientError>(())
        };
        std::thread::scope(|scope| {
            for _ in 0..(blocks / BLOCKS_EACH).min(CONNECTIONS) {
                scope.spawn(work);
            }
        });
        // This makes up for connections that have failed, or meets their error.
        let mut next = next.into_inner();
        while next < floor {
            next = self.allocate(broker)?.end;
        }
        Ok(first.start)
    }

    fn allocate(&mut self, (id, epoch): Registration) -> Result<std::ops::Range<i64>, ClientError> {
        let request = AllocateProducerIdsRequest::default()
            .with_broker_id(BrokerId(id))
            .with_broker_epoch(epoch);
        let (code, start, length) = self.call(&request, |r, _| Ok((r.i16()?, r.i64()?, r.i32()?)))?;
        // A combined node registers again right after its start.
        if code == ResponseError::StaleBrokerEpoch.code() {
            return Err(ClientError::NotYet(
                "no broker is registered as the metadata log says".to_owned(),
            ));
        }
        self.check("AllocateProducerIds", code, "")?;
        Ok(start..start.saturating_add(length.into()))
    }

    /// Requests ids from the broker, as producers do, until it issues `floor` or a higher one. Returns the first.
    pub(crate) fn issue_up_to(&mut self, floor: i64) -> Result<i64, ClientError> {
        let request = super::produce::init_request();
        let mut first = None;
        loop {
            let (code, id) = self.call(&request, |r, _| Ok((r.i16()?, r.i64()?)))?;
            // The broker waits for its next block. The connection's deadline ends this.
            if code == ResponseError::CoordinatorLoadInProgress.code() {
                std::thread::sleep(std::time::Duration::from_millis(10));
                continue;
            }
            self.check("InitProducerId", code, "")?;
            let first = *first.get_or_insert(id);
            if id >= floor {
                return Ok(first);
            }
        }
    }
}
