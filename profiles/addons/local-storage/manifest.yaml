apiVersion: v1
kind: ServiceAccount
metadata: { name: local-storage, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "slipway:local-storage" }
rules:
  # Patches send a claim without room back to the scheduler.
  - { apiGroups: [""], resources: [nodes, persistentvolumeclaims], verbs: [get, list, watch, patch] }
  - { apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, update, delete] }
  - { apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch] }
  - { apiGroups: [""], resources: [events], verbs: [create, patch] }
  - { apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "slipway:local-storage" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "slipway:local-storage" }
subjects: [{ kind: ServiceAccount, name: local-storage, namespace: kube-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: "slipway:local-storage", namespace: kube-system }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get, list, create, delete] }
  - { apiGroups: [""], resources: [pods/log], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: "slipway:local-storage", namespace: kube-system }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "slipway:local-storage" }
subjects: [{ kind: ServiceAccount, name: local-storage, namespace: kube-system }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: local-storage, namespace: kube-system }
data:
  config.json: |
    {
      "nodePathMap": [{ "node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/volumes"] }],
      "setupCommand": "/volumes",
      "teardownCommand": "/volumes",
      "cmdTimeoutSeconds": 60
    }
  # Creates or removes a volume on its machine.
  helperPod.yaml: |
    apiVersion: v1
    kind: Pod
    metadata: { name: volume }
    spec:
      priorityClassName: system-node-critical
      # A volume can be removed from every machine.
      tolerations: [{ operator: Exists }]
      containers:
        - name: helper-pod
          image: slipway.local/volumes:1
          imagePullPolicy: Never
          securityContext:
            readOnlyRootFilesystem: true
            # Quotas need sys-admin. Files in volumes belong to any user.
            capabilities: { drop: [ALL], add: [DAC_OVERRIDE, FOWNER, SYS_ADMIN] }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: local-storage, namespace: kube-system }
spec:
  # Two at a time would create volumes twice.
  strategy: { type: Recreate }
  selector: { matchLabels: { app: local-storage } }
  template:
    metadata: { labels: { app: local-storage } }
    spec:
      serviceAccountName: local-storage
      priorityClassName: system-cluster-critical
      containers:
        - name: provisioner
          image: slipway.local/volumes:1
          imagePullPolicy: Never
          command:
            - /local-path-provisioner
            - start
            - --config=/config/config.json
            - --helper-pod-file=/config/helperPod.yaml
            - --allow-unsafe-helper-pod-template
            - --service-account-name=local-storage
            # Until there is space, and until a machine that is off returns.
            - --provisioning-retry-count=0
            - --deletion-retry-count=0
          env:
            - { name: POD_NAMESPACE, value: kube-system }
          readinessProbe: { httpGet: { path: /ready, port: 8080 } }
          resources: { requests: { cpu: 10m, memory: 32Mi } }
          securityContext:
            runAsUser: 65532
            runAsGroup: 65532
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts: [{ name: config, mountPath: /config }]
      volumes: [{ name: config, configMap: { name: local-storage } }]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-path
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
    # A volume whose directory is lost does not start empty.
    defaultVolumeType: local
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
