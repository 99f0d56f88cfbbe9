# The clusters eu, us and asia, and the network between them. Source it after cluster.sh. All clusters use the same private addresses,
# and each has its own DNS, so their pods reach each other only through load balancers.
#
#   start_regions IMAGE       also creates a kubectl context for each
#   start_object_store FILE   with the bucket `backups`; FILE gets the variables for its clients
#   scrape SITE               prints metrics, fetched with the settings of the site's ServiceMonitor
#   disconnect NAME           drops all packets between that cluster and the others, until `reconnect`
#   stop_regions              at the end
region_script=$(realpath "$(dirname "${BASH_SOURCE[0]}")/region.sh")
declare -A region_jobs

start_internet() {
  mount -t tmpfs none /run
  ip link set lo up
  ip link add internet up type bridge
  ip address add 192.0.2.1/24 dev internet
  echo 1 > /proc/sys/net/ipv4/ip_forward
  touch "$cluster/hosts"
  printf 'example.com {\n  hosts %s {\n    reload 1s\n  }\n}\n' "$cluster/hosts" > "$cluster/Corefile"
  daemon coredns -conf "$cluster/Corefile"
  echo 'nameserver 192.0.2.1' > "$cluster/resolv.conf"
  mount --bind "$cluster/resolv.conf" /etc/resolv.conf
}

start_regions() {
  local name number=10
  start_internet
  kubectl config set-credentials admin --token secret
  for name in eu us asia; do
    number=$((number + 1))
    mkdir "$cluster/$name"
    ip netns add $name
    ip link add name $name up master internet type veth peer name wan netns $name
    ip route add 198.18.$number.0/24 via 192.0.2.$number
    nsenter --net=/run/netns/$name unshare -mp --kill-child --mount-proc \
      bash "$region_script" "$cluster/$name" $number "$1" > "$cluster/$name.log" 2>&1 &
    region_jobs[$name]=$!
    kubectl config set-cluster $name --server https://192.0.2.$number:6443 --insecure-skip-tls-verify
    kubectl config set-context $name --cluster $name --user admin
  done
  # A cluster ends if a step of its start times out.
  for name in eu us asia; do
    until [ -e "$cluster/$name/started" ]; do
      kill -0 "${region_jobs[$name]}" || { cat "$cluster/$name.log" >&2; return 1; }
      sleep 1
    done
  done
}

start_object_store() {
  mkdir -p "$cluster/objects/backups"
  daemon rclone serve s3 "$cluster/objects" --addr 192.0.2.1:9000 --auth-key regatta,secret
  printf 'AWS_%s\n' ENDPOINT_URL=http://192.0.2.1:9000 REGION=us-east-1 ACCESS_KEY_ID=regatta SECRET_ACCESS_KEY=secret > "$1"
  eventually curl http://192.0.2.1:9000
}

scrape() {
  local site=$1 endpoint
  endpoint=$(kubectl --context "$site" get servicemonitor "$site-regatta" -o jsonpath='{.spec.endpoints[0]}')
  field() { jq -r "$1" <<< "$endpoint"; }
  secret() { kubectl --context "$site" get secret "$(field "$1.name")" -o json | jq -r ".data[\"$(field "$1.key")\"] | @base64d"; }
  secret .tlsConfig.ca.secret > "$cluster/scrape.crt"
  curl -fsS --cacert "$cluster/scrape.crt" --oauth2-bearer "$(secret .authorization.credentials)" \
    --connect-to "::api.$site.example.com:8446" "$(field .scheme)://$(field .tlsConfig.serverName)$(field .path)"
}

disconnect() {
  nft -f - <<EOF
table bridge outage {
  chain inbound { type filter hook prerouting priority 0; iifname $1 ip daddr != 192.0.2.1 drop; }
  chain outbound { type filter hook postrouting priority 0; oifname $1 ip saddr != 192.0.2.1 drop; }
}
EOF
}

reconnect() { nft delete table bridge outage; }

stop_regions() {
  touch "$cluster"/{eu,us,asia}/stop
  wait "${region_jobs[@]}"
}
