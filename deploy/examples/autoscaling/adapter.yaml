# For prometheus-adapter's --config. In its Helm chart, this list is `rules.external`.
externalRules:
  - seriesQuery: portolan_failover_demand
    resources: {overrides: {destination_namespace: {resource: namespace}}}
    # Every replica reports the whole cluster's figure. Prometheus must hold only this cluster's series.
    metricsQuery: max by (destination_service) (<<.Series>>{<<.LabelMatchers>>})
