# Makes the Debian package $OUT from the release folder $TREE. `cargo xtask dist` runs it in an empty folder.
doc=usr/share/doc/kbo
install -D "$TREE/bin/kbo" usr/bin/kbo
cp -r "$TREE/libexec" usr
install -Dm644 -t usr/share/man/man1 "$TREE"/man/*.1
gzip -9n usr/share/man/man1/*
install -Dm644 "$TREE/completions/kbo.bash" usr/share/bash-completion/completions/kbo
install -Dm644 -t usr/share/zsh/vendor-completions "$TREE/completions/_kbo"
install -Dm644 -t usr/share/fish/vendor_completions.d "$TREE/completions/kbo.fish"
install -Dm644 "$TREE/LICENSE" $doc/copyright
cp -r "$TREE"/*.md "$TREE/docs" "$TREE/examples" $doc
cp -r "$TREE/systemd" "$TREE/kubernetes" $doc/examples
install -D -t DEBIAN "${0%/*}/debian/postinst" "${0%/*}/debian/prerm"
printf 'Version: %s\nArchitecture: %s\nInstalled-Size: %s\n' "$VERSION" "$ARCH" "$(($(find usr -type f -exec cat {} + | wc -c) / 1024))" |
    cat "${0%/*}/debian/control" - > DEBIAN/control
chmod -R u+rw,go=rX,g-s .
find . -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
dpkg-deb --root-owner-group -Zxz ${TRYING:+-Znone} --build . "$OUT"
