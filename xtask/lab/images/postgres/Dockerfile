# A look-alike of the official postgres. The packages are only unpacked, which spares LLVM, Perl and a minute.
ARG BASE
FROM $BASE
USER root
RUN set -e; mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial; cd /tmp; apt-get -qq update; \
    apt-get -qq download postgresql-15 postgresql-client-15 libpq5 libicu72 libxml2 libldap-2.5-0 libsasl2-2 libreadline8; \
    for package in *.deb; do dpkg --fsys-tarfile $package | tar -xC / --keep-directory-symlink --exclude=bitcode --exclude=locale; done; \
    rm -r *.deb /var/lib/apt/lists /var/cache/apt; \
    groupadd -r --gid=999 postgres; useradd -r -g postgres --uid=999 --home-dir=/var/lib/postgresql postgres; \
    install -d -o postgres -g postgres -m 1777 /var/lib/postgresql /var/lib/postgresql/data /var/run/postgresql
COPY postgres/docker-entrypoint.sh /usr/local/bin/
ENV PATH=$PATH:/usr/lib/postgresql/15/bin PGDATA=/var/lib/postgresql/data LANG=C.UTF-8
VOLUME /var/lib/postgresql/data
ENTRYPOINT ["docker-entrypoint.sh"]
STOPSIGNAL SIGINT
EXPOSE 5432
CMD ["postgres"]
