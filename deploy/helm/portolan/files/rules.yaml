groups:
  - name: portolan
    rules:
      - alert: PortolanNoEndpoints
        # The control plane reports an outage only once it has lasted, so neither outage alert waits.
        expr: portolan_problems{kind="no_endpoints"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports that clients subscribe to a name without usable endpoints."
          runbook_url: docs/monitoring.md#portolannoendpoints
      - alert: PortolanErrorsRising
        expr: portolan_problems{kind="errors_rising"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a sharp rise in the errors of a service."
          runbook_url: docs/monitoring.md#portolanerrorsrising
      - alert: PortolanServiceFailing
        expr: >-
          sum by (job, destination_namespace, destination_service) (rate(portolan_service_requests_total{result="failed"}[5m])) > 0.1
          > 0.5 * sum by (job, destination_namespace, destination_service) (rate(portolan_service_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Most calls to {{ $labels.destination_service }}.{{ $labels.destination_namespace }} fail."
          runbook_url: docs/monitoring.md#portolanservicefailing
      - alert: PortolanReplicaDown
        # A target that was a replica, for as long as it fails; a replica that no other reaches; or no replica at all.
        expr: >-
          up == 0 and on (job, instance)
          (last_over_time(portolan_ready[1h]) or last_over_time(ALERTS{alertname="PortolanReplicaDown"}[1h]))
          or max by (job, namespace, cluster, replica) (portolan_replica_reachable) == 0
          or on () absent(portolan_ready)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with or $labels.instance $labels.replica }}The replica {{ . }} is down.{{ else }}Prometheus scrapes no replica.{{ end }}"
          runbook_url: docs/monitoring.md#portolanreplicadown
      - alert: PortolanReplicaNotReady
        expr: portolan_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica {{ $labels.instance }} is not ready."
          runbook_url: docs/monitoring.md#portolanreplicanotready
      - alert: PortolanClusterFailed
        expr: portolan_cluster_state{state="failed"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has failed and gets no traffic."
          runbook_url: docs/monitoring.md#portolanclusterfailed
      - alert: PortolanClusterUnreachable
        expr: max without (state) (portolan_cluster_state{state=~"suspect|stale|isolated"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The control plane of cluster {{ $labels.cluster }} sends no heartbeats."
          runbook_url: docs/monitoring.md#portolanclusterunreachable
      - alert: PortolanClusterLagging
        expr: portolan_cluster_lagging_seconds > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The gossiped state of cluster {{ $labels.cluster }} is out of date."
          runbook_url: docs/monitoring.md#portolanclusterlagging
      - alert: PortolanPolicyNoQuorum
        expr: portolan_policy_no_quorum == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The Raft group has no quorum, so policy is read-only."
          runbook_url: docs/monitoring.md#portolanpolicynoquorum
      - alert: PortolanPolicyReplicationLag
        expr: portolan_policy_replication_lag_entries > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster }} lacks committed policy changes."
          runbook_url: docs/monitoring.md#portolanpolicyreplicationlag
      - alert: PortolanSourceUnreachable
        expr: portolan_source_silent_seconds > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read its source and serves the last known endpoints."
          runbook_url: docs/monitoring.md#portolansourceunreachable
      - alert: PortolanSourceErrors
        expr: portolan_source_errors > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Part of the source of {{ $labels.instance }} is invalid or unreadable."
          runbook_url: docs/monitoring.md#portolansourceerrors
      - alert: PortolanUnhealthyPaths
        # A fault that is only observed stays `suspect`, and counts as usual after ten minutes.
        expr: sum without (state) (portolan_unhealthy_paths) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Calls on {{ $value }} paths fail or are slow, although their pods are Ready."
          runbook_url: docs/monitoring.md#portolanunhealthypaths
      - alert: PortolanClientsNack
        expr: portolan_clients_refusing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients of {{ $labels.instance }} reject their configuration."
          runbook_url: docs/monitoring.md#portolanclientsnack
      - alert: PortolanSlowPropagation
        expr: histogram_quantile(0.99, rate(portolan_xds_propagation_seconds_bucket[5m])) > 2.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Endpoint changes take {{ $value | humanizeDuration }} to reach the clients of {{ $labels.instance }}."
          runbook_url: docs/monitoring.md#portolanslowpropagation
      - alert: PortolanDuplicateAddresses
        expr: portolan_duplicate_addresses > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} endpoint addresses are listed in two localities."
          runbook_url: docs/monitoring.md#portolanduplicateaddresses
      - alert: PortolanTopologyRejected
        expr: portolan_topology_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its topology file and uses an earlier one."
          runbook_url: docs/monitoring.md#portolantopologyrejected
      - alert: PortolanCertificateExpiring
        expr: portolan_certificate_expires_in_seconds < 3 * 24 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: docs/monitoring.md#portolancertificateexpiring
      - alert: PortolanCertificateRejected
        expr: portolan_certificate_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its renewed certificate and uses an earlier one."
          runbook_url: docs/monitoring.md#portolancertificaterejected
      - alert: PortolanCertificateUntrusted
        expr: portolan_problems{kind="certificate_untrusted"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The CA bundle of {{ $labels.instance }} does not trust the certificate that it presents."
          runbook_url: docs/monitoring.md#portolancertificateuntrusted
      - alert: PortolanCaExpiring
        expr: portolan_problems{kind="ca_expiring"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A CA that {{ $labels.instance }} depends on expires within 28 days."
          runbook_url: docs/monitoring.md#portolancaexpiring
      - alert: PortolanDuplicateCluster
        expr: portolan_problems{kind="duplicate_cluster"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports two control planes under one cluster name."
          runbook_url: docs/monitoring.md#portolanduplicatecluster
      - alert: PortolanClockWrong
        expr: portolan_problems{kind="clock_wrong"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of other control planes."
          runbook_url: docs/monitoring.md#portolanclockwrong
      - alert: PortolanRolloutReverted
        expr: portolan_problems{kind="rollout_reverted"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that an edit of policy did harm, and was reverted."
          runbook_url: docs/monitoring.md#portolanrolloutreverted
      - alert: PortolanUnknownName
        expr: portolan_problems{kind="unknown_name"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A drain or policy names a region, cluster or zone that the topology of {{ $labels.instance }} lacks."
          runbook_url: docs/monitoring.md#portolanunknownname
      - alert: PortolanBudgetExceeded
        expr: portolan_problems{kind="budget_exceeded"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused a client or peer that exceeded its budget."
          runbook_url: docs/monitoring.md#portolanbudgetexceeded
      - alert: PortolanPolicyDiverged
        # Policy is compared only while the revisions are equal, so each write hides a difference for a moment.
        expr: max_over_time(portolan_problems{kind="policy_diverged"}[1m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The policy of {{ $labels.instance }} differs from that of another control plane."
          runbook_url: docs/monitoring.md#portolanpolicydiverged
      - alert: PortolanPolicyDataLost
        expr: portolan_problems{kind="policy_data_lost"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports that a Raft member has lost acknowledged policy writes."
          runbook_url: docs/monitoring.md#portolanpolicydatalost
      - alert: PortolanNetworkUnreachable
        expr: portolan_problems{kind="network_unreachable"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The clients of {{ $labels.instance }} cannot fail over to a cluster on another network."
          runbook_url: docs/monitoring.md#portolannetworkunreachable
      - alert: PortolanGatewaySilent
        expr: portolan_problems{kind="gateway_silent"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has left out a silent address of another network's gateway."
          runbook_url: docs/monitoring.md#portolangatewaysilent
      - alert: PortolanGatewayConnectionsClosed
        # Envoy lists a counter only after its first increase.
        expr: >-
          increase(envoy_cluster_upstream_cx_destroy_with_active_rq{envoy_cluster_name=~"portolan.network/peers/.*"}[5m]) > 0
          or (envoy_cluster_upstream_cx_destroy_with_active_rq{envoy_cluster_name=~"portolan.network/peers/.*"} > 0
          unless envoy_cluster_upstream_cx_destroy_with_active_rq offset 5m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost a connection to {{ $labels.envoy_cluster_name }} while it had open calls."
          runbook_url: docs/monitoring.md#portolangatewayconnectionsclosed
