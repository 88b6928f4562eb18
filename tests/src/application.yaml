# A server and a client on each worker. The client asks DNS and the Service five times a second.
apiVersion: apps/v1
kind: Deployment
metadata: { name: app }
spec:
  selector: { matchLabels: { app: app } }
  template:
    metadata: { labels: { app: app, watched: "" } }
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: app } } }
      containers:
        - name: app
          image: slipway.local/http-echo:1
          imagePullPolicy: Never
          # Without a probe, a new pod gets requests before it listens.
          readinessProbe: { tcpSocket: { port: 8080 }, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 30 }
          # Other nodes send requests until their kube-proxy knows that the pod stops.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          # Without a request, the pod gets no CPU time while others start.
          resources: { requests: { cpu: 100m } }
---
apiVersion: v1
kind: Service
metadata: { name: app }
spec:
  selector: { app: app }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: watch }
spec:
  selector: { matchLabels: { app: watch } }
  template:
    metadata: { labels: { app: watch, watched: "" } }
    spec:
      containers:
        - name: watch
          image: slipway.local/http-echo:1
          imagePullPolicy: Never
          args: [watch, "http://app.default.svc.cluster.local."]
          resources: { requests: { cpu: 100m } }
