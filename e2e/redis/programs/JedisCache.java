// Uses Jedis's client-side cache as its manual does, with REDIS_URL set.

import java.io.FileInputStream;
import java.net.URI;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.function.BooleanSupplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.csc.CacheConfig;
import redis.clients.jedis.util.JedisURIHelper;

class JedisCache {
  // For one step, on a loaded machine.
  static final int LIMIT_MS = 90_000;

  public static void main(String[] arguments) throws Exception {
    if (System.getenv("SSL_CERT_FILE") != null) {
      trust(System.getenv("SSL_CERT_FILE"));
    }
    var url = URI.create(System.getenv("REDIS_URL"));
    var config = DefaultJedisClientConfig.builder(url).resp3().socketTimeoutMillis(LIMIT_MS).build();
    var address = JedisURIHelper.getHostAndPort(url);
    var cache = CacheConfig.builder().maxSize(100).build();
    try (var writer = RedisClient.builder().hostAndPort(address).clientConfig(config).build();
        var reader = RedisClient.builder().hostAndPort(address).clientConfig(config).cacheConfig(cache).build()) {
      for (var value : new String[] {"old", "new"}) {
        writer.set("greeting", value);
        until("the reader sees " + value, () -> value.equals(reader.get("greeting")));
        long hits = reader.getCache().getStats().getHitCount();
        until("its cache answers", () -> value.equals(reader.get("greeting")) && reader.getCache().getStats().getHitCount() > hits);
      }
    }
  }

  static void until(String what, BooleanSupplier condition) throws InterruptedException {
    for (long end = System.currentTimeMillis() + LIMIT_MS; !condition.getAsBoolean(); Thread.sleep(20)) {
      if (System.currentTimeMillis() > end) {
        throw new AssertionError(what + ": not in time");
      }
    }
  }

  // Java reads no variable for the CA.
  static void trust(String file) throws Exception {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream(file)));
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    SSLContext.setDefault(context);
  }
}
