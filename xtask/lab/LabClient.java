import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.Reader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConsumerGroupListing;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.TopicPartitionReplica;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.utils.Utils;

/**
 * The lab's Kafka client. It writes test data and compares the contents of clusters. A successful subcommand prints a JSON document
 * on one line and exits with 0. Those that run until stopped, such as probe, print one at the start and one at the end. Errors go to
 * standard error, with exit code 1.
 */
public final class LabClient {
    private static final PrintStream OUT = System.out;
    private final Map<String, List<String>> options = new HashMap<>();

    public static void main(String[] args) {
        System.setOut(System.err);
        if (args.length == 0) {
            System.err.println("usage: LabClient create|delete|list|produce|perf-test|commit-group|digest|digest-lines|ready|probe|log-acks|log-records|replicas|disturb|scram-user|serve --bootstrap B [OPTIONS]");
            System.exit(2);
        }
        try {
            new LabClient(Arrays.copyOfRange(args, 1, args.length)).run(args[0]);
            System.exit(0);
        } catch (Throwable error) {
            Throwable shown = cause(error);
            System.err.println("lab client: " + args[0] + ": " + shown);
            if (System.getenv("KBO_LAB_TRACE") != null) {
                shown.printStackTrace();
            }
            Runtime.getRuntime().halt(1);
        }
    }

    private static Throwable cause(Throwable error) {
        return error instanceof ExecutionException && error.getCause() != null ? error.getCause() : error;
    }

    private LabClient(String[] args) {
        String name = null;
        for (String arg : args) {
            if (arg.startsWith("--")) {
                name = arg.substring(2);
                options.computeIfAbsent(name, k -> new ArrayList<>());
            } else if (name == null) {
                throw new IllegalArgumentException("missing option before " + arg);
            } else {
                options.get(name).add(arg);
            }
        }
    }

    private void run(String command) throws Exception {
        switch (command) {
            case "create" -> create();
            case "delete" -> delete();
            case "list" -> list();
            case "describe" -> describe();
            case "configure" -> configure();
            case "hurry-cleaner" -> hurryCleaner();
            case "quorum" -> quorum();
            case "leader" -> leader();
            case "trim" -> trim();
            case "raise-epochs" -> raiseEpochs();
            case "move" -> move();
            case "feature" -> feature();
            case "share" -> share();
            case "read-group" -> readGroup();
            case "open-transaction" -> openTransaction();
            case "interleave" -> interleave();
            case "pair" -> pair();
            case "decide-transaction" -> decideTransaction();
            case "many-headers" -> manyHeaders();
            case "allow" -> allow();
            case "join" -> join();
            case "release" -> release();
            case "forget" -> forget();
            case "old-segment" -> oldSegment();
            case "unset" -> unset();
            case "produce" -> produce();
            case "perf-test" -> perfTest();
            case "commit-group" -> commitGroup();
            case "digest" -> digest();
            case "digest-lines" -> digestLines();
            case "ready" -> ready();
            case "ends" -> ends();
            case "probe" -> probe();
            case "log-acks" -> logAcks();
            case "log-records" -> logRecords();
            case "replicas" -> replicas();
            case "disturb" -> disturb();
            case "scram-user" -> scramUser();
            case "load" -> load();
            case "serve" -> serve();
            default -> throw new IllegalArgumentException("unknown subcommand");
        }
    }

    /**
     * Runs subcommands as they come on stdin, one a line with tabs between its arguments, until that ends: Java takes longer to start than
     * most of them to run. One that fails prints {"error": ...}.
     */
    private void serve() throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        print(Map.of("serve", "running"));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] args = line.split("\t");
            try {
                LabClient client = new LabClient(Arrays.copyOfRange(args, 1, args.length));
                options.forEach(client.options::putIfAbsent);
                client.run(args[0]);
            } catch (Exception error) {
                print(Map.of("error", args[0] + ": " + cause(error)));
            }
        }
    }

    // ---- topics

    private void create() throws Exception {
        Map<String, String> configs = new TreeMap<>();
        for (String pair : options.getOrDefault("config", List.of())) {
            int equals = pair.indexOf('=');
            if (equals < 1) {
                throw new IllegalArgumentException("--config needs KEY=VALUE, not " + pair);
            }
            configs.put(pair.substring(0, equals), pair.substring(equals + 1));
        }
        int partitions = (int) number("partitions", 3);
        short replication = (short) number("replication", defaultReplicas());
        try (Admin admin = admin()) {
            admin.createTopics(List.of(new NewTopic(text("topic"), partitions, replication).configs(configs))).all().get();
            if (!options.containsKey("hasty")) {
                waitForTopic(admin, text("topic"), partitions);
            }
        }
        print(Map.of("created", text("topic"), "partitions", partitions));
    }

    private void waitForTopic(Admin admin, String topic, int partitions) throws Exception {
        // Thousands of them take longer.
        long seconds = 30 + partitions / 10;
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(seconds);
        while (System.nanoTime() < deadline) {
            try {
                TopicDescription found = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
                if (found.partitions().size() == partitions && (options.containsKey("any-isr") || found.partitions().stream().allMatch(LabClient::full))) {
                    // A leader is named before it has its log. If it refuses a producer's first batch and takes the second, the first
                    // one is out of sequence for good. This request is repeated until every leader answers.
                    Map<TopicPartition, OffsetSpec> ends = new HashMap<>();
                    found.partitions().forEach(p -> ends.put(new TopicPartition(topic, p.partition()), OffsetSpec.latest()));
                    admin.listOffsets(ends).all().get();
                    return;
                }
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof UnknownTopicOrPartitionException)) {
                    throw error;
                }
            }
            Thread.sleep(100);
        }
        throw new IllegalStateException("topic " + topic + " has no full ISR after " + seconds + " s");
    }

    private void delete() throws Exception {
        List<String> topics = options.get("topic");
        try (Admin admin = admin()) {
            admin.deleteTopics(topics).all().get();
            while (admin.listTopics().names().get().stream().anyMatch(topics::contains)) {
                Thread.sleep(100);
            }
        }
        print(Map.of("deleted", topics));
    }

    private void list() throws Exception {
        Map<String, Object> topics = new TreeMap<>();
        try (Admin admin = admin()) {
            Collection<String> names = admin.listTopics().names().get();
            for (KafkaFuture<TopicDescription> described : admin.describeTopics(names).topicNameValues().values()) {
                TopicDescription topic;
                try {
                    topic = described.get();
                } catch (ExecutionException error) {
                    // The broker that listed it had not heard of its deletion yet.
                    if (error.getCause() instanceof UnknownTopicOrPartitionException) {
                        continue;
                    }
                    throw error;
                }
                int isr = topic.partitions().stream().mapToInt(p -> p.isr().size()).min().orElse(0);
                topics.put(topic.name(), new TreeMap<>(Map.of("partitions", topic.partitions().size(),
                        "replication", topic.partitions().get(0).replicas().size(), "smallest_isr", isr)));
            }
        }
        print(Map.of("topics", topics));
    }

    /** Lets all brokers compact twice a second instead of four times a minute. */
    private void hurryCleaner() throws Exception {
        AlterConfigOp set = new AlterConfigOp(new ConfigEntry("log.cleaner.backoff.ms", "500"), AlterConfigOp.OpType.SET);
        try (Admin admin = admin()) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.BROKER, ""), List.of(set))).all().get();
        }
        print(Map.of("cleaner", "hurried"));
    }

    /** Removes a setting from a topic. */
    private void unset() throws Exception {
        AlterConfigOp delete = new AlterConfigOp(new ConfigEntry(text("config"), null), AlterConfigOp.OpType.DELETE);
        try (Admin admin = admin()) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, text("topic")), List.of(delete))).all().get();
        }
        print(Map.of("unset", text("config")));
    }

    /** Prints the node.id of the active controller. */
    private void quorum() throws Exception {
        try (Admin admin = admin()) {
            print(Map.of("leader", admin.describeMetadataQuorum().quorumInfo().get().leaderId()));
        }
    }

    /** Prints the node.id of the leader of partition 0. */
    private void leader() throws Exception {
        try (Admin admin = admin()) {
            TopicDescription topic = admin.describeTopics(List.of(text("topic"))).allTopicNames().get().get(text("topic"));
            print(Map.of("leader", topic.partitions().get(0).leader().id()));
        }
    }

    // ---- data

    private void produce() throws Exception {
        String topic = text("topic");
        int size = (int) number("size", 1024);
        long records = options.containsKey("bytes") ? Math.max(1, number("bytes", 0) / size) : number("records", 1000);
        long keys = number("keys", 0);
        boolean headers = options.containsKey("headers");
        boolean transactional = options.containsKey("transactional");
        long seed = number("seed", 1);
        long perTransaction = number("transaction-records", 500);
        // With pauses between rounds, segments can roll by time.
        long perRound = Math.max(1, records / number("rounds", 1));
        long pause = number("pause-ms", 0);

        Properties config = clientConfig();
        config.put("acks", text("acks", "all"));
        config.put("compression.type", text("compression", "none"));
        config.put("linger.ms", "20");
        config.put("batch.size", text("batch-size", "262144"));
        config.put("buffer.memory", "67108864");
        config.put("max.request.size", "4194304");
        config.put("key.serializer", ByteArraySerializer.class.getName());
        config.put("value.serializer", ByteArraySerializer.class.getName());
        if (transactional) {
            config.put("transactional.id", "lab-" + topic + "-" + seed);
        }
        byte[] pool = new byte[16 << 20];
        new Random(seed).nextBytes(pool);
        byte[] filler = "the quick brown fox jumps over the lazy dog; ".repeat(size / 45 + 1).getBytes(StandardCharsets.US_ASCII);
        Random choice = new Random(seed ^ 0x5DEECE66DL);
        AtomicReference<Exception> failure = new AtomicReference<>();
        AtomicLong acked = new AtomicLong();
        long committed = 0;
        long aborted = 0;
        long transactions = 0;
        long started = System.nanoTime();
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config)) {
            int partitions = producer.partitionsFor(topic).size();
            if (transactional) {
                producer.initTransactions();
            }
            long inTransaction = 0;
            for (long i = 0; i < records && failure.get() == null; i++) {
                if (transactional && inTransaction == 0) {
                    producer.beginTransaction();
                }
                byte[] key = keys > 0 ? ("key-" + (i % keys)).getBytes(StandardCharsets.US_ASCII) : null;
                int partition = (int) (keys > 0 ? (i % keys) % partitions : (i / 64) % partitions);
                Long time = options.containsKey("timestamp") ? Long.valueOf(number("timestamp", 0) + i) : null;
                ProducerRecord<byte[], byte[]> record =
                        new ProducerRecord<>(topic, partition, time, key, value(pool, filler, choice, size, seed, i));
                if (headers) {
                    record.headers().add("index", Long.toString(i).getBytes(StandardCharsets.US_ASCII)).add("empty", null);
                }
                producer.send(record, (metadata, error) -> {
                    if (error == null) {
                        acked.incrementAndGet();
                    } else {
                        failure.compareAndSet(null, error);
                    }
                });
                if (pause > 0 && (i + 1) % perRound == 0) {
                    producer.flush();
                    Thread.sleep(pause);
                }
                inTransaction++;
                if (transactional && (inTransaction == perTransaction || i == records - 1)) {
                    // Abort every fourth transaction, but only after its records have been written.
                    if (transactions % 4 == 3) {
                        producer.flush();
                        producer.abortTransaction();
                        aborted += inTransaction;
                    } else {
                        producer.commitTransaction();
                        committed += inTransaction;
                    }
                    transactions++;
                    inTransaction = 0;
                }
            }
            producer.flush();
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        double seconds = (System.nanoTime() - started) / 1e9;
        Map<String, Object> result = new TreeMap<>();
        result.put("topic", topic);
        result.put("records", acked.get());
        result.put("bytes", acked.get() * size);
        result.put("seconds", Math.round(seconds * 1000) / 1000.0);
        result.put("mb_per_second", Math.round(records * (double) size / seconds / 1e5) / 10.0);
        if (transactional) {
            result.put("committed", committed);
            result.put("aborted", aborted);
            waitForMarkers(topic);
        }
        print(result);
    }

    /** A commit returns before its markers are written, and until then a partition ends earlier for those who read committed records. */
    private void waitForMarkers(String topic) throws Exception {
        try (KafkaConsumer<byte[], byte[]> committed = new KafkaConsumer<>(consumerConfig("read_committed"));
                KafkaConsumer<byte[], byte[]> all = new KafkaConsumer<>(consumerConfig("read_uncommitted"))) {
            List<TopicPartition> partitions = all.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList();
            long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
            while (!committed.endOffsets(partitions).equals(all.endOffsets(partitions))) {
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException("a transaction in " + topic + " is still open after 60 s");
                }
                Thread.sleep(50);
            }
        }
    }

    /** Runs kafka-producer-perf-test. It gets its values from a file, because making random ones would take most of its time. */
    private void perfTest() throws Exception {
        Path values = Files.createTempFile("values", ".txt");
        Files.writeString(values, "x".repeat((int) number("size", 1024)));
        List<String> args = new ArrayList<>(List.of("--topic", text("topic"), "--num-records", text("records"), "--throughput", "-1",
                "--payload-file", values.toString(), "--producer-props", "bootstrap.servers=" + text("bootstrap")));
        args.addAll(options.get("settings"));
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        System.setOut(new PrintStream(printed));
        try {
            Class.forName("org.apache.kafka.tools.ProducerPerformance").getMethod("main", String[].class)
                    .invoke(null, (Object) args.toArray(String[]::new));
        } finally {
            System.setOut(System.err);
            Files.delete(values);
        }
        // Its own figure leaves out its start: "400000 records sent, 34123.9 records/sec ..."
        String[] last = printed.toString().lines().reduce((earlier, later) -> later).orElseThrow().split(" ");
        print(Map.of("seconds", Long.parseLong(last[0]) / Double.parseDouble(last[3].replace(',', '.'))));
    }

    /** Returns a value that is half random and half repetitive. Producing again with the same seed gives the same values. */
    private static byte[] value(byte[] pool, byte[] filler, Random choice, int size, long seed, long index) {
        byte[] value = new byte[size];
        int random = size / 2;
        System.arraycopy(pool, choice.nextInt(pool.length - random), value, 0, random);
        System.arraycopy(filler, 0, value, random, size - random);
        if (size >= 16) {
            ByteBuffer.wrap(value).putLong(seed).putLong(index);
        }
        return value;
    }

    private void commitGroup() throws Exception {
        String topic = text("topic");
        long percent = number("percent", 50);
        Properties config = consumerConfig("read_committed");
        config.put("group.id", text("group"));
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        Map<String, Object> shown = new TreeMap<>();
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(config)) {
            List<TopicPartition> partitions =
                    consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            consumer.poll(Duration.ofSeconds(2));
            Map<TopicPartition, Long> begin = consumer.beginningOffsets(partitions);
            Map<TopicPartition, Long> end = consumer.endOffsets(partitions);
            for (TopicPartition partition : partitions) {
                long offset = begin.get(partition) + (end.get(partition) - begin.get(partition)) * percent / 100;
                offsets.put(partition, new OffsetAndMetadata(offset, "lab"));
                shown.put(partition.toString(), offset);
            }
            consumer.commitSync(offsets);
        }
        print(Map.of("group", text("group"), "offsets", shown));
    }

    // ---- the life of a single topic

    /** What open-transaction and join have left open. It lasts from one subcommand of serve to the next. */
    private static final List<AutoCloseable> HELD = new ArrayList<>();

    /** Prints a topic's own configuration, its first offsets, and the first offsets that a search by time finds. */
    private void describe() throws Exception {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, text("topic"));
        Map<String, Object> found = new TreeMap<>();
        try (Admin admin = admin(); KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(consumerConfig("read_uncommitted"))) {
            admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
                .filter(entry -> entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
                .forEach(entry -> found.put(entry.name(), entry.value()));
            Map<TopicPartition, Long> times = new HashMap<>();
            partitionsOf(admin).keySet().forEach(partition -> times.put(partition, 1L));
            consumer.beginningOffsets(times.keySet()).forEach((partition, offset) -> found.put("start of " + partition, offset));
            // As long as a segment before the first offset waits for its deletion, Kafka finds nothing.
            times.keySet().removeIf(partition -> !found.get("start of " + partition).equals(0L));
            consumer.offsetsForTimes(times).forEach((partition, at) -> found.put("by time in " + partition, at == null ? -1 : at.offset()));
        }
        print(found);
    }

    /** The partitions of --topic with their replicas. */
    private Map<TopicPartition, List<Integer>> partitionsOf(Admin admin) throws Exception {
        String topic = text("topic");
        Map<TopicPartition, List<Integer>> all = new HashMap<>();
        admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions()
            .forEach(p -> all.put(new TopicPartition(topic, p.partition()), p.replicas().stream().map(Node::id).toList()));
        return all;
    }

    private void configure() throws Exception {
        AlterConfigOp set = new AlterConfigOp(new ConfigEntry(text("key"), text("value")), AlterConfigOp.OpType.SET);
        try (Admin admin = admin()) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, text("topic")), List.of(set))).all().get();
        }
        print(Map.of("configured", text("topic")));
    }

    /** Deletes the records before an offset in partition 0. */
    private void trim() throws Exception {
        try (Admin admin = admin()) {
            admin.deleteRecords(Map.of(new TopicPartition(text("topic"), 0), RecordsToDelete.beforeOffset(number("offset", 0)))).all().get();
        }
        print(Map.of("trimmed", text("topic")));
    }

    /** Changes the leaders more often than a restart of the cluster does. */
    private void raiseEpochs() throws Exception {
        try (Admin admin = admin()) {
            Map<TopicPartition, List<Integer>> partitions = partitionsOf(admin);
            for (int round = 1; round <= 12; round++) {
                Map<TopicPartition, Optional<NewPartitionReassignment>> moved = new HashMap<>();
                for (TopicPartition partition : partitions.keySet()) {
                    List<Integer> replicas = new ArrayList<>(partitions.get(partition));
                    Collections.rotate(replicas, round);
                    moved.put(partition, Optional.of(new NewPartitionReassignment(replicas)));
                }
                admin.alterPartitionReassignments(moved).all().get();
                admin.electLeaders(ElectionType.PREFERRED, partitions.keySet()).partitions().get();
            }
        }
        print(Map.of("raised", text("topic")));
    }

    /** Moves the only replica of partition 0 to the broker --to, and there into another log dir than Kafka has chosen. */
    private void move() throws Exception {
        int broker = (int) number("to", 0);
        TopicPartition partition = new TopicPartition(text("topic"), 0);
        TopicPartitionReplica replica = new TopicPartitionReplica(partition.topic(), 0, broker);
        try (Admin admin = admin()) {
            admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(List.of(broker))))).all().get();
            while (!partitionsOf(admin).get(partition).equals(List.of(broker))) {
                Thread.sleep(100);
            }
            String other = admin.describeLogDirs(List.of(broker)).allDescriptions().get().get(broker).entrySet().stream()
                .filter(dir -> !dir.getValue().replicaInfos().containsKey(partition)).findFirst().orElseThrow().getKey();
            admin.alterReplicaLogDirs(Map.of(replica, other)).all().get();
            while (!other.equals(admin.describeReplicaLogDirs(List.of(replica)).all().get().get(replica).getCurrentReplicaLogDir())) {
                Thread.sleep(100);
            }
            print(Map.of("moved", other));
        }
    }

    /** Raises the feature --name to a --level, or turns it off with 0. */
    private void feature() throws Exception {
        short level = (short) number("level", 1);
        FeatureUpdate update = new FeatureUpdate(level, level == 0 ? FeatureUpdate.UpgradeType.SAFE_DOWNGRADE : FeatureUpdate.UpgradeType.UPGRADE);
        try (Admin admin = admin()) {
            admin.updateFeatures(Map.of(text("name"), update), new UpdateFeaturesOptions()).all().get();
        }
        print(Map.of("updated", text("name")));
    }

    /** Turns share groups on, and lets one begin to read a topic. By reflection, because the client also runs with Kafka 3.9. */
    private void share() throws Exception {
        try (Admin admin = admin()) {
            FeatureUpdate on = new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE);
            if (!admin.describeFeatures().featureMetadata().get().finalizedFeatures().containsKey("share.version")) {
                admin.updateFeatures(Map.of("share.version", on), new UpdateFeaturesOptions()).all().get();
            }
        }
        Properties config = clientConfig();
        config.put("group.id", text("group"));
        config.put("key.deserializer", ByteArrayDeserializer.class.getName());
        config.put("value.deserializer", ByteArrayDeserializer.class.getName());
        Class<?> type = Class.forName("org.apache.kafka.clients.consumer.KafkaShareConsumer");
        // A broker refuses the consumer until it has learnt of the feature.
        Thread.sleep(1000);
        int records = 0;
        try (AutoCloseable consumer = (AutoCloseable) type.getConstructor(Properties.class).newInstance(config);
                KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(probeConfig())) {
            type.getMethod("subscribe", Collection.class).invoke(consumer, List.of(text("topic")));
            for (int polls = 0; polls < 200 && records == 0; polls++) {
                producer.send(new ProducerRecord<>(text("topic"), numbered(polls))).get();
                records = ((ConsumerRecords<?, ?>) type.getMethod("poll", Duration.class).invoke(consumer, Duration.ofMillis(300))).count();
            }
        }
        print(Map.of("records", records));
    }

    /** Reads from a group's offsets to the end, and commits as applications do: with the leader epoch of the last record. */
    private void readGroup() throws Exception {
        long records = 0;
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
        try (KafkaConsumer<byte[], byte[]> consumer = member(text("topic"), text("group"), "read_uncommitted")) {
            Map<TopicPartition, Long> ends = consumer.endOffsets(consumer.assignment());
            while (System.nanoTime() < deadline && ends.keySet().stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                records += consumer.poll(Duration.ofMillis(100)).count();
            }
            consumer.commitSync();
        }
        print(Map.of("records", records));
    }

    /** Writes records in a transaction that only release aborts. It has the transactional.id of produce. */
    private void openTransaction() throws Exception {
        holdTransaction();
        print(Map.of("open", text("topic")));
    }

    private void holdTransaction() throws Exception {
        Properties config = probeConfig();
        config.put("transactional.id", "lab-" + text("topic") + "-1");
        config.put("transaction.timeout.ms", "900000");
        KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config);
        HELD.add(producer::abortTransaction);
        HELD.add(producer);
        producer.initTransactions();
        beginWithRecords(producer);
    }

    private void beginWithRecords(KafkaProducer<byte[], byte[]> producer) throws Exception {
        producer.beginTransaction();
        for (int number = 0; number < 20; number++) {
            producer.send(new ProducerRecord<>(text("topic"), 0, null, numbered(number))).get();
        }
    }

    /**
     * Commits two transactions of 20 records, and aborts one. That of open-transaction begins inside the first, whose marker so lies behind
     * the last stable offset. The aborted one comes last, because it cannot begin before the markers of the others are written.
     */
    private void interleave() throws Exception {
        Properties config = probeConfig();
        config.put("transactional.id", "lab-" + text("topic") + "-interleaved");
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config)) {
            producer.initTransactions();
            beginWithRecords(producer);
            holdTransaction();
            HELD.add(() -> waitForMarkers(text("topic")));
            producer.commitTransaction();
            beginWithRecords(producer);
            producer.commitTransaction();
            beginWithRecords(producer);
            producer.abortTransaction();
        }
        print(Map.of("interleaved", text("topic")));
    }

    /** Until a file exists, each transaction writes its number to two topics, and renews the key "last" in the second. Every third aborts. */
    private void pair() throws Exception {
        Properties config = probeConfig();
        config.put("transactional.id", "lab-pair");
        int count = 0;
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config)) {
            producer.initTransactions();
            for (; !Files.exists(Path.of(text("until"))); count++) {
                boolean aborts = count % 3 == 2;
                byte[] key = ((aborts ? "aborted-" : "") + count).getBytes(StandardCharsets.UTF_8);
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(text("topic"), key, key));
                producer.send(new ProducerRecord<>(text("second"), key, key));
                producer.send(new ProducerRecord<>(text("second"), "last".getBytes(StandardCharsets.UTF_8), new byte[2000]));
                producer.flush();
                if (aborts) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
        print(Map.of("transactions", count));
    }

    /** Commits 20 records in a topic that refuses the marker: the commit is decided, and stays so until its coordinator restarts. */
    private void decideTransaction() throws Exception {
        Properties config = probeConfig();
        config.put("transactional.id", "lab-" + text("topic") + "-decided");
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config); Admin admin = admin()) {
            producer.initTransactions();
            producer.beginTransaction();
            for (int number = 0; number < 20; number++) {
                producer.send(new ProducerRecord<>(text("topic"), 0, null, numbered(number))).get();
            }
            ConfigResource topic = new ConfigResource(ConfigResource.Type.TOPIC, text("topic"));
            ConfigEntry limit = new ConfigEntry("max.message.bytes", "0");
            admin.incrementalAlterConfigs(Map.of(topic, List.of(new AlterConfigOp(limit, AlterConfigOp.OpType.SET)))).all().get();
            // Nothing tells when the log has the setting, or when the marker has failed.
            Thread.sleep(1500);
            producer.commitTransaction();
            Thread.sleep(1500);
            admin.incrementalAlterConfigs(Map.of(topic, List.of(new AlterConfigOp(limit, AlterConfigOp.OpType.DELETE)))).all().get();
        }
        print(Map.of("decided", text("topic")));
    }

    /** Writes a record with --headers empty headers, which compression makes a few kilobytes. */
    private void manyHeaders() throws Exception {
        Properties config = probeConfig();
        config.put("compression.type", "gzip");
        config.put("max.request.size", "30000000");
        config.put("request.timeout.ms", "60000");
        Header empty = new RecordHeaders().add("", null).lastHeader("");
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(config)) {
            List<Header> headers = Collections.nCopies((int) number("headers", 0), empty);
            producer.send(new ProducerRecord<>(text("topic"), 0, (byte[]) null, numbered(0), headers)).get();
        }
        print(Map.of("written", text("topic")));
    }

    /** Allows a --user, or clients without a login, only these --operations on the topics or --groups whose names begin with --prefix. */
    private void allow() throws Exception {
        ResourceType type = options.containsKey("groups") ? ResourceType.GROUP : ResourceType.TOPIC;
        String user = "User:" + text("user", "ANONYMOUS");
        ResourcePattern resources = new ResourcePattern(type, text("prefix"), PatternType.PREFIXED);
        try (Admin admin = admin()) {
            admin.createAcls(options.get("operations").stream().map(name -> new AclBinding(resources,
                new AccessControlEntry(user, "*", AclOperation.fromString(name), AclPermissionType.ALLOW))).toList()).all().get();
        }
        print(Map.of("allowed", text("prefix")));
    }

    /** Waits until the brokers tell the end of every partition of a topic. */
    private void ends() throws Exception {
        Map<TopicPartition, OffsetSpec> latest = new HashMap<>();
        for (int partition = 0; partition < number("partitions", 1); partition++) {
            latest.put(new TopicPartition(text("topic"), partition), OffsetSpec.latest());
        }
        try (Admin admin = admin()) {
            print(Map.of("partitions", admin.listOffsets(latest).all().get().size()));
        }
    }

    /** Is a member of a group until release. */
    private void join() throws Exception {
        Properties config = consumerConfig("read_uncommitted");
        config.put("group.id", text("group"));
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(config);
        HELD.add(consumer);
        consumer.subscribe(List.of(text("topic")));
        for (int polls = 0; polls < 600 && consumer.assignment().isEmpty(); polls++) {
            consumer.poll(Duration.ofMillis(100));
        }
        print(Map.of("partitions", consumer.assignment().size()));
    }

    private void release() throws Exception {
        while (!HELD.isEmpty()) {
            HELD.remove(0).close();
        }
        print(Map.of("released", true));
    }

    /** Deletes the topics and groups whose names begin with --prefix, or all. */
    private void forget() throws Exception {
        String prefix = options.containsKey("prefix") ? text("prefix") : "";
        try (Admin admin = admin()) {
            admin.deleteConsumerGroups(admin.listConsumerGroups().all().get().stream()
                .map(ConsumerGroupListing::groupId).filter(name -> name.startsWith(prefix)).toList()).all().get();
            options.put("topic", admin.listTopics().names().get().stream().filter(name -> name.startsWith(prefix)).toList());
            // After their next start, brokers would give the settings of these topics to new ones of the same names.
            for (String topic : options.get("topic")) {
                ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
                admin.incrementalAlterConfigs(Map.of(resource, admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
                    .filter(entry -> entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
                    .map(entry -> new AlterConfigOp(entry, AlterConfigOp.OpType.DELETE)).toList())).all().get();
            }
        }
        delete();
    }

    /** Writes a segment with plain and compressed messages of Kafka before 0.11. */
    private void oldSegment() throws Exception {
        Class<?> batch = recordClass("MemoryRecords"), record = recordClass("SimpleRecord");
        var withRecords = batch.getMethod("withRecords", byte.class, long.class, Compression.class, TimestampType.class, record.arrayType());
        ByteBuffer segment = ByteBuffer.allocate(1 << 16);
        long offset = 0;
        for (byte magic = 0; magic < 2; magic++) {
            for (Compression compression : List.of(Compression.NONE, Compression.gzip().build())) {
                long time = magic == 0 ? -1 : System.currentTimeMillis();
                Object[] two = (Object[]) java.lang.reflect.Array.newInstance(record, 2);
                for (int at = 0; at < 2; at++) {
                    two[at] = record.getConstructor(long.class, byte[].class).newInstance(time, numbered(offset + at));
                }
                Object records = withRecords.invoke(null, magic, offset, compression, TimestampType.CREATE_TIME, two);
                segment.put((ByteBuffer) batch.getMethod("buffer").invoke(records));
                offset += 2;
            }
        }
        Files.write(Path.of(text("file")), Arrays.copyOf(segment.array(), segment.position()));
        print(Map.of("records", offset));
    }

    /** The package of these classes depends on the version of Kafka. */
    private static Class<?> recordClass(String name) throws ClassNotFoundException {
        try {
            return Class.forName("org.apache.kafka.common.record.internal." + name);
        } catch (ClassNotFoundException older) {
            return Class.forName("org.apache.kafka.common.record." + name);
        }
    }

    // ---- proof

    private void digest() throws Exception {
        try (Admin admin = admin()) {
            Set<String> names = new TreeSet<>();
            Set<String> wanted = new TreeSet<>(options.getOrDefault("topic", List.of()));
            for (String name : admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get()) {
                if (wanted.isEmpty() ? !name.startsWith("__") : wanted.contains(name)) {
                    names.add(name);
                }
            }
            Set<String> compacted = compacted(admin, names);
            Map<String, Map<String, Object>> topics = new TreeMap<>();
            Map<String, TopicDescription> descriptions = admin.describeTopics(names).allTopicNames().get();
            names.forEach(name -> topics.put(name, new TreeMap<>(Map.of("partitions", descriptions.get(name).partitions().size()))));
            List<TopicPartition> partitions = new ArrayList<>();
            descriptions.values().forEach(d -> d.partitions().forEach(p -> partitions.add(new TopicPartition(d.name(), p.partition()))));
            for (String isolation : List.of("read_uncommitted", "read_committed")) {
                digestTopics(isolation, partitions, compacted).forEach((topic, found) -> topics.get(topic).put(isolation, found));
            }
            Map<String, Object> groups = new TreeMap<>();
            for (ConsumerGroupListing group : admin.listConsumerGroups().all().get()) {
                Map<String, Long> offsets = new TreeMap<>();
                admin.listConsumerGroupOffsets(group.groupId()).partitionsToOffsetAndMetadata().get().forEach((partition, offset) -> {
                    if (offset != null) {
                        offsets.put(partition.toString(), offset.offset());
                    }
                });
                groups.put(group.groupId(), offsets);
            }
            Map<String, Object> result = new TreeMap<>();
            result.put("topics", topics);
            result.put("groups", groups);
            print(result);
        }
    }

    /** Those of the topics that are compacted. */
    private static Set<String> compacted(Admin admin, Collection<String> topics) throws Exception {
        Set<String> compacted = new TreeSet<>();
        List<ConfigResource> resources = topics.stream().map(n -> new ConfigResource(ConfigResource.Type.TOPIC, n)).toList();
        admin.describeConfigs(resources).all().get().forEach((resource, config) -> {
            if (config.get("cleanup.policy").value().contains("compact")) {
                compacted.add(resource.name());
            }
        });
        return compacted;
    }

    private Map<String, Map<String, Object>> digestTopics(String isolation, List<TopicPartition> partitions, Set<String> compacted)
            throws Exception {
        Map<TopicPartition, PartitionDigest> digests = new HashMap<>();
        for (TopicPartition partition : partitions) {
            digests.put(partition, new PartitionDigest(compacted.contains(partition.topic())));
        }
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(consumerConfig(isolation))) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = new HashMap<>(consumer.endOffsets(partitions));
            ends.forEach((partition, end) -> digests.get(partition).end = end);
            long lastProgress = System.nanoTime();
            while (!ends.isEmpty()) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(200))) {
                    TopicPartition partition = new TopicPartition(record.topic(), record.partition());
                    // Ignore records written after the digest was started.
                    if (record.offset() < digests.get(partition).end) {
                        digests.get(partition).add(record);
                    }
                    lastProgress = System.nanoTime();
                }
                List<TopicPartition> done = ends.keySet().stream().filter(p -> consumer.position(p) >= ends.get(p)).toList();
                if (!done.isEmpty()) {
                    done.forEach(ends::remove);
                    consumer.pause(done);
                    lastProgress = System.nanoTime();
                }
                if (System.nanoTime() - lastProgress > TimeUnit.SECONDS.toNanos(60)) {
                    throw new IllegalStateException("no progress for 60 s; partitions not yet read to the end: " + ends);
                }
            }
        }
        Map<String, Map<Integer, PartitionDigest>> byTopic = new TreeMap<>();
        digests.forEach((p, digest) -> byTopic.computeIfAbsent(p.topic(), k -> new TreeMap<>()).put(p.partition(), digest));
        Map<String, Map<String, Object>> result = new TreeMap<>();
        for (Map.Entry<String, Map<Integer, PartitionDigest>> topic : byTopic.entrySet()) {
            result.put(topic.getKey(), ofTopic(topic.getValue(), compacted.contains(topic.getKey())));
        }
        return result;
    }

    /** Count and hash of a topic's records. */
    private Map<String, Object> ofTopic(Map<Integer, PartitionDigest> partitions, boolean compacted) throws Exception {
        MessageDigest all = MessageDigest.getInstance("SHA-256");
        MessageDigest latest = MessageDigest.getInstance("SHA-256");
        long count = 0;
        for (Map.Entry<Integer, PartitionDigest> partition : partitions.entrySet()) {
            PartitionDigest one = partition.getValue();
            count += one.count;
            all.update(ByteBuffer.allocate(12).putInt(partition.getKey()).putLong(one.count).array());
            all.update(one.digest.digest());
            one.latest.forEach((key, value) -> latest.update((key + "=" + value + "\n").getBytes(StandardCharsets.US_ASCII)));
        }
        Map<String, Object> found = new TreeMap<>();
        found.put("count", count);
        found.put("sha256", HexFormat.of().formatHex(all.digest()));
        if (compacted) {
            found.put("latest_sha256", HexFormat.of().formatHex(latest.digest()));
        }
        if (options.containsKey("by-key")) {
            TreeMap<String, MessageDigest> keys = new TreeMap<>();
            long misplaced = 0;
            for (Map.Entry<Integer, PartitionDigest> partition : partitions.entrySet()) {
                keys.putAll(partition.getValue().keys);
                misplaced += partition.getValue().keys.keySet().stream().map(HexFormat.of()::parseHex)
                        .filter(key -> Utils.toPositive(Utils.murmur2(key)) % partitions.size() != partition.getKey()).count();
            }
            keys.values().forEach(ofKey -> all.update(ofKey.digest()));
            found.put("keys_sha256", HexFormat.of().formatHex(all.digest()));
            found.put("misplaced", misplaced);
        }
        return found;
    }

    /** Digests the records that `kbo cat` has written to a file, in the same way as those that a consumer reads. */
    private void digestLines() throws Exception {
        Map<Integer, PartitionDigest> digests = new TreeMap<>();
        for (int partition = 0; partition < number("partitions", 3); partition++) {
            digests.put(partition, new PartitionDigest(false));
        }
        ObjectMapper json = new ObjectMapper();
        try (BufferedReader lines = Files.newBufferedReader(Path.of(text("file")))) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                JsonNode record = json.readTree(line);
                RecordHeaders headers = new RecordHeaders();
                for (JsonNode header : record.path("headers")) {
                    headers.add(header.get("name").asText(), bytes(header, "value"));
                }
                int partition = record.get("partition").asInt();
                long time = Instant.parse(record.get("timestamp").asText()).toEpochMilli();
                digests.get(partition).add(new ConsumerRecord<>("", partition, record.get("offset").asLong(), time, TimestampType.CREATE_TIME,
                        0, 0, bytes(record, "key"), bytes(record, "value"), headers, Optional.empty()));
            }
        }
        print(ofTopic(digests, false));
    }

    private static byte[] bytes(JsonNode record, String field) {
        if (record.has(field + "_base64")) {
            return Base64.getDecoder().decode(record.get(field + "_base64").asText());
        }
        return record.get(field).isNull() ? null : record.get(field).asText().getBytes(StandardCharsets.UTF_8);
    }

    /** Count and hash of a partition's records, in the order of their offsets. For compacted topics, also the last value of each key. */
    private final class PartitionDigest {
        /** With --by-key: a hash of each key's records, in their order. */
        final TreeMap<String, MessageDigest> keys = new TreeMap<>();
        final MessageDigest digest;
        final boolean compacted;
        final TreeMap<String, String> latest = new TreeMap<>();
        long count;
        long end;

        PartitionDigest(boolean compacted) throws Exception {
            this.digest = MessageDigest.getInstance("SHA-256");
            this.compacted = compacted;
        }

        void add(ConsumerRecord<byte[], byte[]> record) throws Exception {
            count++;
            if (options.containsKey("by-key")) {
                String key = HexFormat.of().formatHex(record.key());
                keys.putIfAbsent(key, MessageDigest.getInstance("SHA-256"));
                keys.get(key).update(ByteBuffer.allocate(8).putLong(record.timestamp()).array());
                keys.get(key).update(record.value());
            }
            long offset = options.containsKey("without-offsets") ? 0 : record.offset();
            digest.update(ByteBuffer.allocate(20).putInt(record.partition()).putLong(offset).putLong(record.timestamp()).array());
            update(record.key());
            update(record.value());
            for (Header header : record.headers()) {
                update(header.key().getBytes(StandardCharsets.UTF_8));
                update(header.value());
            }
            if (compacted && record.key() != null) {
                String key = HexFormat.of().formatHex(record.key());
                if (record.value() == null) {
                    latest.remove(key);
                } else {
                    latest.put(key, HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(record.value())));
                }
            }
        }

        private void update(byte[] bytes) {
            digest.update(ByteBuffer.allocate(4).putInt(bytes == null ? -1 : bytes.length).array());
            if (bytes != null) {
                digest.update(bytes);
            }
        }
    }

    // ---- state of the cluster

    private void ready() throws Exception {
        int brokers = (int) number("brokers", defaultReplicas());
        long started = System.nanoTime();
        long deadline = started + TimeUnit.SECONDS.toNanos(number("timeout", 180));
        String last = "no broker answered";
        try (Admin admin = admin()) {
            while (System.nanoTime() < deadline) {
                try {
                    int alive = admin.describeCluster().nodes().get(5, TimeUnit.SECONDS).size();
                    String behind = null;
                    if (alive >= brokers) {
                        // A killed broker remains registered and in the ISR for some seconds, so query each one directly.
                        admin.describeLogDirs(admin.describeCluster().nodes().get().stream().map(n -> n.id()).toList())
                                .allDescriptions().get(5, TimeUnit.SECONDS);
                        behind = firstBehind(admin);
                    }
                    if (alive >= brokers && behind == null) {
                        if (options.containsKey("write")) {
                            writeOnce(admin);
                        }
                        print(Map.of("ready", true, "brokers", alive, "ms", (System.nanoTime() - started) / 1_000_000));
                        return;
                    }
                    last = alive < brokers ? alive + " of " + brokers + " brokers are registered" : behind + " has replicas out of sync";
                } catch (Exception error) {
                    last = String.valueOf(error.getCause() == null ? error : error.getCause());
                }
                Thread.sleep(200);
            }
            // A plain close would wait a minute for the calls that nobody answers.
            admin.close(Duration.ZERO);
        }
        throw new IllegalStateException("not ready in time: " + last);
    }

    private String firstBehind(Admin admin) throws Exception {
        Collection<String> names = admin.listTopics(new org.apache.kafka.clients.admin.ListTopicsOptions().listInternal(true))
                .names().get(5, TimeUnit.SECONDS);
        for (TopicDescription topic : admin.describeTopics(names).allTopicNames().get(5, TimeUnit.SECONDS).values()) {
            for (TopicPartitionInfo partition : topic.partitions()) {
                if (!full(partition)) {
                    return topic.name() + "-" + partition.partition();
                }
            }
        }
        return null;
    }

    private static boolean full(TopicPartitionInfo partition) {
        return partition.leader() != null && !partition.leader().isEmpty() && partition.isr().size() == partition.replicas().size();
    }

    /** Writes a record to a temporary topic. */
    private void writeOnce(Admin admin) throws Exception {
        String topic = "lab-ready-" + System.nanoTime();
        admin.createTopics(List.of(new NewTopic(topic, 1, (short) number("brokers", defaultReplicas()))
                .configs(Map.of("file.delete.delay.ms", "1000")))).all().get();
        waitForTopic(admin, topic, 1);
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(probeConfig())) {
            producer.send(new ProducerRecord<>(topic, new byte[8])).get(60, TimeUnit.SECONDS);
        } finally {
            admin.deleteTopics(List.of(topic)).all().get();
        }
    }

    /**
     * Writes a record to every partition every 20 ms, until standard input ends or SIGTERM arrives. Then prints the longest time without
     * an acknowledgement: longest_gap_ms for a single partition, longest_silence_ms for the whole topic.
     */
    private void probe() throws Exception {
        String topic = text("topic");
        AtomicLong acked = new AtomicLong();
        AtomicLong failed = new AtomicLong();
        CountDownLatch reported = new CountDownLatch(1);
        BooleanSupplier stopped = stopped(reported);
        long[] last;
        long[] longest;
        long[] anyLast = {0};
        long[] anyLongest = {0};
        Set<Long> numbers = ConcurrentHashMap.newKeySet();
        long next = 0;
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(probeConfig())) {
            int partitions = producer.partitionsFor(topic).size();
            last = new long[partitions];
            longest = new long[partitions];
            for (int p = 0; p < partitions; p++) {
                producer.send(new ProducerRecord<>(topic, p, null, new byte[64])).get();
                last[p] = System.nanoTime();
            }
            anyLast[0] = System.nanoTime();
            print(Map.of("probe", "running", "topic", topic));
            while (!stopped.getAsBoolean()) {
                for (int p = 0; p < partitions; p++) {
                    int partition = p;
                    long number = ++next;
                    byte[] value = ByteBuffer.allocate(64).putLong(number).array();
                    producer.send(new ProducerRecord<>(topic, p, null, value), (metadata, error) -> {
                        if (error != null) {
                            failed.incrementAndGet();
                            return;
                        }
                        // No locks needed: all callbacks run on the producer's only I/O thread.
                        long now = System.nanoTime();
                        longest[partition] = Math.max(longest[partition], now - last[partition]);
                        anyLongest[0] = Math.max(anyLongest[0], now - anyLast[0]);
                        last[partition] = now;
                        anyLast[0] = now;
                        acked.incrementAndGet();
                        numbers.add(number);
                    });
                }
                Thread.sleep(20);
            }
            producer.flush();
        }
        Map<String, Object> result = new TreeMap<>();
        result.put("longest_gap_ms", Arrays.stream(longest).max().orElse(0) / 1_000_000);
        result.put("longest_silence_ms", anyLongest[0] / 1_000_000);
        result.put("acked", acked.get());
        result.put("failed", failed.get());
        if (options.containsKey("read-back")) {
            result.put("lost", missing(topic, last.length, numbers));
        }
        print(result);
        reported.countDown();
    }

    /** How many of the probe's records a consumer does not get. A count would not do, because a retry without idempotence doubles some. */
    private int missing(String topic, int partitions, Set<Long> numbers) throws IOException {
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(consumerConfig("read_uncommitted"))) {
            List<TopicPartition> all = IntStream.range(0, partitions).mapToObj(p -> new TopicPartition(topic, p)).toList();
            consumer.assign(all);
            consumer.seekToBeginning(all);
            for (int polls = 0; polls < 20 && !numbers.isEmpty(); ) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(record -> numbers.remove(ByteBuffer.wrap(record.value()).getLong()));
                polls += records.isEmpty() ? 1 : 0;
            }
        }
        return numbers.size();
    }

    /** Returns whether standard input has ended or SIGTERM has arrived. After SIGTERM, Java waits up to 15 s for `reported`. */
    private static BooleanSupplier stopped(CountDownLatch reported) {
        AtomicBoolean stop = new AtomicBoolean();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stop.set(true);
            try {
                reported.await(15, TimeUnit.SECONDS);
            } catch (InterruptedException ignored) {
                Thread.currentThread().interrupt();
            }
        }));
        Thread input = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {
                    // Only the end of the input matters.
                }
            } catch (IOException ignored) {
                // Treat an error like the end of the input.
            }
            stop.set(true);
        });
        input.setDaemon(true);
        input.start();
        return stop::get;
    }

    // ---- acknowledgements

    /**
     * Writes numbered records to all partitions until standard input ends or SIGTERM arrives. Meanwhile a group reads them and commits
     * offsets. Logs every acknowledgement to the file --log: `r PARTITION OFFSET NUMBER TIME` for a record, `c PARTITION OFFSET TIME`
     * for a commit. Times are microseconds since 1970.
     * With --derive transactions make of each record one in two other topics (`t PARTITION OFFSET TIME`: committed up to there), and a compacted
     * topic has the latest number of each key (`k KEY NUMBER TIME`).
     */
    private void logAcks() throws Exception {
        String topic = text("topic");
        CountDownLatch reported = new CountDownLatch(1);
        BooleanSupplier stopped = stopped(reported);
        AtomicLong acked = new AtomicLong();
        AtomicReference<Exception> failure = new AtomicReference<>();
        BooleanSupplier ended = () -> stopped.getAsBoolean() || failure.get() != null;
        boolean derives = options.containsKey("derive");
        if (derives) {
            createDerived(topic);
        }
        try (PrintStream log = log(); KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(probeConfig())) {
            int partitions = producer.partitionsFor(topic).size();
            List<Thread> readers = new ArrayList<>();
            readers.add(reader(failure, () -> commitWhatIsRead(topic, log, ended)));
            if (derives) {
                readers.add(reader(failure, () -> transform(topic, log, ended)));
            }
            print(Map.of("log-acks", "running", "topic", topic));
            for (long number = 0; !ended.getAsBoolean(); number++) {
                long sent = number;
                producer.send(new ProducerRecord<>(topic, (int) (number % partitions), null, numbered(number)), (metadata, error) -> {
                    if (error != null) {
                        failure.compareAndSet(null, error);
                        return;
                    }
                    log.println("r " + metadata.partition() + " " + metadata.offset() + " " + sent + " " + micros());
                    acked.incrementAndGet();
                });
                if (derives && number % 4 == 0) {
                    long key = number / 4 % KEYS;
                    byte[] name = Long.toString(key).getBytes(StandardCharsets.US_ASCII);
                    producer.send(new ProducerRecord<>(latest(topic), name, numbered(number)), (metadata, error) -> {
                        if (error == null) {
                            log.println("k " + key + " " + sent + " " + micros());
                        } else {
                            failure.compareAndSet(null, error);
                        }
                    });
                }
                Thread.sleep(2);
                if (number % 50 == 0) {
                    log.flush();
                }
            }
            producer.flush();
            for (Thread reader : readers) {
                reader.join();
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        print(Map.of("acked", acked.get()));
        reported.countDown();
    }

    /** Something that may fail. */
    private interface Work {
        void run() throws Exception;
    }

    private static Thread reader(AtomicReference<Exception> failure, Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (Exception error) {
                failure.compareAndSet(null, error);
            }
        });
        thread.start();
        return thread;
    }

    private void commitWhatIsRead(String topic, PrintStream log, BooleanSupplier ended) throws Exception {
        try (KafkaConsumer<byte[], byte[]> consumer = member(topic, text("group"), "read_uncommitted")) {
            while (!ended.getAsBoolean()) {
                if (consumer.poll(Duration.ofMillis(100)).isEmpty()) {
                    continue;
                }
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                consumer.assignment().forEach(partition -> offsets.put(partition, new OffsetAndMetadata(consumer.position(partition))));
                // The cluster may be down for a backup meanwhile.
                consumer.commitSync(offsets, Duration.ofMinutes(10));
                long now = micros();
                offsets.forEach((partition, offset) -> log.println("c " + partition.partition() + " " + offset.offset() + " " + now));
                Thread.sleep(20);
            }
        }
    }

    // ---- what is derived of them

    /** How many keys the compacted topic has. */
    private static final int KEYS = 400;

    /** The topics that a transaction writes to: one record in each for every record read. */
    private static List<String> derived(String topic) {
        return List.of(topic + "-once", topic + "-again");
    }

    /** The compacted topic. */
    private static String latest(String topic) {
        return topic + "-latest";
    }

    /** The group whose offsets are committed by transactions. */
    private static String transformer(String topic) {
        return topic + "-transformer";
    }

    private void createDerived(String topic) throws Exception {
        short replication = 3;
        List<NewTopic> topics = new ArrayList<>();
        derived(topic).forEach(name -> topics.add(new NewTopic(name, 3, replication).configs(Map.of("segment.ms", "3000"))));
        Map<String, String> compacted = Map.of("cleanup.policy", "compact", "segment.ms", "2000", "min.cleanable.dirty.ratio", "0.01");
        topics.add(new NewTopic(latest(topic), 3, replication).configs(compacted));
        try (Admin admin = admin()) {
            admin.createTopics(topics).all().get();
            for (NewTopic made : topics) {
                waitForTopic(admin, made.name(), made.numPartitions());
            }
        }
    }

    /** Consumes, transforms and produces. What a broker that went away has broken off is begun anew where the group has committed. */
    private void transform(String topic, PrintStream log, BooleanSupplier ended) throws Exception {
        while (!ended.getAsBoolean()) {
            try (KafkaProducer<byte[], byte[]> producer = transactional(topic)) {
                producer.initTransactions();
                try (KafkaConsumer<byte[], byte[]> consumer = member(topic, transformer(topic), "read_committed")) {
                    transactions(topic, producer, consumer, log, ended);
                }
            } catch (KafkaException error) {
                Thread.sleep(100);
            }
        }
    }

    /** Transactions back to back, each eighth aborted. */
    private static void transactions(String topic, KafkaProducer<byte[], byte[]> producer, KafkaConsumer<byte[], byte[]> consumer,
            PrintStream log, BooleanSupplier ended) throws InterruptedException {
        for (long number = 0; !ended.getAsBoolean(); number++) {
            Map<TopicPartition, OffsetAndMetadata> from = positions(consumer);
            ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            for (ConsumerRecord<byte[], byte[]> record : records) {
                byte[] place = ByteBuffer.allocate(12).putInt(record.partition()).putLong(record.offset()).array();
                derived(topic).forEach(to -> producer.send(new ProducerRecord<>(to, place)));
            }
            Map<TopicPartition, OffsetAndMetadata> to = positions(consumer);
            producer.sendOffsetsToTransaction(to, consumer.groupMetadata());
            if (number % 8 == 7) {
                producer.flush();
                producer.abortTransaction();
                from.forEach(consumer::seek);
                continue;
            }
            producer.commitTransaction();
            long now = micros();
            to.forEach((partition, offset) -> log.println("t " + partition.partition() + " " + offset.offset() + " " + now));
            Thread.sleep(20);
        }
    }

    private static Map<TopicPartition, OffsetAndMetadata> positions(KafkaConsumer<byte[], byte[]> consumer) {
        Map<TopicPartition, OffsetAndMetadata> positions = new HashMap<>();
        consumer.assignment().forEach(partition -> positions.put(partition, new OffsetAndMetadata(consumer.position(partition))));
        return positions;
    }

    private KafkaProducer<byte[], byte[]> transactional(String topic) throws IOException {
        Properties config = probeConfig();
        config.put("transactional.id", transformer(topic));
        // Whoever waits for longer begins anew.
        config.put("max.block.ms", "60000");
        config.put("delivery.timeout.ms", "50000");
        return new KafkaProducer<>(config);
    }

    /**
     * What is derived of a topic of log-acks, as lines of --log: `t PARTITION OFFSET` for the transformer's group, `o WHICH PARTITION OFFSET` for
     * each record that the first (0) and the second (1) of the derived topics has of another, `k KEY NUMBER` for the latest of each key, and
     * `h WHICH PARTITION` for a partition in which a transaction hangs.
     */
    private void logDerived(String topic, PrintStream log) throws Exception {
        // The producer that comes back ends what it had begun.
        try (KafkaProducer<byte[], byte[]> producer = transactional(topic)) {
            producer.initTransactions();
        }
        try (KafkaConsumer<byte[], byte[]> consumer = member(topic, transformer(topic), "read_committed")) {
            logCommitted(consumer, "t", log);
        }
        for (int which = 0; which < derived(topic).size(); which++) {
            String prefix = "o " + which + " ";
            Set<TopicPartition> hanging = read(marked(derived(topic).get(which)), "read_committed", record -> {
                ByteBuffer place = ByteBuffer.wrap(record.value());
                log.println(prefix + place.getInt() + " " + place.getLong());
            });
            for (TopicPartition partition : hanging) {
                log.println("h " + which + " " + partition.partition());
            }
        }
        Map<String, Long> last = new TreeMap<>();
        Set<TopicPartition> unread = read(marked(latest(topic)), "read_uncommitted",
                record -> last.put(new String(record.key(), StandardCharsets.US_ASCII), numberOf(record.value())));
        if (!unread.isEmpty()) {
            throw new IllegalStateException("no progress; not read to their end: " + unread);
        }
        last.remove(END);
        last.forEach((key, number) -> log.println("k " + key + " " + number));
    }

    private void logCommitted(KafkaConsumer<byte[], byte[]> consumer, String kind, PrintStream log) throws Exception {
        consumer.committed(consumer.assignment()).forEach((partition, offset) -> {
            if (offset != null) {
                log.println(kind + " " + partition.partition() + " " + offset.offset());
            }
        });
    }

    // ---- what is there after a restore

    /**
     * What a topic of log-acks and its group hold, as lines of --log: `r PARTITION OFFSET NUMBER`, with -1 for what log-acks never wrote,
     * `e PARTITION END` and `c PARTITION OFFSET`; with --derive also what was derived of it.
     */
    private void logRecords() throws Exception {
        String topic = text("topic");
        AtomicLong records = new AtomicLong();
        try (PrintStream log = log()) {
            Map<TopicPartition, Long> ends = marked(topic);
            ends.forEach((partition, end) -> log.println("e " + partition.partition() + " " + end));
            try (KafkaConsumer<byte[], byte[]> consumer = member(topic, text("group"), "read_uncommitted")) {
                logCommitted(consumer, "c", log);
            }
            Set<TopicPartition> unread = read(ends, "read_uncommitted", record -> {
                log.println("r " + record.partition() + " " + record.offset() + " " + numberOf(record.value()));
                records.incrementAndGet();
            });
            if (!unread.isEmpty()) {
                throw new IllegalStateException("no progress; not read to their end: " + unread);
            }
            if (options.containsKey("derive")) {
                logDerived(topic, log);
            }
        }
        print(Map.of("records", records.get()));
    }

    /** The key of records that only mark an end. */
    private static final String END = "end";

    /**
     * Writes a record to every partition of a topic and gives their offsets: where it ended before. After a start the high watermark may lag
     * behind the log; it has passed everything that lies before a record that all replicas have.
     */
    private Map<TopicPartition, Long> marked(String topic) throws Exception {
        Map<TopicPartition, Long> ends = new HashMap<>();
        byte[] key = END.getBytes(StandardCharsets.US_ASCII);
        try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(probeConfig())) {
            for (int partition = 0; partition < producer.partitionsFor(topic).size(); partition++) {
                long end = producer.send(new ProducerRecord<>(topic, partition, key, new byte[0])).get().offset();
                ends.put(new TopicPartition(topic, partition), end);
            }
        }
        return ends;
    }

    /** Hands over what lies before these ends. Gives the partitions whose end cannot be reached. */
    private Set<TopicPartition> read(Map<TopicPartition, Long> ends, String isolation, Consumer<ConsumerRecord<byte[], byte[]>> taker)
            throws IOException {
        Map<TopicPartition, Long> left = new HashMap<>(ends);
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(consumerConfig(isolation))) {
            consumer.assign(ends.keySet());
            consumer.seekToBeginning(ends.keySet());
            long lastProgress = System.nanoTime();
            while (!left.isEmpty() && System.nanoTime() - lastProgress < TimeUnit.SECONDS.toNanos(60)) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(200))) {
                    lastProgress = System.nanoTime();
                    if (record.offset() < ends.get(new TopicPartition(record.topic(), record.partition()))) {
                        taker.accept(record);
                    }
                }
                left.entrySet().removeIf(end -> consumer.position(end.getKey()) >= end.getValue());
            }
        }
        return left.keySet();
    }

    /** A consumer of all partitions in a group, which goes on where that has committed. */
    private KafkaConsumer<byte[], byte[]> member(String topic, String group, String isolation) throws IOException {
        Properties config = consumerConfig(isolation);
        config.put("group.id", group);
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(config);
        consumer.assign(consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList());
        return consumer;
    }

    /**
     * Has each replica of the topics lead in turn, and compares what they give: every record, and of compacted topics the latest of each key, for
     * each replica is compacted by itself. Prints the partitions whose replicas differ.
     */
    private void replicas() throws Exception {
        Set<String> differing = new TreeSet<>();
        long compared = 0;
        try (Admin admin = admin()) {
            List<String> topics = options.get("topic");
            Set<String> compacted = compacted(admin, topics);
            Collection<TopicDescription> found = admin.describeTopics(topics).allTopicNames().get().values();
            int replicas = found.stream().mapToInt(topic -> topic.partitions().get(0).replicas().size()).max().orElse(0);
            Map<TopicPartition, Long> ends = new HashMap<>();
            for (String topic : topics) {
                ends.putAll(marked(topic));
            }
            Map<TopicPartition, String> first = null;
            for (int turn = 0; turn < replicas; turn++) {
                lead(admin, found, turn);
                Map<TopicPartition, String> now = summed(ends, compacted);
                if (first == null) {
                    first = now;
                }
                for (Map.Entry<TopicPartition, String> partition : first.entrySet()) {
                    compared++;
                    if (!partition.getValue().equals(now.get(partition.getKey()))) {
                        differing.add(partition.getKey().toString());
                    }
                }
            }
        }
        print(Map.of("compared", compared, "differing", differing));
    }

    /** A hash of each partition as its leader gives it. */
    private Map<TopicPartition, String> summed(Map<TopicPartition, Long> ends, Set<String> compacted) throws Exception {
        Map<TopicPartition, PartitionDigest> digests = new HashMap<>();
        for (TopicPartition partition : ends.keySet()) {
            digests.put(partition, new PartitionDigest(compacted.contains(partition.topic())));
        }
        Set<TopicPartition> unread = read(ends, "read_uncommitted", record -> {
            try {
                digests.get(new TopicPartition(record.topic(), record.partition())).add(record);
            } catch (Exception error) {
                throw new IllegalStateException(error);
            }
        });
        if (!unread.isEmpty()) {
            throw new IllegalStateException("no progress; not read to their end: " + unread);
        }
        // Of the ends that were marked before, one replica may have compacted more than another.
        String end = HexFormat.of().formatHex(END.getBytes(StandardCharsets.US_ASCII));
        digests.values().forEach(digest -> digest.latest.remove(end));
        Map<TopicPartition, String> sums = new HashMap<>();
        digests.forEach((partition, digest) -> sums.put(partition,
                digest.compacted ? digest.latest.toString() : digest.count + " " + HexFormat.of().formatHex(digest.digest.digest())));
        return sums;
    }

    /** Has the replica that is `turn` places behind the first lead each partition of the topics. */
    private static void lead(Admin admin, Collection<TopicDescription> topics, int turn) throws Exception {
        Map<TopicPartition, Optional<NewPartitionReassignment>> orders = new HashMap<>();
        for (TopicDescription topic : topics) {
            for (TopicPartitionInfo partition : topic.partitions()) {
                List<Integer> replicas = new ArrayList<>(partition.replicas().stream().map(Node::id).toList());
                Collections.rotate(replicas, -turn);
                orders.put(new TopicPartition(topic.name(), partition.partition()), Optional.of(new NewPartitionReassignment(replicas)));
            }
        }
        List<String> names = topics.stream().map(TopicDescription::name).toList();
        admin.alterPartitionReassignments(orders).all().get();
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
        while (true) {
            // One that leads already is no error.
            admin.electLeaders(ElectionType.PREFERRED, orders.keySet()).partitions().get();
            Collection<TopicDescription> now = admin.describeTopics(names).allTopicNames().get().values();
            boolean led = now.stream().allMatch(topic -> topic.partitions().stream().allMatch(partition -> {
                int wanted = orders.get(new TopicPartition(topic.name(), partition.partition())).get().targetReplicas().get(0);
                return partition.leader() != null && partition.leader().id() == wanted;
            }));
            if (led) {
                return;
            }
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException("the replicas do not lead in turn: " + now);
            }
            Thread.sleep(100);
        }
    }

    /**
     * Until stdin ends or SIGTERM comes, has other replicas of the topics lead again and again (--how elect), or makes and deletes a topic beside
     * them (--how topic).
     */
    private void disturb() throws Exception {
        CountDownLatch reported = new CountDownLatch(1);
        BooleanSupplier stopped = stopped(reported);
        String how = text("how");
        List<String> topics = options.get("topic");
        int times = 0;
        try (Admin admin = admin()) {
            Map<String, TopicDescription> found = admin.describeTopics(topics).allTopicNames().get();
            print(Map.of("disturb", "running", "how", how));
            for (; !stopped.getAsBoolean(); times++) {
                if (how.equals("elect")) {
                    for (TopicDescription topic : found.values()) {
                        lead(admin, List.of(topic), times % topic.partitions().get(0).replicas().size());
                    }
                } else {
                    String passing = topics.get(0) + "-passing-" + times;
                    admin.createTopics(List.of(new NewTopic(passing, 3, (short) 3))).all().get();
                    Thread.sleep(50);
                    admin.deleteTopics(List.of(passing)).all().get();
                }
                Thread.sleep(50);
            }
        }
        print(Map.of("times", times));
        reported.countDown();
    }

    /** Returns a value that depends only on the number, so that it can be verified later. */
    private static byte[] numbered(long number) {
        byte[] value = new byte[100];
        new Random(number).nextBytes(value);
        ByteBuffer.wrap(value).putLong(number);
        return value;
    }

    private static long numberOf(byte[] value) {
        long number = value == null || value.length < Long.BYTES ? -1 : ByteBuffer.wrap(value).getLong();
        return Arrays.equals(value, numbered(number)) ? number : -1;
    }

    private PrintStream log() throws IOException {
        return new PrintStream(new BufferedOutputStream(Files.newOutputStream(Path.of(text("log")))), false, StandardCharsets.US_ASCII);
    }

    private static long micros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    /** Creates a user for both SCRAM mechanisms. Reads the password from a file, to keep it off the command line. */
    private void scramUser() throws Exception {
        String password = Files.readString(Path.of(text("password-file"))).strip();
        try (Admin admin = admin()) {
            // Kafka allows only one change per user in a request.
            for (ScramMechanism mechanism : List.of(ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)) {
                ScramCredentialInfo info = new ScramCredentialInfo(mechanism, 4096);
                admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(text("user"), info, password))).all().get();
            }
        }
        print(Map.of("user", text("user")));
    }

    // ---- configuration

    /** Loads the classes that the other subcommands need, so that Java can archive them. Does not need a cluster. */
    private void load() throws Exception {
        options.put("bootstrap", List.of("127.0.0.1:1"));
        Properties producer = clientConfig();
        producer.put("key.serializer", ByteArraySerializer.class.getName());
        producer.put("value.serializer", ByteArraySerializer.class.getName());
        Duration now = Duration.ZERO;
        try (Admin admin = admin()) {
            admin.close(now);
        }
        new KafkaProducer<byte[], byte[]>(producer).close(now);
        new KafkaConsumer<byte[], byte[]>(consumerConfig("read_committed")).close(now);
        print(Map.of("loaded", true));
    }

    private long defaultReplicas() {
        return number("default-replicas", 3);
    }

    private Admin admin() throws IOException {
        Properties config = clientConfig();
        config.put("request.timeout.ms", "10000");
        config.put("default.api.timeout.ms", "60000");
        return Admin.create(config);
    }

    private Properties clientConfig() throws IOException {
        Properties config = new Properties();
        if (options.containsKey("properties")) {
            try (Reader file = Files.newBufferedReader(Path.of(text("properties")))) {
                config.load(file);
            }
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", config.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
        }
        config.put("bootstrap.servers", text("bootstrap"));
        config.put("client.id", "kbo-lab");
        config.put("reconnect.backoff.max.ms", "500");
        config.put("socket.connection.setup.timeout.ms", "3000");
        return config;
    }

    private Properties probeConfig() throws IOException {
        Properties config = clientConfig();
        config.put("acks", text("acks", "all"));
        config.put("linger.ms", "0");
        config.put("request.timeout.ms", "3000");
        config.put("delivery.timeout.ms", "600000");
        config.put("max.block.ms", "600000");
        config.put("reconnect.backoff.max.ms", "100");
        config.put("retry.backoff.max.ms", "200");
        config.put("key.serializer", ByteArraySerializer.class.getName());
        config.put("value.serializer", ByteArraySerializer.class.getName());
        return config;
    }

    private Properties consumerConfig(String isolation) throws IOException {
        Properties config = clientConfig();
        config.put("isolation.level", isolation);
        config.put("enable.auto.commit", "false");
        config.put("auto.offset.reset", "earliest");
        config.put("max.poll.records", "5000");
        // A consumer that closes waits for its last fetch, which finds nothing.
        config.put("fetch.max.wait.ms", "100");
        config.put("fetch.max.bytes", "33554432");
        config.put("max.partition.fetch.bytes", "4194304");
        config.put("key.deserializer", ByteArrayDeserializer.class.getName());
        config.put("value.deserializer", ByteArrayDeserializer.class.getName());
        return config;
    }

    private String text(String name) {
        String value = text(name, null);
        if (value == null) {
            throw new IllegalArgumentException("--" + name + " is missing");
        }
        return value;
    }

    private String text(String name, String otherwise) {
        List<String> values = options.get(name);
        return values == null || values.isEmpty() ? otherwise : values.get(values.size() - 1);
    }

    private long number(String name, long otherwise) {
        String value = text(name, null);
        if (value == null) {
            return otherwise;
        }
        return Long.parseLong(value.replace("_", ""));
    }

    private static void print(Map<String, ?> document) throws Exception {
        OUT.println(new ObjectMapper().writeValueAsString(new TreeMap<>(document)));
        OUT.flush();
    }
}
