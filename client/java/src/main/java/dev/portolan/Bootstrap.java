package dev.portolan;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** The xDS bootstrap, for the fields that grpc-java ignores. */
record Bootstrap(JsonObject root) {
  static Bootstrap read() throws IOException {
    String file = setting("GRPC_XDS_BOOTSTRAP", "io.grpc.xds.bootstrap");
    String text = file == null ? setting("GRPC_XDS_BOOTSTRAP_CONFIG", "io.grpc.xds.bootstrapConfig") : Files.readString(Path.of(file));
    return new Bootstrap(JsonParser.parseString(text == null ? "{}" : text).getAsJsonObject());
  }

  private static String setting(String variable, String property) {
    return System.getenv().getOrDefault(variable, System.getProperty(property));
  }

  static List<JsonObject> objects(JsonObject parent, String key) {
    return parent.has(key) ? parent.getAsJsonArray(key).asList().stream().map(JsonElement::getAsJsonObject).toList() : List.of();
  }

  /** The servers of all authorities. */
  List<JsonObject> servers() {
    List<JsonObject> servers = new ArrayList<>(objects(root, "xds_servers"));
    authorities().asMap().values().forEach(authority -> servers.addAll(objects(authority.getAsJsonObject(), "xds_servers")));
    return servers;
  }

  /** Whether all servers of a target are Portolan's. Others close a connection that pings them often. */
  boolean acceptsPings(String target) {
    String name = target.startsWith("xds://") ? target.split("/", -1)[2] : "";
    List<JsonObject> own = authorities().get(name) instanceof JsonObject authority ? objects(authority, "xds_servers") : List.of();
    List<JsonObject> servers = own.isEmpty() ? objects(root, "xds_servers") : own;
    JsonPrimitive feature = new JsonPrimitive("portolan_accepts_pings");
    return target.startsWith("xds:")
        && !servers.isEmpty()
        && servers.stream().allMatch(server -> server.get("server_features") instanceof JsonArray all && all.contains(feature));
  }

  private JsonObject authorities() {
    return root.get("authorities") instanceof JsonObject authorities ? authorities : new JsonObject();
  }
}
