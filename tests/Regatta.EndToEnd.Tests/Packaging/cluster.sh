# A cluster of Kubernetes with one machine. Source it as root in namespaces of its own (unshare -mnpf --mount-proc), so that it can use the
# default ports, and all its processes and mounts end with the shell. $cluster is an empty directory.
#
#   start_apiserver             etcd and the apiserver, which is enough to validate objects
#   start_machine IMAGE [DNS]   everything else that pods need; IMAGE is an archive for containerd, and DNS resolves outside names
#   remove_pods                 at the end
export KUBECONFIG=$cluster/kubeconfig KUBECACHEDIR=$cluster/cache
address=10.244.0.1

daemon() { "$@" > "$cluster/$1.log" 2>&1 & }

eventually() {
  for _ in {1..600}; do ! "$@" > /dev/null 2>&1 || return 0; sleep 0.2; done
  tail -n 10 "$cluster"/*.log >&2
  "$@"
}

start_apiserver() {
  ip link set lo up
  ip link add pods up type bridge
  ip address add $address/24 dev pods
  openssl genrsa -out "$cluster/key" 2048 2> /dev/null
  echo "secret,admin,1,system:masters" > "$cluster/tokens.csv"
  kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
  kubectl config set-credentials admin --token secret
  kubectl config set-context test --cluster test --user admin
  kubectl config use-context test
  daemon etcd --data-dir "$cluster/etcd"
  daemon kube-apiserver --etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range=10.96.0.0/24 --advertise-address=$address \
    --token-auth-file="$cluster/tokens.csv" --cert-dir="$cluster/certificates" --kubelet-preferred-address-types=InternalIP \
    --service-account-key-file="$cluster/key" --service-account-signing-key-file="$cluster/key" --service-account-issuer=https://kubernetes.default.svc
  eventually kubectl get --raw /readyz
  # The strictest of the Pod Security Standards.
  eventually kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
  define_kind cert-manager.io Certificate
  define_kind monitoring.coreos.com ServiceMonitor
  define_kind monitoring.coreos.com PrometheusRule
  eventually kubectl get certificates,servicemonitors,prometheusrules
}

# define_kind GROUP KIND: lets the cluster store an operator's objects. It checks only their metadata.
define_kind() {
  kubectl create -f - <<EOF
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: ${2,,}s.$1 }
spec:
  group: $1
  scope: Namespaced
  names: { kind: $2, plural: ${2,,}s }
  versions:
    - { name: v1, served: true, storage: true, schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }
EOF
}

# The kubelet writes to fixed directories, and changes settings of the whole kernel unless they have these values.
protect_host() {
  local directory setting
  for directory in /run /var/lib /var/log; do
    mkdir -p "$cluster$directory"
    mount --bind "$cluster$directory" $directory
  done
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" > "$cluster/${setting##*/}"
    mount --bind "$cluster/${setting##*/}" "/proc/sys/${setting%=*}"
  done
}

# import_idle NAME: an image that only waits, and has `cat`. The usual ones would come from the internet.
import_idle() (
  cd "$(mktemp -dp "$cluster")"
  tar -Pchf layer.tar --transform 's,^/,,' /usr/bin/{catatonit,cat} $(ldd /usr/bin/cat | grep -o '/[^ ]*')
  echo "{\"os\": \"linux\", \"architecture\": \"$(dpkg --print-architecture)\",
    \"config\": {\"Entrypoint\": [\"/usr/bin/catatonit\", \"-P\"], \"Env\": [\"PATH=/usr/bin\"]},
    \"rootfs\": {\"type\": \"layers\", \"diff_ids\": [\"sha256:$(sha256sum layer.tar | cut -c-64)\"]}}" > config.json
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"]}]" > manifest.json
  tar -c manifest.json config.json layer.tar | ctr -n k8s.io images import -
)

start_containerd() {
  mkdir "$cluster/cni"
  echo '{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}' > "$cluster/cni/pods.conf"
  cat > "$cluster/containerd.toml" <<EOF
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$cluster/cni" }
EOF
  daemon containerd --config "$cluster/containerd.toml"
  eventually ctr version
  import_idle localhost/pause:1
}

start_kubelet() {
  cat > "$cluster/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: $cluster/plugins
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
failSwapOn: false
evictionHard: { memory.available: 100Mi }
imageGCHighThresholdPercent: 100
EOF
  daemon kubelet --config "$cluster/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip $address --hostname-override machine
  eventually kubectl wait node/machine --for=condition=Ready --timeout=0
}

add_volume() {
  mkdir -p "$cluster/volumes/$1"
  kubectl create -f - <<EOF
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$1 }
spec:
  capacity: { storage: 10Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $cluster/volumes/$1 }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }] } }
EOF
}

start_machine() {
  protect_host
  daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false
  daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
  printf '. {\n  kubernetes cluster.local {\n    kubeconfig %s test\n  }\n  %s\n}\n' "$KUBECONFIG" "${2:+forward . $2}" \
    > "$cluster/Corefile"
  daemon coredns -conf "$cluster/Corefile"
  start_containerd
  ctr -n k8s.io images import --all-platforms "$1"
  start_kubelet
  for number in {1..8}; do add_volume "$number"; done
}

# Control groups would outlast the shell.
remove_pods() {
  kubectl delete statefulsets,deployments --all
  eventually sh -c '[ -z "$(ctr -n k8s.io tasks list -q)" ]'
}
