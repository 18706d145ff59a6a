# A look-alike of apache/kafka. The real one is based on Alpine.
ARG BASE
FROM $BASE
USER root
COPY common /usr/share/lab
COPY apache/run common/*.properties /etc/kafka/docker/
RUN . /usr/share/lab/steps.sh; add_appuser; link_tools /opt/kafka/bin .sh; \
    mkdir -p /opt/kafka/config /etc/kafka/secrets /mnt/shared/config; \
    cd /etc/kafka/docker; touch log4j2.yaml tools-log4j2.yaml tools-log4j.properties; cp server.properties /opt/kafka/config; \
    chown appuser:appuser /opt/kafka; chown -R appuser:appuser /opt/kafka/config /mnt/shared/config; \
    chown -R appuser:root /var/lib/kafka /etc/kafka; chmod -R ug+w /var/lib/kafka /etc/kafka; \
    printf '#!/bin/sh\nexec "$@"\n' >/__cacert_entrypoint.sh; chmod +x /__cacert_entrypoint.sh
USER appuser
EXPOSE 9092
VOLUME /var/lib/kafka/data /etc/kafka/secrets /mnt/shared/config
ENTRYPOINT ["/__cacert_entrypoint.sh"]
CMD ["/etc/kafka/docker/run"]
