# `promtool test rules deploy/helm/rules.test.yaml`. `cargo chaos monitoring` runs it, and checks that it names every alert.
rule_files: [portolan/files/rules.yaml]
tests:
  - name: brief or harmless conditions fire no alert
    interval: 1m
    input_series:
      - {series: 'up{job="p", instance="b"}', values: 1x20}
      - {series: 'portolan_ready{job="p", instance="b"}', values: 1x20}
      - {series: 'up{job="other", instance="c"}', values: 0x20}
      - {series: 'portolan_ready{job="p", instance="a"}', values: 0 0 1x18}
      - {series: 'portolan_cluster_state{cluster="x", state="fresh"}', values: 1x20}
      - {series: 'portolan_cluster_state{cluster="y", state="suspect"}', values: _x13 1 1 stale}
      - {series: 'portolan_cluster_lagging_seconds{cluster="z"}', values: 10x20}
      - {series: 'portolan_policy_no_quorum', values: 0x20}
      - {series: 'portolan_policy_replication_lag_entries{cluster="z"}', values: 0x13 2 2 0x4}
      - {series: 'portolan_source_silent_seconds', values: 0x20}
      - {series: 'portolan_source_errors', values: 0x20}
      - {series: 'portolan_unhealthy_paths{state="suspect"}', values: 3x3 0x16}
      - {series: 'portolan_unhealthy_paths{state="degraded"}', values: 0x20}
      - {series: 'portolan_clients_refusing', values: 0x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="2.5"}', values: 0+100x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="10.0"}', values: 0+100x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="+Inf"}', values: 0+100x20}
      - {series: 'portolan_duplicate_addresses', values: 0x20}
      - {series: 'portolan_topology_refused', values: 0x20}
      - {series: 'portolan_certificate_expires_in_seconds', values: 2592000x20}
      - {series: 'portolan_certificate_refused', values: 0x20}
      - {series: 'portolan_problems{kind="no_endpoints"}', values: 0x20}
      - {series: 'portolan_problems{kind="errors_rising"}', values: 0x20}
      - {series: 'portolan_problems{kind="certificate_untrusted"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="ca_expiring"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="duplicate_cluster"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="clock_wrong"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="rollout_reverted"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="unknown_name"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="budget_exceeded"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="policy_diverged"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="policy_data_lost"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="network_unreachable"}', values: 0 1 0x18}
      - {series: 'portolan_problems{kind="gateway_silent"}', values: 0 1 0x18}
      - {series: 'portolan_replica_reachable{instance="a", replica="restarting"}', values: 1 0 0 1x17}
      - {series: 'portolan_replica_reachable{instance="a", replica="cut-off"}', values: 0x20}
      - {series: 'portolan_replica_reachable{instance="b", replica="cut-off"}', values: 1x20}
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 15m
        exp_samples: []
  - name: lasting faults fire every alert once
    interval: 1m
    input_series:
      - {series: 'up{job="p", instance="b"}', values: 1 0x19}
      - {series: 'portolan_ready{job="p", instance="b"}', values: 1 stale}
      - {series: 'up{job="other", instance="c"}', values: 0x20}
      - {series: 'portolan_ready{job="p", instance="a"}', values: 0x20}
      - {series: 'portolan_cluster_state{cluster="x", state="failed"}', values: 1x20}
      - {series: 'portolan_cluster_state{cluster="y", state="suspect"}', values: _x9 1 1 1 1 stale}
      - {series: 'portolan_cluster_state{cluster="y", state="stale"}', values: _x13 1x7}
      - {series: 'portolan_cluster_lagging_seconds{cluster="z"}', values: 0+60x20}
      - {series: 'portolan_policy_no_quorum', values: 1x20}
      - {series: 'portolan_policy_replication_lag_entries{cluster="z"}', values: 2x20}
      - {series: 'portolan_source_silent_seconds', values: 0+60x20}
      - {series: 'portolan_source_errors', values: 1x20}
      - {series: 'portolan_unhealthy_paths{state="degraded"}', values: 1x9 0x10}
      - {series: 'portolan_unhealthy_paths{state="recovering"}', values: 0x9 1x10}
      - {series: 'portolan_clients_refusing', values: 2x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="2.5"}', values: 0+90x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="10.0"}', values: 0+100x20}
      - {series: 'portolan_xds_propagation_seconds_bucket{le="+Inf"}', values: 0+100x20}
      - {series: 'portolan_duplicate_addresses', values: 1x20}
      - {series: 'portolan_topology_refused', values: 1x20}
      - {series: 'portolan_certificate_expires_in_seconds', values: 86400x20}
      - {series: 'portolan_certificate_refused', values: 1x20}
      - {series: 'portolan_problems{kind="certificate_untrusted"}', values: 1x20}
      - {series: 'portolan_problems{kind="ca_expiring"}', values: 1x20}
      - {series: 'portolan_problems{kind="duplicate_cluster"}', values: 1x20}
      - {series: 'portolan_problems{kind="clock_wrong"}', values: 1x20}
      - {series: 'portolan_problems{kind="rollout_reverted"}', values: 1x20}
      - {series: 'portolan_problems{kind="unknown_name"}', values: 1x20}
      - {series: 'portolan_problems{kind="budget_exceeded"}', values: 1x20}
      - {series: 'portolan_problems{kind="policy_diverged"}', values: 1x20}
      - {series: 'portolan_problems{kind="policy_data_lost"}', values: 1x20}
      - {series: 'portolan_problems{kind="network_unreachable"}', values: 1x20}
      - {series: 'portolan_problems{kind="gateway_silent"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="PortolanReplicaDown"}', value: 1}
          - {labels: '{alertname="PortolanReplicaNotReady"}', value: 1}
          - {labels: '{alertname="PortolanClusterFailed"}', value: 1}
          - {labels: '{alertname="PortolanClusterUnreachable"}', value: 1}
          - {labels: '{alertname="PortolanClusterLagging"}', value: 1}
          - {labels: '{alertname="PortolanPolicyNoQuorum"}', value: 1}
          - {labels: '{alertname="PortolanPolicyReplicationLag"}', value: 1}
          - {labels: '{alertname="PortolanSourceUnreachable"}', value: 1}
          - {labels: '{alertname="PortolanSourceErrors"}', value: 1}
          - {labels: '{alertname="PortolanUnhealthyPaths"}', value: 1}
          - {labels: '{alertname="PortolanClientsNack"}', value: 1}
          - {labels: '{alertname="PortolanSlowPropagation"}', value: 1}
          - {labels: '{alertname="PortolanDuplicateAddresses"}', value: 1}
          - {labels: '{alertname="PortolanTopologyRejected"}', value: 1}
          - {labels: '{alertname="PortolanCertificateExpiring"}', value: 1}
          - {labels: '{alertname="PortolanCertificateRejected"}', value: 1}
          - {labels: '{alertname="PortolanCertificateUntrusted"}', value: 1}
          - {labels: '{alertname="PortolanCaExpiring"}', value: 1}
          - {labels: '{alertname="PortolanDuplicateCluster"}', value: 1}
          - {labels: '{alertname="PortolanClockWrong"}', value: 1}
          - {labels: '{alertname="PortolanRolloutReverted"}', value: 1}
          - {labels: '{alertname="PortolanUnknownName"}', value: 1}
          - {labels: '{alertname="PortolanBudgetExceeded"}', value: 1}
          - {labels: '{alertname="PortolanPolicyDiverged"}', value: 1}
          - {labels: '{alertname="PortolanPolicyDataLost"}', value: 1}
          - {labels: '{alertname="PortolanNetworkUnreachable"}', value: 1}
          - {labels: '{alertname="PortolanGatewaySilent"}', value: 1}
  - name: each connection between gateways that closes with open calls fires for five minutes
    interval: 1m
    input_series:
      - {series: 'portolan_ready', values: 1x20}
      - {series: 'envoy_cluster_upstream_cx_destroy_with_active_rq{envoy_cluster_name="portolan_network/peers/west"}', values: _ 1x9 2x9}
      - {series: 'envoy_cluster_upstream_cx_destroy_with_active_rq{envoy_cluster_name="other"}', values: 1+1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: &closed [{labels: '{alertname="PortolanGatewayConnectionsClosed"}', value: 1}]
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 9m, exp_samples: []}
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 13m, exp_samples: *closed}
  - name: a fault that is only observed fires
    interval: 1m
    input_series:
      - {series: 'portolan_ready', values: 1x9}
      - {series: 'portolan_unhealthy_paths{state="suspect"}', values: 1x9}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="PortolanUnhealthyPaths"}', value: 1}]
  - name: an outage fires at its first scrape, and ends with it
    interval: 1m
    input_series:
      - {series: 'portolan_ready', values: 1x5}
      - {series: 'portolan_problems{kind="no_endpoints"}', values: 0 3 0 0}
      - {series: 'portolan_problems{kind="errors_rising"}', values: 0 0 1 0}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{alertname="PortolanNoEndpoints"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="PortolanErrorsRising"}', value: 1}]
      - expr: ALERTS
        eval_time: 3m
        exp_samples: []
  - name: a replica that stays down keeps alerting until it is back
    interval: 1m
    input_series:
      - {series: 'up{job="p", instance="b"}', values: 1 0x180 1x10}
      - {series: 'portolan_ready{job="p", instance="b"}', values: 1 stale _x180 1x10}
      - {series: 'portolan_ready{job="p", instance="a"}', values: 1x200}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PortolanReplicaDown", alertstate="firing"})
        eval_time: 3h
        exp_samples: [{labels: '{instance="b"}', value: 1}]
      - expr: ALERTS
        eval_time: 3h5m
        exp_samples: []
  - name: a Pending replica is no scrape target, but the others report it
    interval: 1m
    input_series:
      - {series: 'portolan_ready{job="p", instance="a"}', values: 1x10}
      - {series: 'portolan_replica_reachable{job="p", instance="a", cluster="x", replica="portolan-1"}', values: 0x10}
      - {series: 'portolan_replica_reachable{job="p", instance="b", cluster="x", replica="portolan-1"}', values: 0x10}
      - {series: 'portolan_replica_reachable{job="p", instance="c", cluster="y", replica="portolan-1"}', values: 1x10}
    alert_rule_test:
      - alertname: PortolanReplicaDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: p, cluster: x, replica: portolan-1}
            exp_annotations:
              summary: The replica portolan-1 is down.
              runbook_url: docs/monitoring.md#portolanreplicadown
  - name: no replica runs at all
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="c"}', values: 1x10}
    alert_rule_test:
      - alertname: PortolanReplicaDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Prometheus scrapes no replica.
              runbook_url: docs/monitoring.md#portolanreplicadown
  - name: only a service most of whose calls fail is named
    interval: 1m
    input_series:
      - {series: 'portolan_service_requests_total{destination_service="cart", result="failed"}', values: 0+600x20}
      - {series: 'portolan_service_requests_total{destination_service="cart", result="succeeded"}', values: 0+60x20}
      - {series: 'portolan_service_requests_total{destination_service="lookup", result="failed"}', values: 0+600x20}
      - {series: 'portolan_service_requests_total{destination_service="lookup", result="succeeded"}', values: 0+2400x20}
      - {series: 'portolan_service_requests_total{destination_service="rare", result="failed"}', values: 0+1x20}
    promql_expr_test:
      - expr: count by (destination_service) (ALERTS{alertname="PortolanServiceFailing", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{destination_service="cart"}', value: 1}]
