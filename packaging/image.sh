# Makes the container image $OUT, for `docker load`, from the release folder $TREE. It needs no engine and no base image.
# `cargo xtask dist` runs it in an empty folder.
pack() { tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$@"; }
umask 022
install -D "$TREE/bin/kbo" root/usr/bin/kbo
[ ! -d "$TREE/libexec" ] || cp -r "$TREE/libexec" root/usr
install -Dm644 "$TREE/LICENSE" root/usr/share/doc/kbo/copyright
mkdir -p root/etc/ssl/certs root/root root/backups
mkdir -m 1777 root/tmp
echo root:x:0:0::/root: > root/etc/passwd
# For buckets. The bundle in /etc may also have private authorities of this machine.
cat /usr/share/ca-certificates/mozilla/*.crt > root/etc/ssl/certs/ca-certificates.crt
pack -f layer.tar -C root .
cat > config.json << END
{"architecture": "$ARCH", "os": "linux", "created": "$(date -ud "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
 "config": {"Entrypoint": ["/usr/bin/kbo"], "Env": ["PATH=/usr/bin", "XDG_DATA_HOME=/backups"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum < layer.tar | cut -c-64)"]}}
END
cat > manifest.json << END
[{"Config": "config.json", "RepoTags": ["$IMAGE:$VERSION", "$IMAGE:latest"], "Layers": ["layer.tar"]}]
END
pack -f "$OUT" -I "gzip -n ${TRYING:+-1}" manifest.json config.json layer.tar
