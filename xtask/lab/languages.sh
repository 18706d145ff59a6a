#!/bin/bash
# Tests a package for test suites as its user has it. It runs in a folder with that package, seed.tar and the files of docs/testing.md.
#   languages.sh python|java|node layer|killed|manual
#   languages.sh java failing
# TOOLCHAINS is the folder with their programs.
set -euo pipefail
lab=${0%/*}
checkout=$lab/../.. sources=$lab/../../packaging/languages/$1
# Without the kbo of the tests, and without Rust.
PATH=$PWD/venv/bin:$TOOLCHAINS:/usr/bin
export PYTHONDONTWRITEBYTECODE=1
maven() { mvn --batch-mode -Dkbo.version="$VERSION" "$@"; }

case $1:$2 in
python:layer)
  python3 -m venv venv
  sh -e install-python.sh
  pip install --quiet pytest==9.2.0 hatchling==1.33.0 mypy==2.5.0 ruff==0.17.8
  (cd "$checkout"; ruff check --no-cache packaging/languages xtask/lab/{bench,schemas}; mypy --cache-dir=/var/cache/lab/mypy)
  cp -r "$sources/tests" .
  printf '[pytest]\nkbo_seed = seed.tar\n' >pytest.ini
  pytest tests ;;
java:layer)
  sh -e install-java.sh
  mkdir layer
  cp seed.tar "$lab/junit/pom.xml" "$sources"/src/test/java/* layer
  # Nobody can write there.
  XDG_CACHE_HOME=/proc/none maven --file layer test ;;
node:layer)
  echo '{}' >package.json
  sh -e install-node.sh
  cp "$sources"/test/* .
  node --test branch.test.mjs ;;

# Each prints the folder of its branch, and dies without a chance to end it.
python:killed)
  python -uc 'import kbo, os
with kbo.branch("seed.tar") as kafka: print(kafka.state_dir); os.kill(os.getpid(), 9)' ;;
java:killed)
  echo 'class Killed { public static void main(String[] none) {
    System.out.println(kbo.junit.KafkaBranch.of("seed.tar").stateDir()); Runtime.getRuntime().halt(137); } }' >Killed.java
  java -cp "$(printf '%s:' ./*.jar ~root/.m2/repository/org/junit/*/*/6.1.3/*.jar)" Killed.java ;;
node:killed)
  node -e 'require("kbo").branch("seed.tar").then((kafka) => { console.log(kafka.stateDir); process.kill(process.pid, 9); })' ;;

# Prints Surefire's report. kbo lists the branch that stays only in the folder of the test.
java:failing)
  mkdir failing
  cp seed.tar "$lab"/junit/{pom.xml,FailingTest.java} failing
  cd failing
  if KBO_KEEP_FAILED=1 maven test >&2; then exit 1; fi
  cat target/surefire-reports/FailingTest.txt
  kbo branches
  kbo branches remove --all ;;

python:manual)
  pip install --quiet pytest-xdist==3.9.0 'confluent-kafka[avro]==2.17.0'
  pytest test_orders.py
  pytest -n 20 test_customers.py ;;
java:manual)
  mkdir spring
  cp seed.tar ShopTest.java "$lab"/junit/spring/* spring
  maven --file spring test
  cp CustomersTest.java layer
  maven --file layer test -Dtest=CustomersTest \
    -Djunit.jupiter.execution.parallel.{enabled=true,config.strategy=fixed,config.fixed.parallelism=20} ;;
node:manual)
  npm install --no-audit kafkajs@2.2.4
  node --test customers.test.mjs
  mkdir yarn && cd yarn
  echo '{}' >package.json && touch yarn.lock
  yarn=(npx --yes --package @yarnpkg/cli-dist@4 yarn)
  "${yarn[@]}" add kbo@file:"$(echo ../kbo-*.tgz)"
  "${yarn[@]}" kbo --version ;;
esac
