package dev.portolan;

import java.util.Arrays;
import java.util.List;
import java.util.SplittableRandom;

/** Portolan's default picker, as the design notes describe it, over the ready endpoints of one locality. The caller does the locking. */
final class Pool {
  /** Each second without samples moves an estimate at least this fraction of the way to the median, on a log scale. */
  private static final double DRIFT = 0.05;
  /** The more endpoints exceed this slowness, the faster estimates drift. */
  private static final double AVOIDED = 2;
  /** An idle endpoint keeps slowness^-AVOIDANCE of the calls drawn for it. */
  private static final int AVOIDANCE = 6;
  /** The most endpoints that a pick draws, and the most that it compares. */
  private static final int CHOICES = 16;

  record Member(Stats stats, double weight) {
    double cost() {
      return (stats.load() + 1) * stats.slowness() / weight;
    }
  }

  /** At least one. */
  final Member[] members;
  private final double[] cumulative;
  private final int[] order;
  private final SplittableRandom random;

  Pool(List<Member> ready, SplittableRandom random) {
    this.random = random;
    members = ready.toArray(new Member[0]);
    cumulative = new double[members.length];
    order = new int[members.length];
    double sum = 0;
    for (int index = 0; index < members.length; index++) {
      sum += members[index].weight;
      cumulative[index] = sum;
      order[index] = index;
    }
  }

  /** Ends the seconds that have passed. Picks do this, so that an idle channel needs no timer. */
  void advance(long seconds) {
    for (long left = Math.min(seconds, Stats.MAX_PENALTY + 1); left > 0; left--) {
      double[] recent = new double[members.length];
      int count = 0;
      double avoided = 0;
      for (Member member : members) {
        if (member.stats.recent() > 0) {
          recent[count++] = member.stats.recent();
        }
        avoided += member.stats.slowness() > AVOIDED ? 1.0 / members.length : 0;
      }
      Arrays.sort(recent, 0, count);
      for (Member member : members) {
        member.stats.settle(recent[count / 2], recent[count / 10], Math.max(avoided * avoided, DRIFT));
      }
    }
  }

  /** Returns the index of a member. */
  int pick() {
    int first = draw();
    Stats stats = members[first].stats;
    double slowness = stats.slowness();
    double few = Math.min((double) CHOICES / members.length, 1);
    boolean isKept = stats.load() == 0 && (slowness <= 1 || random.nextDouble() < Math.pow(slowness, -AVOIDANCE) * few);
    return isKept ? first : bestAgainst(first);
  }

  private int draw() {
    for (int draws = 0; ; draws++) {
      int found = Arrays.binarySearch(cumulative, random.nextDouble() * cumulative[members.length - 1]);
      int index = found < 0 ? -found - 1 : found;
      if (draws == CHOICES || random.nextInt(1 << (members[index].stats.penalty / 4)) == 0) {
        return index;
      }
    }
  }

  private int bestAgainst(int first) {
    int best = first;
    for (int compared = 0; compared < Math.min(members.length, CHOICES); compared++) {
      // One step of a Fisher-Yates shuffle.
      int from = random.nextInt(compared, members.length);
      int index = order[from];
      order[from] = order[compared];
      order[compared] = index;
      Member member = members[index];
      if (member.stats.load() == 0 && member.stats.slowness() <= 1 && member.weight >= members[first].weight) {
        return index;
      }
      if (member.cost() < members[best].cost()) {
        best = index;
      }
    }
    return best;
  }
}
