package dev.portolan;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.util.logging.Logger;

/** Creates channels that use Portolan's picker, and leave a silent control plane within seconds. */
public final class Portolan {
  /** The headers that tell the control plane which load balancing policies are registered. */
  private static final Metadata POLICIES = registerPolicies();

  private Portolan() {}

  /** Like {@link Grpc#newChannelBuilder}, for an {@code xds:///} target. The credentials apply to the backends. */
  public static ManagedChannelBuilder<?> newChannelBuilder(String target, ChannelCredentials credentials) {
    ManagedChannelBuilder<?> builder = Grpc.newChannelBuilder(target, credentials);
    try {
      return builder.childChannelConfigurator(child -> {
        child.intercept(MetadataUtils.newAttachHeadersInterceptor(POLICIES));
        if (acceptsPings(target)) {
          // gRPC allows no shorter interval. On Linux, the timeout also applies to unacknowledged load reports.
          child.keepAliveTime(10, SECONDS).keepAliveTimeout(3, SECONDS);
        }
      });
    } catch (LinkageError | UnsupportedOperationException error) {
      throw new IllegalStateException("portolan-grpc does not support this version of grpc-java; use 1.86", error);
    }
  }

  private static Metadata registerPolicies() {
    Metadata headers = new Metadata();
    try {
      Policy.register();
      headers.put(Metadata.Key.of("portolan-lb-policies", Metadata.ASCII_STRING_MARSHALLER), Policy.NAME);
    } catch (LinkageError | RuntimeException error) {
      String message = "this version of grpc-java has another load balancer interface; using its stock policy: ";
      Logger.getLogger(Portolan.class.getName()).warning(message + error);
    }
    return headers;
  }

  private static boolean acceptsPings(String target) {
    try {
      return Bootstrap.read().acceptsPings(target);
    } catch (IOException | RuntimeException unreadable) {
      // gRPC reports an unreadable bootstrap itself.
      return false;
    }
  }
}
