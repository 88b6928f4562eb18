# MetalLB's webhook stays off. It would refuse some mistakes, but for that it needs permission to change webhooks and all
# Secrets of its namespace, and no resource of MetalLB could be changed while its machine is lost. MetalLB reports
# mistakes in its ConfigurationStates.
apiVersion: v1
kind: Namespace
metadata:
  name: metallb-system
  # Speakers use the network of their host.
  labels: { pod-security.kubernetes.io/enforce: privileged, pod-security.kubernetes.io/warn: privileged }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: controller, namespace: metallb-system }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: speaker, namespace: metallb-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "metallb-system:controller" }
rules:
  - { apiGroups: [""], resources: [services, namespaces], verbs: [get, list, watch] }
  - { apiGroups: [""], resources: [services/status], verbs: [update] }
  # It creates the definitions of its version.
  - { apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [create] }
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - bfdprofiles.metallb.io
      - bgpadvertisements.metallb.io
      - bgppeers.metallb.io
      - communities.metallb.io
      - configurationstates.metallb.io
      - ipaddresspools.metallb.io
      - l2advertisements.metallb.io
      - servicebgpstatuses.metallb.io
      - servicel2statuses.metallb.io
    verbs: [get, patch]
  - { apiGroups: [""], resources: [events], verbs: [create, patch] }
  # It watches those of all namespaces.
  - apiGroups: [metallb.io]
    resources: [configurationstates, configurationstates/status]
    verbs: [get, list, watch, create, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "metallb-system:speaker" }
rules:
  - { apiGroups: [""], resources: [services, namespaces, nodes], verbs: [get, list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch] }
  - { apiGroups: [""], resources: [events], verbs: [create, patch] }
  # It watches those of all namespaces.
  - apiGroups: [metallb.io]
    resources: [configurationstates, configurationstates/status, servicel2statuses, servicel2statuses/status]
    verbs: [get, list, watch, create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: controller, namespace: metallb-system }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get] }
  # It creates the key with which speakers encrypt their messages.
  - { apiGroups: [""], resources: [secrets], verbs: [list, create] }
  - { apiGroups: [apps], resources: [deployments], resourceNames: [controller], verbs: [get] }
  - { apiGroups: [metallb.io], resources: [ipaddresspools, communities], verbs: [get, list, watch] }
  - { apiGroups: [metallb.io], resources: [ipaddresspools/status], verbs: [update] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: speaker, namespace: metallb-system }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  # Passwords of BGP peers.
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [get, list, watch] }
  - apiGroups: [metallb.io]
    resources: [ipaddresspools, l2advertisements, bgpadvertisements, bgppeers, bfdprofiles, communities]
    verbs: [get, list, watch]
  - apiGroups: [metallb.io]
    resources: [servicebgpstatuses, servicebgpstatuses/status]
    verbs: [get, list, watch, create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "metallb-system:controller" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "metallb-system:controller" }
subjects: [{ kind: ServiceAccount, name: controller, namespace: metallb-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "metallb-system:speaker" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "metallb-system:speaker" }
subjects: [{ kind: ServiceAccount, name: speaker, namespace: metallb-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: controller, namespace: metallb-system }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: controller }
subjects: [{ kind: ServiceAccount, name: controller, namespace: metallb-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: speaker, namespace: metallb-system }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: speaker }
subjects: [{ kind: ServiceAccount, name: speaker, namespace: metallb-system }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: metallb-excludel2, namespace: metallb-system }
data:
  # Interfaces of pod networks.
  excludel2.yaml: |
    announcedInterfacesToExclude: ["^(lo|cni|flannel|veth|cali|tunl|vxlan|cilium|lxc|dummy|kube-ipvs)"]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: controller, namespace: metallb-system, labels: { app: metallb, component: controller } }
spec:
  # Two would assign addresses twice.
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: metallb, component: controller } }
  template:
    metadata: { labels: { app: metallb, component: controller } }
    spec:
      serviceAccountName: controller
      priorityClassName: system-cluster-critical
      tolerations:
        # Services get no addresses while its machine is lost.
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10 }
      containers:
        - name: controller
          image: slipway.local/metallb:1
          imagePullPolicy: Never
          command: [/controller]
          args: [--webhook-mode=disabled, --port=0]
          env:
            - { name: METALLB_POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: METALLB_ML_SECRET_NAME, value: memberlist }
            - { name: METALLB_DEPLOYMENT, value: controller }
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 10m, memory: 50Mi }, limits: { memory: 200Mi } }
          livenessProbe: { httpGet: { path: /healthz, port: 17472 }, initialDelaySeconds: 30 }
          readinessProbe: { httpGet: { path: /readyz, port: 17472 }, periodSeconds: 5 }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile: { type: RuntimeDefault }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: speaker, namespace: metallb-system, labels: { app: metallb, component: speaker } }
spec:
  selector: { matchLabels: { app: metallb, component: speaker } }
  template:
    metadata:
      labels: { app: metallb, component: speaker }
      annotations:
        # Here and not in a ConfigMap, so that a change restarts the speakers. MetalLB needs all fields. Only the
        # first two differ from its defaults; the cluster agent resets them without fast failover.
        slipway-memberlist: >-
          { "ProbeInterval": "300ms", "ProbeTimeout": "150ms", "IndirectChecks": 3, "RetransmitMult": 4,
          "SuspicionMult": 4, "SuspicionMaxTimeoutMult": 6, "AwarenessMaxMultiplier": 8, "GossipNodes": 3,
          "GossipInterval": "200ms", "GossipToTheDeadTime": "30s", "GossipVerifyIncoming": true,
          "GossipVerifyOutgoing": true, "EnableCompression": true, "TCPTimeout": "10s", "PushPullInterval": "30s",
          "QueueCheckInterval": "30s", "HandoffQueueDepth": 1024, "UDPBufferSize": 1400 }
    spec:
      serviceAccountName: speaker
      priorityClassName: system-node-critical
      hostNetwork: true
      terminationGracePeriodSeconds: 2
      containers:
        - name: speaker
          image: slipway.local/metallb:1
          imagePullPolicy: Never
          command: [/speaker]
          args: [--port=0]
          env:
            - { name: METALLB_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: METALLB_POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: METALLB_ML_BIND_ADDR, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: METALLB_ML_LABELS, value: "app=metallb,component=speaker" }
            - { name: METALLB_ML_SECRET_KEY_PATH, value: /etc/ml_secret_key }
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 20m, memory: 50Mi }, limits: { memory: 200Mi } }
          livenessProbe: { httpGet: { host: 127.0.0.1, path: /healthz, port: 17472 }, initialDelaySeconds: 30 }
          readinessProbe: { httpGet: { host: 127.0.0.1, path: /readyz, port: 17472 }, periodSeconds: 5 }
          securityContext:
            # Raw sockets for ARP need root: a capability of another user would not reach the program.
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL], add: [NET_RAW] }
            readOnlyRootFilesystem: true
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: memberlist, mountPath: /etc/ml_secret_key, readOnly: true }
            - { name: excludel2, mountPath: /etc/metallb, readOnly: true }
      volumes:
        - { name: memberlist, secret: { secretName: memberlist } }
        - name: excludel2
          projected:
            sources:
              - configMap: { name: metallb-excludel2 }
              - downwardAPI:
                  items:
                    - path: memberlist/config.json
                      fieldRef: { fieldPath: "metadata.annotations['slipway-memberlist']" }
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: { name: default, namespace: metallb-system }
spec: { addresses: "${addresses}" }
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
# Without a setting, the pool is missing and this one does nothing.
metadata: { name: default, namespace: metallb-system }
spec: { ipAddressPools: [default] }
