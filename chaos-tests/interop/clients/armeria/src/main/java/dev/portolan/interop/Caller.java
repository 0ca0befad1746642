package dev.portolan.interop;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.util.JsonFormat;
import com.linecorp.armeria.client.WebClient;
import com.linecorp.armeria.common.AggregatedHttpResponse;
import com.linecorp.armeria.common.HttpMethod;
import com.linecorp.armeria.common.RequestHeaders;
import com.linecorp.armeria.common.util.Version;
import com.linecorp.armeria.xds.XdsBootstrap;
import com.linecorp.armeria.xds.client.endpoint.XdsHttpPreprocessor;
import io.envoyproxy.envoy.config.bootstrap.v3.Bootstrap;
import io.envoyproxy.envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;

/** Sends plain HTTP requests to Echo at a steady rate, and prints the same JSON lines as the gRPC callers. */
public final class Caller {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final RequestHeaders HEADERS =
      RequestHeaders.of(HttpMethod.POST, "/portolan.chaos.v1.Echo/Call", "content-type", "application/grpc");
  /** The length of a gRPC frame's header. */
  private static final int FRAME = 5;

  private final Map<String, Integer> answered = new TreeMap<>();
  private final Map<String, Integer> failed = new TreeMap<>();

  private synchronized void count(AggregatedHttpResponse response, Throwable error) {
    if (error != null || response.content().length() <= FRAME) {
      failed.merge(error != null ? error.toString() : response.headers().toString(), 1, Integer::sum);
      return;
    }
    // The reply starts with the backend's name, after a tag and a length of one byte each.
    byte[] body = response.content().array();
    answered.merge(new String(body, FRAME + 2, body[FRAME + 1], StandardCharsets.UTF_8), 1, Integer::sum);
  }

  private synchronized void printCounts() {
    print(Map.of("answered", answered, "failed", failed));
    answered.clear();
    failed.clear();
  }

  private static void print(Map<String, ?> line) {
    System.out.println(JSON.valueToTree(line).toString());
  }

  public static void main(String[] args) throws IOException {
    UnaryOperator<String> option = name -> args[List.of(args).indexOf(name) + 1];
    var bootstrap = Bootstrap.newBuilder();
    var types = JsonFormat.TypeRegistry.newBuilder().add(UpstreamTlsContext.getDescriptor()).build();
    JsonFormat.parser().usingTypeRegistry(types).merge(Files.readString(Path.of(System.getenv("GRPC_XDS_BOOTSTRAP"))), bootstrap);
    String service = option.apply("--target").replace("xds:///", "");
    WebClient client = WebClient.builder(XdsHttpPreprocessor.ofListener(service, XdsBootstrap.of(bootstrap.build())))
        .responseTimeoutMillis(Math.round(Double.parseDouble(option.apply("--timeout")) * 1000))
        .build();
    print(Map.of("client", "armeria", "version", Version.get("armeria").artifactVersion()));

    var caller = new Caller();
    var timers = Executors.newScheduledThreadPool(2);
    Runnable call = () -> client.execute(HEADERS, new byte[FRAME]).aggregate().whenComplete(caller::count);
    timers.scheduleAtFixedRate(call, 0, Math.round(1e9 / Double.parseDouble(option.apply("--rate"))), TimeUnit.NANOSECONDS);
    timers.scheduleAtFixedRate(caller::printCounts, 100, 100, TimeUnit.MILLISECONDS);
  }
}
