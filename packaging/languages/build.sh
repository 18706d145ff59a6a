# Makes one of the packages for test suites in the folder $OUT. $PROGRAMS has a folder for each platform, with its kbo, and SHA256SUMS.
# `cargo xtask dist` runs it in an empty folder.
#   build.sh python|java|node
here=${0%/*}
case $1 in
python)
  python3 -m venv tools
  for program in "$PROGRAMS"/*/kbo; do
    KBO_WHEEL_PROGRAM=$program PYTHONDONTWRITEBYTECODE=1 tools/bin/pip wheel --quiet --wheel-dir "$OUT" "$here/../.."
  done ;;
java)
  cp -R "$here/java/pom.xml" "$here/java/src" .
  mkdir -p target/classes/kbo/junit target/classes/META-INF
  cp "$here/../../LICENSE" target/classes/META-INF
  cp -R "$PROGRAMS" target/classes/kbo/junit/programs
  mvn --batch-mode --quiet -DskipTests -Drevision="$VERSION" -Dproject.build.outputTimestamp="$SOURCE_DATE_EPOCH" package
  mv target/*.jar "$OUT" ;;
node)
  cp -R "$here/node/." "$here/../../LICENSE" .
  cp -R "$PROGRAMS" programs
  npm ci --no-audit --ignore-scripts
  npm run build
  npm run lint
  npm pkg set version="$VERSION"
  npm pack --pack-destination "$OUT" ;;
esac
