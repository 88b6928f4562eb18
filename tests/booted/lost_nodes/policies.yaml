# The client `allowed` may reach both servers of the Service `two`, and `refused` only the one that is lost.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: allowed }
spec:
  podSelector: { matchLabels: { measured: allowed } }
  policyTypes: [Egress]
  egress:
    - to: [{ podSelector: { matchLabels: { two: "" } } }]
    - ports: [{ protocol: UDP, port: 53 }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: refused }
spec:
  podSelector: { matchLabels: { measured: refused } }
  policyTypes: [Egress]
  egress:
    - to: [{ podSelector: { matchLabels: { measured: server-0 } } }]
    - ports: [{ protocol: UDP, port: 53 }]
