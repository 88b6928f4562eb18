# An NFS server with a writer on each worker.
apiVersion: v1
kind: ConfigMap
metadata: { name: nfs-server }
data:
  ganesha.conf: |
    NFS_CORE_PARAM { Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; }
    NFSV4 { Grace_Period = 10; Lease_Lifetime = 10; Only_Numeric_Owners = true; UseGetpwnam = true; RecoveryRoot = /exports/.recovery; }
    EXPORT {
      Export_Id = 1; Path = /exports; Pseudo = /exports; Access_Type = RW; Squash = No_Root_Squash; SecType = sys;
      FSAL { Name = VFS; }
    }
---
apiVersion: v1
kind: Service
metadata: { name: nfs-server }
spec:
  clusterIP: 10.96.0.200
  selector: { app: nfs-server }
  ports: [{ port: 2049 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: nfs-server }
spec:
  selector: { matchLabels: { app: nfs-server } }
  strategy: { type: Recreate }
  template:
    metadata: { labels: { app: nfs-server } }
    spec:
      # Not a client of itself.
      nodeName: cp1
      terminationGracePeriodSeconds: 1
      containers:
        - name: server
          image: storage:1
          imagePullPolicy: Never
          command: [/usr/bin/ganesha.nfsd, -F, -L, /dev/stdout, -p, /tmp/pid, -f, /config/ganesha.conf]
          securityContext: { privileged: true }
          volumeMounts: [{ name: exports, mountPath: /exports }, { name: config, mountPath: /config }, { name: tmp, mountPath: /tmp }]
      volumes:
        - { name: exports, hostPath: { path: /var/exports, type: DirectoryOrCreate } }
        - { name: config, configMap: { name: nfs-server } }
        - { name: tmp, emptyDir: {} }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: shared }
spec:
  storageClassName: nfs
  accessModes: [ReadWriteMany]
  resources: { requests: { storage: 1Gi } }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: writer }
spec:
  selector: { matchLabels: { app: writer } }
  template:
    metadata: { labels: { app: writer } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: writer
          image: storage:1
          imagePullPolicy: Never
          command:
            - /usr/bin/dash
            - -c
            - 'n=0; while echo $((n += 1)) >> /shared/$NODE; do sleep 1; done'
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          volumeMounts: [{ name: shared, mountPath: /shared }]
      volumes: [{ name: shared, persistentVolumeClaim: { claimName: shared } }]
---
# Mounts the server without a claim.
apiVersion: v1
kind: Pod
metadata: { name: reader }
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: reader
      image: storage:1
      imagePullPolicy: Never
      command: [/usr/bin/sleep, infinity]
      volumeMounts: [{ name: exports, mountPath: /exports }]
  volumes: [{ name: exports, nfs: { server: 10.96.0.200, path: /exports } }]
