# Three pods on one node. Only `friend` may reach the sidecar of `guarded`, at a port with a name.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: guarded }
spec:
  podSelector: { matchLabels: { app: guarded } }
  ingress:
    - from: [{ podSelector: { matchLabels: { app: friend } } }]
      ports: [{ port: metrics }]
---
apiVersion: v1
kind: Pod
metadata: { name: guarded, labels: { app: guarded } }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  initContainers:
    - name: sidecar
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      restartPolicy: Always
      ports: [{ name: metrics, containerPort: 8080 }]
  containers:
    - { name: shell, image: "storage:1", imagePullPolicy: Never, command: [/usr/bin/sleep, infinity] }
---
apiVersion: v1
kind: Pod
metadata: { name: friend, labels: { app: friend } }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers: [{ name: client, image: "slipway.local/http-echo:1", imagePullPolicy: Never }]
---
apiVersion: v1
kind: Pod
metadata: { name: stranger, labels: { app: stranger } }
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 1
  containers: [{ name: client, image: "slipway.local/http-echo:1", imagePullPolicy: Never }]
