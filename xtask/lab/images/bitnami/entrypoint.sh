#!/bin/bash
set -eu
case $* in */run.sh*) /opt/bitnami/scripts/kafka/setup.sh ;; esac
exec "$@"
