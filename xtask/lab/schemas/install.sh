# Gets Apicurio and the clients into this folder, a copy of xtask/lab/schemas.
for artifact in io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all org.apache.flink:flink-sql-avro-confluent-registry:2.3.0; do
  mvn --quiet --batch-mode dependency:copy -Dartifact=$artifact -DoutputDirectory=. -Dmdep.stripVersion
done
tar -xf apicurio-*.tar.gz
python -m grpc_tools.protoc -I. --python_out=. --include_imports --descriptor_set_out=shop.pb money.proto payment.proto
echo '{}' >package.json
npm install --no-audit --ignore-scripts @confluentinc/schemaregistry@1.10.1 @bufbuild/protobuf@2.17.0 \
  @kafkajs/confluent-schema-registry@4.1.0 kafkajs@2.2.4
javac -proc:none Shop.java
# Go runs outside the lab, which has another C library, and not as root.
chmod 1777 .
go mod init shop
go get github.com/twmb/franz-go@v1.22.6 github.com/twmb/franz-go/pkg/sr@v1.9.0 github.com/hamba/avro/v2@v2.31.0 \
  github.com/bufbuild/protocompile@v0.14.1 google.golang.org/protobuf@v1.36.12
CGO_ENABLED=0 go build -mod=mod -o in-go shop.go
