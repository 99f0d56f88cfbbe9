# Configuration for this node. To list all options, run `regatta leader --help-all` or `regatta follower --help-all`.
# To create a leader site, run `regatta site init --config /etc/regatta/node.yaml` once. With TLS, add `--admin NAME`.
# Start the node with `systemctl enable --now regatta-leader@node`. At a follower site, use regatta-follower@node.
data-dir: /var/lib/regatta
# Tables to create if they don't exist. Remove this at a follower site, which gets its tables from the leader site.
tables.names: [default]

# By default, only local clients can connect. To allow remote clients, run `regatta certs create` and set these options:
# api.address: https://0.0.0.0:8443
# tls.cert: /etc/regatta/node.crt
# tls.key: /etc/regatta/node.key
# tls.ca: /etc/regatta/ca.crt
