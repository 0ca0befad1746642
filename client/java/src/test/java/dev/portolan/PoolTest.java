package dev.portolan;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import io.grpc.Status;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.SplittableRandom;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

final class PoolTest {
  private static final int PICKS = 40_000;

  private Pool pool;

  @Test
  void passesTheSharedVectors() throws IOException {
    List<String> lines = Files.readAllLines(Path.of("../tests/picker-vectors.txt"));
    for (int index = 0; index < lines.size(); index++) {
      String line = lines.get(index);
      if (!line.isEmpty() && !line.startsWith("#")) {
        String[] words = line.split(" ");
        run(words[0], Arrays.stream(words).skip(1).mapToDouble(Double::parseDouble).toArray(), "line " + (index + 1) + ": " + line);
      }
    }
  }

  private void run(String step, double[] values, String place) {
    IntStream each = IntStream.range(0, values.length);
    switch (step) {
      case "weights" -> pool = new Pool(each.mapToObj(at -> new Pool.Member(new Stats(), values[at])).toList(), new SplittableRandom(1));
      case "end" -> {
        for (int call = 0; call < values[3]; call++) {
          pool.members[(int) values[0]].stats().record(Status.fromCodeValue((int) values[1]).getCode(), values[2] / 1000);
        }
      }
      case "open" -> each.forEach(at -> pool.members[at].stats().inFlight += (int) values[at]);
      case "wait" -> pool.advance((long) values[0]);
      case "slowness" -> each.forEach(at -> assertEquals(values[at], pool.members[at].stats().slowness(), values[at] / 100, place));
      case "shares" -> {
        double[] shares = new double[values.length];
        IntStream.range(0, PICKS).forEach(pick -> shares[pool.pick()] += 100.0 / PICKS);
        assertArrayEquals(values, shares, 1, place);
      }
      default -> fail("unknown step in " + place);
    }
  }
}
