# shellcheck shell=bash
# Lets you practise docs/how-to/checklist.md on one machine. Source this file in Bash, and run `finish` at the end.
#
# Each machine becomes a directory with a log file beside it. The functions below replace the commands that reach or change a machine,
# so nothing is built or installed, and a service is a background job. Prometheus listens on 9090, Alertmanager on 9093, and a stand-in
# for the paging service on 8475. Arguments replace these three ports.
machines=$(mktemp -d "${TMPDIR:-/tmp}/regatta-machines.XXXXXX")
prometheus_port=${1:-9090} alertmanager_port=${2:-9093} pager_port=${3:-8475}
declare -A services
export AWS_EC2_METADATA_DISABLED=true

function src/packaging/build { touch "$1/regatta_practice.deb"; }
sudo() { "$@"; }
apt() { :; }
chgrp() { :; }

# use_machine root@HOST: sets $machine to that machine's directory.
use_machine() {
  machine=$machines/${1#root@}
  mkdir -p "$machine"/etc/{regatta,prometheus}
}

# relocate [FILE]: prints the text, with each system directory moved into $machine.
relocate() { sed -E "s,/(etc|var/lib)/,$machine&,g" "$@"; }

# scp FILE... root@HOST:[DIRECTORY]
scp() {
  local target=${*: -1} machine file
  use_machine "${target%:*}"
  for file in "${@:1:$#-1}"; do relocate "$file" > "$machine/${target#*:}/${file##*/}"; done
}

# ssh root@HOST COMMAND...: runs in this shell, so that services become its jobs.
ssh() {
  local machine
  use_machine "$1"
  eval "$(relocate <<< "${*:2}")"
}

# systemctl stop|start|restart|enable [OPTION...] UNIT...: each verb but the first starts the units.
systemctl() {
  local unit
  for unit in "${@:2}"; do
    case $1:$unit in
      *:-*) ;;
      stop:*) kill "${services[$machine $unit]}" && wait "${services[$machine $unit]}" && unset 'services[$machine $unit]' ;;
      *) run_service "$unit" >> "$machine.log" 2>&1 & services[$machine $unit]=$! ;;
    esac
  done
}

run_service() {
  local etc=$machine/etc role=${1%@node} environment
  case $1 in
    prometheus)
      exec prometheus --config.file="$etc/prometheus/prometheus.yml" --storage.tsdb.path="$machine/metrics" \
        --web.listen-address="127.0.0.1:$prometheus_port" ;;
    prometheus-alertmanager)
      exec prometheus-alertmanager --config.file="$etc/prometheus/alertmanager.yml" --storage.path="$machine/alerts" \
        --web.listen-address="127.0.0.1:$alertmanager_port" --cluster.listen-address= ;;
    *)
      mapfile -t environment < "$(sed -n 's/^EnvironmentFile=//p' "$etc/systemd/system/$role@.service.d/"*.conf)"
      exec env "${environment[@]}" regatta "${role#regatta-}" --config "$etc/regatta/node.yaml" ;;
  esac
}

# finish: stops all services, and deletes the machines.
finish() {
  kill "${services[@]}"
  wait "${services[@]}"
  rm -r "$machines"
}

python3 -u - "$pager_port" > "$machines/pages" 2> /dev/null <<'END_OF_PAGER' &
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


class Pager(BaseHTTPRequestHandler):
    def do_POST(self):
        for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]:
            print(alert["status"], alert["labels"]["alertname"], alert["labels"]["site"])
        self.send_response(200)
        self.end_headers()


HTTPServer(("127.0.0.1", int(sys.argv[1])), Pager).serve_forever()
END_OF_PAGER
services[pager]=$!
