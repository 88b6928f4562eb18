# An iSCSI target on s1, with a disk for each test. After a crash, it stays away for a minute.
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: target }
spec:
  selector: { matchLabels: { app: target } }
  template:
    metadata: { labels: { app: target } }
    spec:
      nodeSelector: { kubernetes.io/hostname: s1 }
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers:
        - name: tgt
          image: tgt:1
          securityContext: { privileged: true }
          readinessProbe: { tcpSocket: { port: 3260 } }
          volumeMounts: [{ name: disks, mountPath: /disks }]
          command:
            - bash
            - -c
            - |
              mkdir -p /var/run/tgtd
              while true; do
                tgtd --foreground --iscsi portal=127.0.0.1:3259 &
                until tgtadm --mode target --op show; do sleep 1; done
                for n in 1 2 3 4; do
                  truncate --size=128M /disks/$n
                  tgtadm --mode target --op new --tid $n --targetname iqn.2026-12.example:$n
                  tgtadm --mode logicalunit --op new --tid $n --lun 1 --backing-store /disks/$n
                  tgtadm --mode target --op bind --tid $n --initiator-address ALL
                done
                # Only now: an initiator gives up on a portal that lacks its target.
                for port in 3261 3260; do tgtadm --mode portal --op new --param portal=10.77.0.10:$port; done
                wait
                sleep 60
              done
      volumes: [{ name: disks, hostPath: { path: /var/disks } }]
---
# Like the pod of a storage driver.
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: driver }
spec:
  selector: { matchLabels: { app: driver } }
  template:
    metadata: { labels: { app: driver } }
    spec:
      nodeSelector: { kubernetes.io/hostname: w1 }
      hostNetwork: true
      hostPID: true
      hostIPC: true
      terminationGracePeriodSeconds: 1
      containers:
        - name: driver
          image: tgt:1
          command: [sleep, infinity]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: root, mountPath: /host, mountPropagation: Bidirectional }
            - { name: dev, mountPath: /dev }
            - { name: iscsi, mountPath: /etc/iscsi }
            - { name: selinux, mountPath: /etc/selinux }
      volumes:
        - { name: root, hostPath: { path: / } }
        - { name: dev, hostPath: { path: /dev } }
        - { name: iscsi, hostPath: { path: /etc/iscsi, type: Directory } }
        - { name: selinux, hostPath: { path: /etc/selinux, type: Directory } }
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: raw }
spec:
  capacity: { storage: 128Mi }
  accessModes: [ReadWriteOnce]
  volumeMode: Block
  iscsi: { targetPortal: 10.77.0.10, iqn: "iqn.2026-12.example:2", lun: 1 }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: raw }
spec:
  storageClassName: ""
  accessModes: [ReadWriteOnce]
  volumeMode: Block
  resources: { requests: { storage: 128Mi } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: writer }
spec:
  selector: { matchLabels: { app: writer } }
  template:
    metadata: { labels: { app: writer } }
    spec:
      nodeSelector: { kubernetes.io/hostname: w1 }
      terminationGracePeriodSeconds: 1
      containers:
        - name: writer
          image: tgt:1
          command: [sleep, infinity]
          volumeMounts: [{ name: files, mountPath: /files }]
          volumeDevices: [{ name: raw, devicePath: /dev/raw }]
      volumes:
        - { name: raw, persistentVolumeClaim: { claimName: raw } }
        - name: files
          iscsi: { targetPortal: 10.77.0.10, iqn: "iqn.2026-12.example:1", lun: 1, fsType: ext4 }
