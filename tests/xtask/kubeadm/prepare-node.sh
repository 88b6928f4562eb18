# Runs on a booted node, in place of `kubeadm config images pull` and a network plugin.
for image in /images/*.tar; do ctr --namespace k8s.io images import "$image" >/dev/null; done
rm -r /images

# A bridge and static routes: no network plugin needs less time or memory.
own=$(hostname -I | cut -d ' ' -f 1 | cut -d . -f 4)
cat >/etc/cni/net.d/10-bridge.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.$own.0/24"}]]}}]}
END
for other in 31 32 33 41 42; do
    [ $other = "$own" ] || printf '[Route]\nDestination=10.244.%s.0/24\nGateway=10.77.0.%s\n' $other $other
done >>/etc/systemd/network/lab.network
