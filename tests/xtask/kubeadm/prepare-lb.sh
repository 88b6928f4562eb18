# Runs on a booted load balancer. The timeouts and checks are those of kubeadm's "High Availability Considerations".
cat >/etc/haproxy/haproxy.cfg <<END
listen api
    bind :6443
    mode tcp
    balance roundrobin
    retries 1
    option redispatch
    timeout connect 5s
    timeout client 20s
    timeout server 20s
    timeout check 10s
    option httpchk GET /healthz
    default-server check check-ssl verify none
    server cp1 10.77.0.31:6443
    server cp2 10.77.0.32:6443
    server cp3 10.77.0.33:6443
END
[ "$(hostname)" = lb1 ] && state=MASTER priority=101 || state=BACKUP priority=100
cat >/etc/keepalived/keepalived.conf <<END
vrrp_script api {
    script "/usr/bin/curl --silent --insecure --max-time 2 https://localhost:6443/"
    interval 3
    weight -2
    fall 10
    rise 2
}
vrrp_instance api {
    interface vec0
    virtual_router_id 51
    state $state
    priority $priority
    virtual_ipaddress {
        10.77.0.100
    }
    track_script {
        api
    }
}
END
