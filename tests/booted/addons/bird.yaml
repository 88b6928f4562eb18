# BIRD at the address of cp1 stands for a router.
apiVersion: v1
kind: ConfigMap
metadata: { name: bird }
data:
  bird.conf: |
    log stderr all;
    router id 10.77.0.31;
    protocol device {}
    template bgp worker { local as 64513; passive; ipv4 { import all; export none; }; }
    protocol bgp w1 from worker { neighbor 10.77.0.41 as 64512; }
    protocol bgp w2 from worker { neighbor 10.77.0.42 as 64512; }
---
apiVersion: v1
kind: Pod
metadata: { name: bird }
spec:
  nodeName: cp1
  hostNetwork: true
  containers:
    - name: bird
      image: storage:1
      command: [/usr/sbin/bird, -f, -c, /config/bird.conf, -s, /socket]
      securityContext: { capabilities: { add: [NET_ADMIN] } }
      volumeMounts: [{ name: config, mountPath: /config }]
  volumes: [{ name: config, configMap: { name: bird } }]
---
apiVersion: v1
kind: Service
metadata:
  name: public
  annotations: { metallb.io/address-pool: public }
spec:
  type: LoadBalancer
  selector: { app: web }
  ports: [{ port: 80, targetPort: 8080 }]
