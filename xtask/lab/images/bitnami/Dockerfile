# A look-alike of bitnami/kafka. It generates no SASL entries, takes no PEM files, and runs no scripts of the user.
ARG BASE
FROM $BASE
USER root
COPY common /usr/share/lab
COPY bitnami/*.sh /opt/bitnami/scripts/kafka/
RUN . /usr/share/lab/steps.sh; link_tools /opt/bitnami/kafka/bin .sh; cd /opt/bitnami/kafka; \
    mv /opt/kafka/libs .; rm -r /opt/kafka; mkdir -p config /bitnami/kafka/data /bitnami/kafka/config; \
    java=$(readlink -f "$(command -v java)"); ln -s "${java%/bin/java}" /opt/bitnami/java; rm -f /usr/bin/java; \
    cp /usr/share/lab/server.properties config/server.properties.original; chmod -R g+rwX config /bitnami/kafka
USER 1001
ENV BITNAMI_APP_NAME=kafka JAVA_HOME=/opt/bitnami/java PATH=/opt/bitnami/java/bin:/opt/bitnami/kafka/bin:$PATH
EXPOSE 9092
ENTRYPOINT ["/opt/bitnami/scripts/kafka/entrypoint.sh"]
CMD ["/opt/bitnami/scripts/kafka/run.sh"]
