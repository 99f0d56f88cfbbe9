# Starts a site of three nodes for rehearsing the procedures of docs/how-to/operations.md, and writes the key `color`.
# Source this file in Bash, from the root of the repository.
declare -A pids

# start NODE [OPTION...]: runs node 1, 2, 3 or 4, or the node `follower`, in the background.
start() {
  local role=leader file=node-$1
  if [ "$1" = follower ]; then role=follower file=follower; fi
  regatta $role --config "docs/examples/three-nodes/$file.yaml" "${@:2}" > "/tmp/regatta/$1.log" 2>&1 &
  pids[$1]=$!
}

# stop NODE...: stops these nodes, and waits until they have exited.
stop() {
  local node
  for node; do kill "${pids[$node]}"; done
  for node; do wait "${pids[$node]}"; unset "pids[$node]"; done
}

# readiness NODE: prints the node's answer to /readyz, and fails if it is not ready.
readiness() {
  local -A ports=([1]=8446 [2]=8456 [3]=8466 [4]=8476 [follower]=8546)
  curl -s --fail-with-body "http://127.0.0.1:${ports[$1]}/readyz"
}

# ready NODE...: waits until these nodes are ready.
ready() {
  local node
  for node; do until readiness "$node" > /dev/null; do sleep 0.2; done; done
}

# damage NODE...: restarts these nodes with truncated table files, and waits until they have noticed.
damage() {
  local node
  stop "$@"
  for node; do truncate -s 100 "/tmp/regatta/node-$node"/tables/1000*/*/*.sst; start "$node"; done
  for node; do until readiness "$node" | grep -E "cannot be opened|^ready"; do sleep 0.2; done; done
}

# finish: stops the remaining nodes, and deletes their data.
finish() {
  kill "${pids[@]}" 2> /dev/null
  wait "${pids[@]}" 2> /dev/null || true # A node that was removed from the site has already exited.
  pids=()
  rm -r /tmp/regatta
}

mkdir /tmp/regatta || return
regatta site init --config docs/examples/three-nodes/node-1.yaml
start 1; start 2; start 3
ready 1 2 3
regatta kv put color blue
