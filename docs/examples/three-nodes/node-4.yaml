# Node 4 of the leader site in docs/how-to/operations.md. It joins the running site and replaces node 3.
data-dir: /tmp/regatta/node-4
log-level: WARN
site-name: frankfurt
raft:
  join: true
  node-id: 4
  address: 127.0.0.1:8475
  initial-members:
    1: 127.0.0.1:8445
    2: 127.0.0.1:8455
    3: 127.0.0.1:8465
    4: 127.0.0.1:8475
api.address: http://127.0.0.1:8473
replication.address: http://127.0.0.1:8474
rest.address: http://127.0.0.1:8476
