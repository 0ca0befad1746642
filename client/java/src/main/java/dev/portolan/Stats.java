package dev.portolan;

import io.grpc.Status;

/** What one channel knows about one endpoint. Latencies are in seconds. The caller does the locking. */
final class Stats {
  /** A sample's weight falls to 1/e in about this many seconds, and is at most MAX_SAMPLE_WEIGHT. */
  private static final double MEMORY = 1.5;
  private static final double MAX_SAMPLE_WEIGHT = 0.3;
  /** A failure multiplies the estimate by this, up to MAX_LATENCY. */
  private static final double FAILURE_FACTOR = 4;
  private static final double MAX_LATENCY = 60;
  /** After three failures, one that takes this many seconds replaces the estimate first. It has kept its call in flight, so it attracts no others. */
  private static final double LATE_FAILURE = 0.5;
  /** A time that may be a stream's lifetime counts as at most this multiple of the estimate. */
  private static final double MAX_OUTLIER = 10;
  /** Up to this multiple of the fast peers' latency is not slow. */
  private static final double TOLERANCE = 1.25;
  /** A failure adds this many points of penalty. Every four points halve an endpoint's draws. */
  private static final int PENALTY = 8;
  static final int MAX_PENALTY = 24;

  int inFlight;
  /** Calls that were picked and have not started. gRPC may drop one without notice, so each second resets this. */
  int starting;
  int penalty;
  /** The mean latency. Until isMeasured, a factor that failures have multiplied. */
  private double estimate = 1;
  private boolean isMeasured;
  /** The fast peers' latency, or 0. */
  private double reference;
  private int previousSamples;
  // These count the current second.
  private int samples;
  private int answers;
  private double answerTime;
  private boolean hasFailed;

  int load() {
    return inFlight + starting;
  }

  double slowness() {
    if (!isMeasured) {
      return estimate;
    }
    return reference > 0 ? Math.max(estimate / (reference * TOLERANCE), 1) : 1;
  }

  /** The latency that counts for the peers' statistics, or 0. */
  double recent() {
    if (!isMeasured) {
      return answers > 0 ? answerTime / answers : 0;
    }
    return samples + previousSamples > 0 ? estimate : 0;
  }

  /** Adds the outcome of a call. */
  void record(Status.Code code, double duration) {
    double latency = Math.min(Math.max(duration, 1e-6), isMeasured ? Math.min(estimate * MAX_OUTLIER, MAX_LATENCY) : MAX_LATENCY);
    boolean inRun = penalty > 2 * PENALTY;
    switch (code) {
      case CANCELLED -> {
        if (isMeasured && latency > estimate) {
          sample(latency);
        }
      }
      case UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE, DATA_LOSS -> {
        if (isMeasured && ((inRun && latency >= LATE_FAILURE) || latency > estimate)) {
          estimate = latency;
        }
        estimate = Math.min(estimate * FAILURE_FACTOR, MAX_LATENCY);
        penalty = Math.min(penalty + PENALTY, MAX_PENALTY);
        samples++;
        hasFailed = true;
      }
      default -> {
        if (isMeasured && inRun) {
          estimate = latency;
        }
        penalty = 0;
        answers++;
        answerTime += latency;
        sample(latency);
      }
    }
  }

  private void sample(double latency) {
    samples++;
    if (isMeasured) {
      estimate += Math.min(1 / (MEMORY * Math.max(samples, previousSamples)), MAX_SAMPLE_WEIGHT) * (latency - estimate);
    }
  }

  /** Ends a second. Both latencies are 0 if no peer has a recent one. */
  void settle(double median, double reference, double drift) {
    if (answers == 0 && !hasFailed) {
      penalty = Math.max(penalty - 1, 0);
    }
    if (!isMeasured && median > 0) {
      estimate = Math.min((answers > 0 ? recent() : median) * estimate, MAX_LATENCY);
      isMeasured = true;
    } else if (samples == 0 && median > 0) {
      estimate *= Math.pow(median / estimate, drift);
    }
    this.reference = reference;
    previousSamples = samples;
    samples = answers = starting = 0;
    answerTime = 0;
    hasFailed = false;
  }
}
