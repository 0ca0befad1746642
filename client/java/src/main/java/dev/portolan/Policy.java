package dev.portolan;

import io.grpc.ConnectivityState;
import io.grpc.EquivalentAddressGroup;
import io.grpc.LoadBalancer;
import io.grpc.LoadBalancerProvider;
import io.grpc.LoadBalancerRegistry;
import io.grpc.util.ForwardingLoadBalancerHelper;
import java.lang.reflect.Modifier;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.List;

/** Registers {@link Balancer} with gRPC. */
final class Policy extends LoadBalancerProvider {
  static final String NAME = "portolan.LeastLoaded";

  /** Throws a {@link LinkageError} if the library's interface differs. */
  static void register() {
    link();
    LoadBalancerRegistry.getDefaultRegistry().register(new Policy());
  }

  /** Uses the unstable interfaces once, without a channel. The JVM links lazily, and an error inside a channel would end it. */
  private static void link() {
    if (Arrays.stream(Balancer.class.getMethods()).anyMatch(method -> Modifier.isAbstract(method.getModifiers()))) {
      throw new AbstractMethodError("LoadBalancer has a new abstract method");
    }
    Balancer balancer = new Balancer(new ForwardingLoadBalancerHelper() {
      @Override
      protected LoadBalancer.Helper delegate() {
        throw new IncompatibleClassChangeError("a load balancer without endpoints needs a channel");
      }

      @Override
      public void updateBalancingState(ConnectivityState state, LoadBalancer.SubchannelPicker picker) {}
    });
    EquivalentAddressGroup endpoint = new EquivalentAddressGroup(InetSocketAddress.createUnresolved("unused.invalid", 1));
    balancer.createChildAddressesMap(LoadBalancer.ResolvedAddresses.newBuilder().setAddresses(List.of(endpoint)).build());
    balancer.updateOverallBalancingState();
    var child = balancer.createChildLbState(endpoint);
    child.getKey();
    child.getLb();
    child.getCurrentState();
    child.getCurrentPicker().pickSubchannel(null).copyWithStreamTracerFactory(null);
  }

  @Override
  public boolean isAvailable() {
    return true;
  }

  @Override
  public int getPriority() {
    return 5;
  }

  @Override
  public String getPolicyName() {
    return NAME;
  }

  @Override
  public LoadBalancer newLoadBalancer(LoadBalancer.Helper helper) {
    return new Balancer(helper);
  }
}
