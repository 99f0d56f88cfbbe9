# The only node of a follower site, see docs/tutorials/quickstart.md.
data-dir: /tmp/regatta/follower
log-level: WARN
site-name: tokyo
replication.leader-address: http://127.0.0.1:8444,http://127.0.0.1:8454,http://127.0.0.1:8464
raft.address: 127.0.0.1:8545
api.address: http://127.0.0.1:8543
replication.address: http://127.0.0.1:8544
rest.address: http://127.0.0.1:8546
