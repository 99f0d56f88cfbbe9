/// What a node says to changes of its site's nodes. That they work is tested in Regatta.Tables.Tests, and by the commands of docs/how-to/operations.md.
module Regatta.Node.Tests.NodeChangeTests

open Expecto
open Grpc.Core
open Regatta.Protocol.V1Ext

let private tryChange (node: RunningNode) id address =
    task {
        try
            let! _ = node.Clients.Site.ChangeNodeAsync(ChangeNodeRequest(NodeId = id, Address = address))
            return StatusCode.OK, ""
        with :? RpcException as refused ->
            return refused.StatusCode, refused.Status.Detail
    }

let private refuses settings id address code (reason: string) =
    Nodes.using settings (fun node ->
        task {
            let! status, detail = tryChange node id address
            Expect.stringContains detail reason $"{id} {address}"
            Expect.equal status code $"{id} {address}"
            let! nodes = node.Clients.Site.NodesAsync(NodesRequest())

            Expect.equal
                [ for entry in nodes.Nodes -> entry.NodeId, entry.State, entry.Votes ]
                [ 1UL, SiteNode.Types.State.Member, 1u ]
                "as before"
        })

let private raftAddress = [ "raft.address", "127.0.0.1:18445" ]

let tests =
    testList
        "changes of a site's nodes"
        [ for name, settings, id, address, code, reason in
              [ "an id must be there", raftAddress, 0UL, "127.0.0.1:8455", StatusCode.InvalidArgument, "node_id must be from 1 to 63"
                "an address needs a port", raftAddress, 2UL, "127.0.0.1", StatusCode.InvalidArgument, "it must have a port from 1 to 65535"
                "an address is not for all interfaces",
                raftAddress,
                2UL,
                "0.0.0.0:8455",
                StatusCode.InvalidArgument,
                "which means all interfaces"
                "two nodes have two addresses",
                raftAddress,
                2UL,
                "127.0.0.1:18445",
                StatusCode.InvalidArgument,
                "node 1 has the address 127.0.0.1:18445 already"
                "a node must reach the others",
                raftAddress,
                2UL,
                "elsewhere:8445",
                StatusCode.InvalidArgument,
                "node 1 has the address 127.0.0.1:18445, which node 2 at elsewhere:8445 cannot reach: restart node 1 with raft.initial-members=1=HOST:PORT"
                "the port for others needs TLS",
                [ "raft.address", "0.0.0.0:18445"; "raft.initial-members", "1=here:18445" ],
                2UL,
                "elsewhere:8445",
                StatusCode.FailedPrecondition,
                "adding a node would leave a port unprotected; first restart the node that you are connected to with secure settings: raft.address 0.0.0.0:18445 can be reached from other machines, and has no TLS"
                "the only node stays", raftAddress, 1UL, "", StatusCode.FailedPrecondition, "node 1 is the only node of the site"
                "DotNext's engine cannot do it",
                raftAddress @ [ "raft.engine", "dotnext" ],
                2UL,
                "127.0.0.1:18455",
                StatusCode.FailedPrecondition,
                "raft.engine dotnext does not support adding or removing nodes" ] do
              Nodes.test name (fun () -> refuses settings id address code reason) ]
