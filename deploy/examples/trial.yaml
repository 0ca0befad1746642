# Chart values for the guide in docs/kubernetes.md, which sets `cluster`, `topology` and `tls` on the command line.
peers:
  # The port that `portolan topology init --node-port` wrote into the topology.
  service: {type: NodePort, nodePort: 30443}
xds:
  # A workload sees only the clients of its own namespace, and its load reports can move only part of the traffic.
  clientStatus: namespace
  loadReports: bounded
