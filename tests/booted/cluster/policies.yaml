# `open` and `closed` send a request to `client` as soon as they start, and only `open` may.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: closed }
spec:
  podSelector: { matchLabels: { app: closed } }
  policyTypes: [Egress]
---
apiVersion: v1
kind: Pod
metadata: { name: closed, labels: { app: closed } }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers:
    - name: request
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      args: ["get", "http://CLIENT:8080/?from=closed"]
---
apiVersion: v1
kind: Pod
metadata: { name: open }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers:
    - name: request
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      args: ["get", "http://CLIENT:8080/?from=open"]
