package dev.portolan;

import static io.grpc.ConnectivityState.CONNECTING;
import static io.grpc.ConnectivityState.READY;
import static io.grpc.ConnectivityState.TRANSIENT_FAILURE;

import io.grpc.ClientStreamTracer;
import io.grpc.ConnectivityState;
import io.grpc.EquivalentAddressGroup;
import io.grpc.InternalEquivalentAddressGroup;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.util.MultiChildLoadBalancer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;

/** The picker as a load balancing policy of grpc-java (gRFC A52). One instance balances one locality. */
final class Balancer extends MultiChildLoadBalancer {
  private static final long SECOND = 1_000_000_000;

  /** Guards {@link #settled}, and all stats and pools. */
  private final Object lock = new Object();
  /** When the current second began. */
  private long settled = System.nanoTime();
  private final Map<Object, Long> weights = new HashMap<>();

  Balancer(Helper helper) {
    super(helper);
  }

  @Override
  protected Map<Object, ResolvedAddresses> createChildAddressesMap(ResolvedAddresses resolved) {
    Map<Object, ResolvedAddresses> children = super.createChildAddressesMap(resolved);
    weights.clear();
    children.forEach((key, child) -> {
      EquivalentAddressGroup endpoint = child.getAddresses().get(0);
      Long weight = endpoint.getAttributes().get(InternalEquivalentAddressGroup.ATTR_WEIGHT);
      weights.put(key, weight == null ? 1 : Math.max(weight, 1));
    });
    return children;
  }

  @Override
  protected ChildLbState createChildLbState(Object key) {
    return new Child(key);
  }

  @Override
  protected void updateOverallBalancingState() {
    List<Pool.Member> members = new ArrayList<>();
    List<SubchannelPicker> pickers = new ArrayList<>();
    SubchannelPicker failure = null;
    boolean isConnecting = false;
    for (ChildLbState state : getChildLbStates()) {
      Child child = (Child) state;
      if (child.getCurrentState() == READY) {
        members.add(new Pool.Member(child.stats, weights.getOrDefault(child.getKey(), 1L)));
        pickers.add(child.getCurrentPicker());
      } else if (child.getCurrentState() == TRANSIENT_FAILURE) {
        // What answers after a failed connection may be a new process.
        child.stats = new Stats();
        failure = child.getCurrentPicker();
      } else {
        isConnecting = true;
      }
    }
    if (!members.isEmpty()) {
      publish(READY, new Picker(new Pool(members, new SplittableRandom()), pickers));
    } else if (isConnecting || failure == null) {
      publish(CONNECTING, new FixedResultPicker(PickResult.withNoResult()));
    } else {
      publish(TRANSIENT_FAILURE, failure);
    }
  }

  private void publish(ConnectivityState state, SubchannelPicker picker) {
    currentConnectivityState = state;
    getHelper().updateBalancingState(state, picker);
  }

  /** Keeps one endpoint connected. */
  private final class Child extends ChildLbState {
    Stats stats = new Stats();

    Child(Object key) {
      super(key, pickFirstLbProvider);
    }

    @Override
    protected ChildLbStateHelper createChildHelper() {
      return new ChildLbStateHelper() {
        @Override
        public void updateBalancingState(ConnectivityState state, SubchannelPicker picker) {
          super.updateBalancingState(state, picker);
          if (state == ConnectivityState.IDLE && !resolvingAddresses) {
            getLb().requestConnection();
          }
        }
      };
    }
  }

  private final class Picker extends SubchannelPicker {
    private final Pool pool;
    private final List<SubchannelPicker> children;

    Picker(Pool pool, List<SubchannelPicker> children) {
      this.pool = pool;
      this.children = children;
    }

    @Override
    public PickResult pickSubchannel(PickSubchannelArgs args) {
      long began = System.nanoTime();
      int index;
      synchronized (lock) {
        long seconds = Math.max(began - settled, 0) / SECOND;
        settled += seconds * SECOND;
        pool.advance(seconds);
        index = pool.pick();
        pool.members[index].stats().starting++;
      }
      return children.get(index).pickSubchannel(args).copyWithStreamTracerFactory(new ClientStreamTracer.Factory() {
        @Override
        public ClientStreamTracer newClientStreamTracer(ClientStreamTracer.StreamInfo info, Metadata headers) {
          return new Call(pool.members[index].stats(), began);
        }
      });
    }
  }

  /** Counts as in flight once its headers are sent: gRPC never closes the tracer of some calls that were cancelled before. */
  private final class Call extends ClientStreamTracer {
    /** A JVM's first calls wait for classes to load, which says nothing about their endpoints. */
    private static final long WARM = System.nanoTime() + 2 * SECOND;

    private final Stats stats;
    private final long began;
    private boolean isStarted;
    private boolean isClosed;
    /** The nanoseconds until the first message, or 0. */
    private volatile long firstMessage;

    Call(Stats stats, long began) {
      this.stats = stats;
      this.began = began;
    }

    @Override
    public void outboundHeaders() {
      synchronized (lock) {
        if (!isStarted && !isClosed) {
          isStarted = true;
          stats.starting = Math.max(stats.starting - 1, 0);
          stats.inFlight++;
        }
      }
    }

    @Override
    public void inboundMessage(int number) {
      if (number == 0) {
        firstMessage = System.nanoTime() - began;
      }
    }

    @Override
    public void streamClosed(Status status) {
      long duration = firstMessage > 0 ? firstMessage : System.nanoTime() - began;
      synchronized (lock) {
        isClosed = true;
        stats.inFlight -= isStarted ? 1 : 0;
        if (!status.isOk() || began - WARM > 0) {
          stats.record(status.getCode(), (double) duration / SECOND);
        }
      }
    }
  }
}
