package dev.portolan;

import com.google.gson.JsonObject;
import io.grpc.CallCredentials;
import io.grpc.Metadata;
import io.grpc.Status;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Executor;

/** Sends each xDS server the token of its {@code call_creds}, which grpc-java ignores. */
final class Tokens extends CallCredentials {
  private static final Metadata.Key<String> AUTHORIZATION = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  private final Map<String, Path> filesByServer = new HashMap<>();

  Tokens() throws IOException {
    for (JsonObject server : Bootstrap.read().servers()) {
      String uri = server.get("server_uri").getAsString();
      for (JsonObject credentials : Bootstrap.objects(server, "call_creds")) {
        if (credentials.get("config") instanceof JsonObject config && config.has("jwt_token_file")) {
          filesByServer.put(uri.substring(uri.lastIndexOf('/') + 1), Path.of(config.get("jwt_token_file").getAsString()));
        }
      }
    }
  }

  /** Reads the file for each stream, because the kubelet replaces it. */
  @Override
  public void applyRequestMetadata(RequestInfo call, Executor executor, MetadataApplier applier) {
    Path file = filesByServer.get(call.getAuthority());
    Metadata headers = new Metadata();
    try {
      if (file != null) {
        headers.put(AUTHORIZATION, "Bearer " + Files.readString(file).strip());
      }
      applier.apply(headers);
    } catch (IOException error) {
      applier.fail(Status.UNAVAILABLE.withDescription("cannot read the token " + file).withCause(error));
    }
  }
}
