import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.apache.kafka.common.config.ConfigData;
import org.apache.kafka.common.config.provider.ConfigProvider;

/** A look-alike of Strimzi's provider: it reads the Secret NAMESPACE/NAME with the token of its pod. A key may begin with a star. */
public final class KubernetesSecretConfigProvider implements ConfigProvider {
    private static final Path ACCOUNT = Path.of("/var/run/secrets/kubernetes.io/serviceaccount");

    public void configure(Map<String, ?> settings) {}

    public void close() {}

    public ConfigData get(String path) {
        return get(path, Set.of());
    }

    public ConfigData get(String path, Set<String> keys) {
        Map<String, String> values = new HashMap<>();
        JsonNode data = secret(path);
        for (String key : keys) {
            data.fieldNames().forEachRemaining(name -> {
                if (name.endsWith(key.replace("*", ""))) {
                    values.merge(key, new String(Base64.getDecoder().decode(data.get(name).asText())), String::concat);
                }
            });
        }
        return new ConfigData(values);
    }

    private static JsonNode secret(String path) {
        try (var authority = Files.newInputStream(ACCOUNT.resolve("ca.crt"))) {
            KeyStore store = KeyStore.getInstance("PKCS12");
            store.load(null);
            store.setCertificateEntry("api", CertificateFactory.getInstance("X.509").generateCertificate(authority));
            TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
            trust.init(store);
            SSLContext tls = SSLContext.getInstance("TLS");
            tls.init(null, trust.getTrustManagers(), null);
            String url = "https://" + System.getenv("KUBERNETES_SERVICE_HOST") + "/api/v1/namespaces/" + path.replace("/", "/secrets/");
            var request = (HttpsURLConnection) URI.create(url).toURL().openConnection();
            request.setSSLSocketFactory(tls.getSocketFactory());
            request.setRequestProperty("Authorization", "Bearer " + Files.readString(ACCOUNT.resolve("token")));
            return new ObjectMapper().readTree(request.getInputStream()).get("data");
        } catch (Exception error) {
            throw new IllegalStateException("cannot read the Secret " + path, error);
        }
    }
}
