# What agents, storage drivers and installers of pod networks expect on their host.
apiVersion: v1
kind: Pod
metadata: { name: agent }
spec:
  nodeName: w1
  hostPID: true
  terminationGracePeriodSeconds: 1
  containers:
    - name: agent
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
      ports: [{ containerPort: 8080, hostPort: 9100 }]
      volumeMounts:
        - { name: time, mountPath: /etc/localtime }
        - { name: zones, mountPath: /usr/share/zoneinfo }
        - { name: containerd, mountPath: /containerd.sock }
        - { name: own-plugin, mountPath: /portmap }
        - { name: installed-plugin, mountPath: /installed }
        - { name: volume-plugin, mountPath: /volume }
        - { name: data, mountPath: /data }
  volumes:
    - { name: time, hostPath: { path: /etc/localtime, type: File } }
    - { name: zones, hostPath: { path: /usr/share/zoneinfo/Europe, type: Directory } }
    - { name: containerd, hostPath: { path: /var/run/containerd/containerd.sock, type: Socket } }
    - { name: own-plugin, hostPath: { path: /opt/cni/bin/portmap, type: File } }
    - { name: installed-plugin, hostPath: { path: /opt/cni/bin/installed, type: FileOrCreate } }
    - name: volume-plugin
      hostPath: { path: /usr/libexec/kubernetes/kubelet-plugins/volume/exec/test~x, type: DirectoryOrCreate }
    - { name: data, hostPath: { path: /mnt/data, type: DirectoryOrCreate } }
---
apiVersion: v1
kind: Pod
metadata: { name: user-namespace }
spec:
  nodeName: w1
  hostUsers: false
  terminationGracePeriodSeconds: 1
  containers:
    - name: echo
      image: slipway.local/http-echo:1
      imagePullPolicy: Never
