# Runs in the root directory of each new Debian system.
rm -f etc/hostname etc/resolv.conf
echo 'nameserver 10.77.0.1' >etc/resolv.conf
echo '127.0.0.1 localhost' >etc/hosts
cat >etc/systemd/network/lab.network <<END
[Match]
Name=vec0
[Network]
DHCP=ipv4
KeepConfiguration=yes
END

# Tells the lab when a machine is up, in the words of Slipway's PID 1.
cat >usr/local/sbin/report-up <<'END'
#!/bin/sh
if [ -e /etc/kubernetes/manifests/kube-apiserver.yaml ]; then
    until curl --silent --fail --insecure --max-time 5 https://localhost:6443/readyz; do sleep 2; done
fi
echo "slipway[$(cut -d ' ' -f 1 /proc/uptime)] machine: up" >/dev/console
END
chmod +x usr/local/sbin/report-up
cat >etc/systemd/system/report-up.service <<END
[Unit]
After=ssh.service haproxy.service containerd.service systemd-networkd-wait-online.service
Wants=systemd-networkd-wait-online.service
[Service]
ExecStart=/usr/local/sbin/report-up
[Install]
WantedBy=multi-user.target
END
chroot . systemctl --quiet enable systemd-networkd report-up
# It would hang up the lab's console.
chroot . systemctl --quiet mask getty.target
