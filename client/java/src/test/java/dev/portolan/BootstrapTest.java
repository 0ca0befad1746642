package dev.portolan;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.gson.JsonParser;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

final class BootstrapTest {
  @Test
  void onlyPortolanIsPinged() {
    Bootstrap bootstrap = new Bootstrap(JsonParser.parseString("""
        {"xds_servers": [{"server_features": ["portolan_accepts_pings"]}],
         "authorities": {"same": {}, "other": {"xds_servers": [{"server_features": ["xds_v3"]}]}}}
        """).getAsJsonObject());
    Stream<String> targets = Stream.of("xds:///cart", "xds:cart", "xds://same/cart", "xds://other/cart", "dns:///cart");
    assertEquals(List.of("xds:///cart", "xds:cart", "xds://same/cart"), targets.filter(bootstrap::acceptsPings).toList());
  }
}
