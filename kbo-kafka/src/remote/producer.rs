//! Writes records with librdkafka's idempotent producer.

mod batches;

use std::time::Duration;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::topics::Codec;
use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message};

use self::batches::Batches;
use super::{Delivery, PATIENCE, Remote};
use crate::files::records::Record;

/// The most bytes that a record, and each of its headers, take in a batch besides their content.
const FRAMING: (usize, usize) = (36, 10);

/// Writes to one topic. It queues whatever it is given, so its caller has to limit what is under way. Dropping it discards the queue.
pub struct Producer {
    inner: BaseProducer<Reports>,
    topic: String,
    batches: Batches<Waiting>,
    /// Records that librdkafka has, and has not reported.
    under_way: usize,
    /// After a failure nothing more is sent.
    has_failed: bool,
    /// A record that librdkafka did not take. It is reported last, because the report of an earlier one may have the cause.
    refused: Option<Report>,
}

/// A record that librdkafka does not have yet.
struct Waiting {
    number: usize,
    timestamp: Option<i64>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Option<OwnedHeaders>,
}

impl Remote {
    /// Starts a producer. A batch has at most `batch` bytes before compression, unless a single record is larger. gzip and zstd are not
    /// built in: LZ4 takes their place.
    ///
    /// # Errors
    /// Fails if librdkafka cannot use the credentials.
    pub fn producer(&self, topic: &str, codec: Codec, batch: i64) -> Result<Producer, NodeError> {
        let codec = match codec {
            Codec::Gzip | Codec::Zstd => Codec::Lz4,
            built_in => built_in,
        };
        self.client.prove_brokers().map_err(NodeError::from)?;
        let mut config = self.login();
        config
            .set("bootstrap.servers", self.client.brokers().join(","))
            .set("client.id", "kbo")
            .set("enable.idempotence", "true")
            // Otherwise it would go on behind a batch that has failed.
            .set("enable.gapless.guarantee", "true")
            .set("allow.auto.create.topics", "false")
            .set("enable.metrics.push", "false")
            .set("socket.nagle.disable", "true")
            .set("compression.type", codec.as_str())
            .set("batch.size", batch.to_string())
            // Long enough to pass it a batch.
            .set("linger.ms", "3")
            // The broker decides what is too large, after compression.
            .set("message.max.bytes", "1000000000")
            .set("queue.buffering.max.messages", "10000000")
            .set("message.timeout.ms", PATIENCE.as_millis().to_string());
        let inner = config.create_with_context(Reports::default()).map_err(|error| {
            let why = match error {
                // Its text would quote the value, which may be a secret.
                KafkaError::ClientConfig(_, _, key, _) => format!("librdkafka does not accept {key}"),
                error => error.to_string(),
            };
            NodeError::new(NodeErrorKind::State, format!("cannot start the producer: {why}"))
        })?;
        Ok(Producer {
            inner,
            topic: topic.to_owned(),
            batches: Batches::new(usize::try_from(batch).unwrap_or(0)),
            under_way: 0,
            has_failed: false,
            refused: None,
        })
    }

    fn login(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        let mut protocol = "plaintext".to_owned();
        if let Some(trust) = &self.client.endpoint().tls {
            protocol = "ssl".to_owned();
            config.set(
                "ssl.endpoint.identification.algorithm",
                if trust.verify_hostname { "https" } else { "none" },
            );
            match &trust.authorities {
                Some(pem) => config.set("ssl.ca.pem", pem),
                None => config.set(
                    "ssl.ca.location",
                    std::env::var("SSL_CERT_FILE").as_deref().unwrap_or("probe"),
                ),
            };
            if let Some(own) = &trust.identity {
                config
                    .set("ssl.certificate.pem", &own.chain)
                    .set("ssl.key.pem", own.key.expose());
            }
        }
        if let Some(user) = &self.client.endpoint().sasl {
            protocol.insert_str(0, "sasl_");
            config
                .set("sasl.username", &user.username)
                .set("sasl.password", user.password.expose());
            if let Some(mechanism) = user.mechanisms.first() {
                config.set("sasl.mechanism", mechanism.name());
            }
        }
        config.set("security.protocol", protocol);
        config
    }
}

impl Producer {
    /// Queues a record. It is sent by later calls of [`Self::deliveries`].
    ///
    /// # Errors
    /// Fails if the name of a header is not UTF-8.
    pub fn send(&mut self, partition: i32, record: &Record<'_>, number: usize) -> Result<(), NodeError> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let (mut headers, mut bytes) = (None, FRAMING.0 + length(record.key) + length(record.value));
        for &(name, value) in &record.headers {
            let key = std::str::from_utf8(name).map_err(|_| {
                NodeError::new(
                    NodeErrorKind::State,
                    "the name of a header is not UTF-8, which Kafka requires",
                )
            })?;
            let earlier = headers.unwrap_or_else(|| OwnedHeaders::new_with_capacity(record.headers.len()));
            headers = Some(earlier.insert(Header { key, value }));
            bytes += FRAMING.1 + name.len() + length(value);
        }
        let waiting = Waiting {
            number,
            timestamp: Self::timestamp(record),
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers,
        };
        self.batches.add(partition, waiting, bytes);
        Ok(())
    }

    /// Sends what is due, and returns what became of the records of one batch, if there is news. Does not wait.
    pub fn deliveries(&mut self) -> Vec<Delivery> {
        self.inner.poll(Duration::ZERO);
        let mut reports = std::mem::take(&mut *self.inner.context().deliveries.lock());
        self.under_way -= reports.len();
        for (_, partition, offset) in &reports {
            self.has_failed |= offset.is_err();
            self.batches.confirmed(*partition);
        }
        while !self.has_failed
            && let Some((partition, batch)) = self.batches.next()
        {
            self.refused = batch
                .into_iter()
                .try_for_each(|record| self.pass(partition, record))
                .err();
            self.has_failed = self.refused.is_some();
        }
        reports.extend(self.refused.take_if(|_| self.under_way == 0));
        let delivery = |(number, partition, offset): Report| Delivery {
            number,
            partition,
            offset: offset.map_err(|error| self.explained(&error)),
        };
        reports.into_iter().map(delivery).collect()
    }

    /// Gives a record to librdkafka.
    fn pass(&mut self, partition: i32, record: Waiting) -> Result<(), Report> {
        let queued = self.inner.send(BaseRecord {
            topic: &self.topic,
            partition: Some(partition),
            payload: record.value.as_deref(),
            key: record.key.as_deref(),
            timestamp: Some(record.timestamp.unwrap_or(-1)),
            headers: record.headers,
            delivery_opaque: record.number,
        });
        queued.map_err(|(error, _)| (record.number, partition, Err(error)))?;
        self.under_way += 1;
        Ok(())
    }

    fn explained(&self, error: &KafkaError) -> NodeError {
        let code = error.rdkafka_error_code();
        let mut text = code.map_or_else(|| error.to_string(), |code| code.to_string());
        let hint = match code {
            Some(RDKafkaErrorCode::MessageSizeTooLarge) => "raise max.message.bytes of the topic",
            Some(RDKafkaErrorCode::InvalidTimestamp) => {
                "raise message.timestamp.before.max.ms or message.timestamp.after.max.ms of the topic"
            }
            Some(RDKafkaErrorCode::InvalidRecord) => {
                "a compacted topic does not accept records without a key: check its cleanup.policy"
            }
            Some(RDKafkaErrorCode::TopicAuthorizationFailed) => "give the principal WRITE on the topic",
            _ => {
                let fatal = self.inner.client().fatal_error().map(|(_, why)| why);
                if let Some(why) = fatal.or_else(|| self.inner.context().complaint.lock().clone()) {
                    text = format!("{text}: {why}");
                }
                "check that the brokers run, and that as many replicas are in sync as min.insync.replicas requires"
            }
        };
        NodeError::new(NodeErrorKind::State, text).hint(hint)
    }
}

/// The number of a record, its partition and its offset.
type Report = (usize, i32, Result<i64, KafkaError>);

/// Collects what librdkafka reports while it is polled.
#[derive(Default)]
struct Reports {
    deliveries: Mutex<Vec<Report>>,
    /// The last error of a connection, which explains a timeout.
    complaint: Mutex<Option<String>>,
}

impl ClientContext for Reports {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!("librdkafka: {facility}: {message}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!("librdkafka: {reason}");
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            *self.complaint.lock() = Some(reason.to_owned());
        }
    }
}

impl ProducerContext for Reports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        self.deliveries.lock().push(match result {
            Ok(message) => (number, message.partition(), Ok(message.offset())),
            Err((error, message)) => (number, message.partition(), Err(error.clone())),
        });
    }
}
