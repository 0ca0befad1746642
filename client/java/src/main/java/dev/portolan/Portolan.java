package dev.portolan;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.ManagedChannelBuilder;

/** Creates channels that leave a silent control plane within seconds. */
public final class Portolan {
  private Portolan() {}

  /** Like {@link Grpc#newChannelBuilder}, for an {@code xds:///} target. The credentials apply to the backends. */
  public static ManagedChannelBuilder<?> newChannelBuilder(String target, ChannelCredentials credentials) {
    ManagedChannelBuilder<?> builder = Grpc.newChannelBuilder(target, credentials);
    try {
      // gRPC allows no shorter interval. On Linux, the timeout also applies to unacknowledged load reports.
      return builder.childChannelConfigurator(child -> child.keepAliveTime(10, SECONDS).keepAliveTimeout(3, SECONDS));
    } catch (LinkageError | UnsupportedOperationException error) {
      throw new IllegalStateException("portolan-grpc does not support this version of grpc-java; use 1.85", error);
    }
  }
}
