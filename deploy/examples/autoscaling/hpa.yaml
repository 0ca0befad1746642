# Keeps enough Pods of checkout.shop for the worst single loss. Apply it in every cluster.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: checkout, namespace: shop}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: checkout}
  minReplicas: 1
  maxReplicas: 20
  metrics:
    - type: External
      external:
        metric: {name: portolan_failover_demand, selector: {matchLabels: {destination_service: checkout}}}
        # The calls per second that one Pod should get after the loss.
        target: {type: AverageValue, averageValue: "44"}
