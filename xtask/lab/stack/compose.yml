# The services around the Kafka of compose/apache.yml. `programs` is this folder, with jars and classes. No backup has `receipts`.
services:
  kafka:
    environment:
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 1
  postgres:
    image: ${POSTGRES}
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust
    volumes: ["rows:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, /usr/lib/postgresql/15/bin/pg_isready, --host=localhost, --username=postgres]
      interval: 2s
      retries: 90
  connect:
    image: ${IMAGE}
    command: [/programs/java, org.apache.kafka.connect.cli.ConnectDistributed, /programs/worker.properties]
    volumes: ["./programs:/programs:ro", "./receipts:/receipts:ro"]
    depends_on: [kafka]
    healthcheck:
      test: [CMD, /programs/request, GET, http://connect:8083/connectors]
      interval: 2s
      retries: 90
  # A job, which has ended when kbo comes.
  register:
    image: ${IMAGE}
    command:
      - /programs/request
      - PUT
      - http://connect:8083/connectors/receipts/config
      - '{"connector.class": "FileStreamSource", "file": "/receipts/lines", "topic": "receipts"}'
    volumes: ["./programs:/programs:ro"]
    restart: on-failure
    depends_on:
      connect: {condition: service_healthy}
  writer:
    image: ${IMAGE}
    command: [/programs/java, Writer]
    volumes: ["./programs:/programs:ro", "./receipts:/receipts"]
    restart: unless-stopped
    depends_on:
      kafka: {condition: service_started}
      postgres: {condition: service_healthy}
  dashboard:
    image: ${IMAGE}
    command: [sleep, infinity]
    labels: {kbo.companion: "false"}
    depends_on: [kafka]
volumes:
  rows: {}
