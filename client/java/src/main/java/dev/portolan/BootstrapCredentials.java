package dev.portolan;

import io.grpc.ChannelCredentials;
import io.grpc.CompositeChannelCredentials;
import io.grpc.TlsChannelCredentials;
import io.grpc.xds.XdsCredentialsProvider;
import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.util.Map;

/** Replaces grpc-java's {@code tls} bootstrap credentials, which ignore their files. gRPC finds it on the class path. */
public final class BootstrapCredentials extends XdsCredentialsProvider {
  @Override
  protected String getName() {
    return "tls";
  }

  @Override
  public boolean isAvailable() {
    return true;
  }

  @Override
  public int priority() {
    return 9;
  }

  @Override
  protected ChannelCredentials newChannelCredentials(Map<String, ?> config) {
    Map<String, ?> files = config == null ? Map.of() : config;
    TlsChannelCredentials.Builder tls = TlsChannelCredentials.newBuilder();
    try {
      if (files.get("ca_certificate_file") instanceof String ca) {
        tls.trustManager(new File(ca));
      }
      if (files.get("certificate_file") instanceof String chain && files.get("private_key_file") instanceof String key) {
        try (InputStream certificates = new FileInputStream(chain)) {
          tls.keyManager(certificates, PrivateKeys.asPkcs8(Path.of(key), Path.of(chain)));
        }
      }
      return CompositeChannelCredentials.create(tls.build(), new Tokens());
    } catch (IOException error) {
      throw new UncheckedIOException("cannot read a file of the xDS bootstrap: " + error.getMessage(), error);
    }
  }
}
