# One Service with two EndpointSlices, one per zone, in the format of `kubectl get -o yaml`.
apiVersion: v1
kind: Service
metadata: {name: echo, namespace: demo}
spec:
  ports:
    - {name: grpc, port: 50050, targetPort: 50051, protocol: TCP}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: echo-a
  namespace: demo
  labels: {kubernetes.io/service-name: echo}
addressType: IPv4
ports:
  - {name: grpc, port: 50051, protocol: TCP}
endpoints:
  - addresses: [127.0.0.1]
    zone: zone-a
    conditions: {ready: true, serving: true, terminating: false}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: echo-b
  namespace: demo
  labels: {kubernetes.io/service-name: echo}
addressType: IPv4
ports:
  - {name: grpc, port: 50052, protocol: TCP}
endpoints:
  - addresses: [127.0.0.1]
    zone: zone-b
    conditions: {ready: true, serving: true, terminating: false}
