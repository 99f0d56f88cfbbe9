# Node 3 of the leader site in docs/tutorials/quickstart.md. Each node has its own directory, ID and addresses.
data-dir: /tmp/regatta/node-3
log-level: WARN
site-name: frankfurt
tables.names: [default]
raft:
  node-id: 3
  address: 127.0.0.1:8465
  initial-members:
    1: 127.0.0.1:8445
    2: 127.0.0.1:8455
    3: 127.0.0.1:8465
api.address: http://127.0.0.1:8463
replication.address: http://127.0.0.1:8464
rest.address: http://127.0.0.1:8466
