# Runs in the root directory of the system for control planes and workers. Kubernetes' packages would bring these units.
mkdir -p etc/containerd etc/cni/net.d opt/cni etc/kubernetes/manifests
ln -s /usr/lib/cni opt/cni/bin
echo 'net.ipv4.ip_forward = 1' >etc/sysctl.d/kubernetes.conf
cat >etc/containerd/config.toml <<END
version = 3
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
SystemdCgroup = true
END
cat >etc/systemd/system/containerd.service <<END
[Service]
Type=notify
ExecStart=/usr/bin/containerd
Delegate=yes
KillMode=process
Restart=always
[Install]
WantedBy=multi-user.target
END
cat >etc/systemd/system/kubelet.service <<'END'
[Unit]
After=containerd.service network-online.target
Wants=network-online.target
StartLimitIntervalSec=0
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS \
    --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf
Restart=always
RestartSec=10
[Install]
WantedBy=multi-user.target
END
chroot . systemctl --quiet enable containerd kubelet
