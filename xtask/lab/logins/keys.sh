# Writes the keys, stores and passwords that files.txt names into the working folder.
set -eu
issue() {
  name=$1
  shift
  openssl req -x509 -newkey rsa:2048 -noenc -days 2 -subj "/CN=$name" -keyout "$name.key" -out "$name.crt" "$@"
}
issue root
issue stranger
issue intermediate -CA root.crt -CAkey root.key
issue broker -CA intermediate.crt -CAkey intermediate.key -addext basicConstraints=CA:false -addext subjectAltName=DNS:localhost
issue carol -CA root.crt -CAkey root.key -addext basicConstraints=CA:false
cat broker.key broker.crt intermediate.crt >broker.pem
cat carol.key carol.crt >carol.pem
openssl pkey -in carol.key -aes256 -passout pass:changeit -out carol.locked
openssl pkcs12 -export -in carol.crt -inkey carol.key -passout pass:changeit -out carol.p12
keytool -importcert -noprompt -file root.crt -storetype JKS -keystore trust.jks -storepass changeit
# As Java's own since version 18.
keytool -J-Dkeystore.pkcs12.certProtectionAlgorithm=NONE -J-Dkeystore.pkcs12.macAlgorithm=NONE \
  -importcert -noprompt -file root.crt -storetype PKCS12 -keystore cacerts -storepass changeit
printf %s 'b\o=b #1' >bob.password

modules=org.apache.kafka.common.security
cat >broker.jaas <<END
KafkaServer {
  $modules.plain.PlainLoginModule required user_alice="a/b+c=" user_bob="b\\\\o=b #1";
  $modules.scram.ScramLoginModule required;
};
KafkaClient { $modules.plain.PlainLoginModule required username="alice" password="a/b+c="; };
END
chmod a+r ./*
