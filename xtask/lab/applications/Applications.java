import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.KeyValueStore;

/** Clients that remember more than an offset. Arguments: ADDRESS COMMAND NAME [MORE...]. */
public final class Applications {
  public static void main(String[] args) throws Exception {
    Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[0]));
    String name = args[2];
    List<String> more = List.of(args).subList(3, args.length);
    switch (args[1]) {
      case "count" -> count(settings, name, more);
      case "commit" -> commit(settings, name, more.get(0));
      case "follow" -> follow(settings, name, more.get(0));
      case "work" -> work(settings, name, Integer.parseInt(more.get(0)));
      default -> administer(settings, args[1], name);
    }
  }

  /** Counts the records of `events` into the topic NAME. MORE has settings, or `unlogged` for a store without a changelog. */
  private static void count(Map<String, Object> settings, String name, List<String> more) {
    settings.putAll(Map.of("application.id", name, "commit.interval.ms", 100, "statestore.cache.max.bytes", 0));
    more.stream().map(pair -> pair.split("=")).filter(pair -> pair.length == 2).forEach(pair -> settings.put(pair[0], pair[1]));
    var store = Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts");
    var builder = new StreamsBuilder();
    builder.stream("events", Consumed.with(Serdes.String(), Serdes.String()))
        .groupByKey()
        .count(more.contains("unlogged") ? store.withLoggingDisabled() : store)
        .toStream()
        .mapValues(Object::toString)
        .to(name, Produced.with(Serdes.String(), Serdes.String()));
    var streams = new KafkaStreams(builder.build(), new StreamsConfig(settings));
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }

  /** Copies the `events` into the topic NAME, as a member of a share group, of a consumer group, or as a static one of a classic group. */
  private static void follow(Map<String, Object> settings, String name, String protocol) {
    var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    settings.put("group.id", name);
    Supplier<ConsumerRecords<String, String>> poll;
    if (protocol.equals("share")) {
      var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
      consumer.subscribe(List.of("events"));
      poll = () -> consumer.poll(Duration.ofSeconds(1));
    } else {
      settings.putAll(Map.of("group.protocol", protocol, "auto.offset.reset", "earliest"));
      if (protocol.equals("classic")) {
        settings.putAll(Map.of("group.instance.id", name + System.nanoTime(), "session.timeout.ms", 600_000));
      }
      var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
      consumer.subscribe(List.of("events"));
      poll = () -> consumer.poll(Duration.ofSeconds(1));
    }
    while (true) {
      poll.get().forEach(event -> producer.send(new ProducerRecord<>(name, "" + event.offset())));
    }
  }

  /** Commits one record to the topic NAME, always with the same transactional id. */
  private static void commit(Map<String, Object> settings, String name, String value) {
    settings.put("transactional.id", name);
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(name, value));
      producer.commitTransaction();
    }
  }

  /** Does so many of the `jobs` in the share group NAME, or those that come within 30 s, and prints them. */
  private static void work(Map<String, Object> settings, String name, int wanted) {
    settings.putAll(Map.of("group.id", name, "share.acknowledgement.mode", "explicit"));
    try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of("jobs"));
      for (int polls = 0, done = 0; done < wanted && polls < 30; polls++) {
        for (var job : consumer.poll(Duration.ofSeconds(1))) {
          consumer.acknowledge(job, done < wanted ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE);
          if (done++ < wanted) {
            System.out.println(job.value());
          }
        }
        consumer.commitSync();
      }
    }
  }

  private static void administer(Map<String, Object> settings, String command, String name) throws Exception {
    try (var admin = Admin.create(settings)) {
      switch (command) {
        case "delete" -> admin.deleteTopics(List.of(name)).all().get();
        case "offsets" -> admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get()
            .values().forEach(position -> System.out.println(position.offset()));
        case "members" -> System.out.println(name.equals("share")
            ? admin.describeShareGroups(List.of(name)).all().get().get(name).members().size()
            : admin.describeConsumerGroups(List.of(name)).all().get().get(name).members().size());
        case "earliest", "latest" -> {
          var change = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", command), AlterConfigOp.OpType.SET);
          admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), List.of(change))).all().get();
        }
        default -> throw new IllegalArgumentException(command);
      }
    }
  }
}
