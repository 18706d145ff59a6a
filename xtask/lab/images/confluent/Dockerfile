# A look-alike of confluentinc/cp-kafka, without ZooKeeper. The real one is based on UBI.
ARG BASE
FROM $BASE
USER root
COPY common /usr/share/lab
COPY confluent/run confluent/configure confluent/ensure confluent/launch confluent/bash-config /etc/confluent/docker/
RUN . /usr/share/lab/steps.sh; add_appuser; link_tools /usr/bin ""; \
    mkdir -p /usr/share/java /etc/kafka/secrets /home/appuser; mv /opt/kafka/libs /usr/share/java/kafka; rm -r /opt/kafka; \
    cp /usr/share/lab/*.properties /etc/kafka; \
    chown -R appuser:root /var/lib/kafka /etc/kafka /etc/confluent /home/appuser; chmod -R ug+w /var/lib/kafka /etc/kafka
USER appuser
WORKDIR /home/appuser
ENV COMPONENT=kafka CLUSTER_ID= KAFKA_ADVERTISED_LISTENERS= KAFKA_ZOOKEEPER_CONNECT=
EXPOSE 9092
VOLUME /var/lib/kafka/data /etc/kafka/secrets
CMD ["/etc/confluent/docker/run"]
