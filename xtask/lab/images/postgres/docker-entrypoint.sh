#!/bin/bash
# Like the official one, it gives everything in the volume to postgres, and creates a database if PG_VERSION is missing.
set -eu
[ "$1" = postgres ] || exec "$@"
mkdir -p "$PGDATA"
chmod 00700 "$PGDATA"
if [ "$(id -u)" = 0 ]; then
  find "$PGDATA" ! -user postgres -exec chown postgres {} +
  exec setpriv --reuid=postgres --regid=postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --username=postgres
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
  echo "host all all all $POSTGRES_HOST_AUTH_METHOD" >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
