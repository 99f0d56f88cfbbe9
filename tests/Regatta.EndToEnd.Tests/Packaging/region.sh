# One cluster of regions.sh, in namespaces of its own. Runs until $cluster/stop exists.
#
#   region.sh DIRECTORY NUMBER IMAGE
set -e
cluster=$1 region=$2
. "$(dirname "$0")/cluster.sh"

# Stands in for a cloud and for ExternalDNS: gives each load balancer an address, which kube-proxy then serves, and publishes its name.
load_balancers() {
  local fields='{.spec.type} {.metadata.name} {.spec.clusterIP} {.metadata.annotations.external-dns\.kubernetes\.io/hostname}'
  kubectl get services --watch -o jsonpath="$fields"'{"\n"}' | while read -r type name internal host; do
    public=198.18.$region.${internal##*.}
    if [ "$type" = LoadBalancer ] && ! grep -qFx "$public $host" "$cluster/../hosts"; then
      kubectl patch service "$name" --subresource status -p "status: { loadBalancer: { ingress: [{ ip: $public }] } }"
      echo "$public $host" >> "$cluster/../hosts"
    fi
  done
}

ip address add "192.0.2.$region/24" dev wan
ip link set wan up
ip route add default via 192.0.2.1
nft 'add table outbound; add chain outbound nat { type nat hook postrouting priority 101; }; add rule outbound nat oif wan masquerade'
start_apiserver
start_machine "$3" 192.0.2.1
import_idle registry.example.com/web:1
# The size of the connection table is a setting of the whole kernel.
daemon kube-proxy --kubeconfig "$KUBECONFIG" --hostname-override machine --proxy-mode nftables --masquerade-all \
  --conntrack-max-per-core 0 --oom-score-adj 0
daemon load_balancers
touch "$cluster/started"
until [ -e "$cluster/stop" ]; do sleep 1; done
remove_pods
