# Settings of this node; `regatta leader --help` and `regatta follower --help` list all.
# Start it with `systemctl enable --now regatta-leader@node`, or regatta-follower@node for a node of a follower site.
data-dir: /var/lib/regatta
# Created if they do not exist. Not on nodes of a follower site, which has the tables of its leader site.
tables.names: [default]

# As it is, only programs on this machine can use the node. Others need certificates, see `regatta certs create`:
# api.address: https://0.0.0.0:8443
# tls.cert: /etc/regatta/node.crt
# tls.key: /etc/regatta/node.key
# tls.ca: /etc/regatta/ca.crt
