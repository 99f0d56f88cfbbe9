/// A caller with rights on some prefixes uses a lease that has many keys.
module Regatta.Scenario.Tests.LeaseRightsTests

open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing.Sites
open Regatta.Testing.Tables

let private keysRead (node: Node) =
    let struct (_, store) = node.Simulated.Tables |> Seq.find (fun (struct (name, _)) -> name = "default")
    (store :?> MemoryTableStore).LeaseKeysRead

let private optionsOf (token: string) =
    let headers = Metadata()
    headers.Add("authorization", $"Bearer {token}")
    CallOptions(headers, deadlineIn testTimeout)

let private attach (node: Node) (token: string) (keys: string list) : Task =
    let txn = Etcd.TxnRequest()

    for key in keys do
        txn.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = bytes key, Lease = 7L)))

    Etcd.KV.KVClient(node.Etcd).TxnAsync(txn, optionsOf token).ResponseAsync

let private callsOf (node: Node) (token: string) : (unit -> Task) list =
    let renewal = V1Ext.LeaseRequest(Table = bytes "default", Id = 7L)
    let question = Etcd.LeaseTimeToLiveRequest(ID = 7L)

    [ fun () -> V1Ext.Leases.LeasesClient(node.V1).RenewAsync(renewal, optionsOf token).ResponseAsync
      fun () -> Etcd.Lease.LeaseClient(node.Etcd).LeaseTimeToLiveAsync(question, optionsOf token).ResponseAsync
      fun () -> attach node token [ "b/0" ] ]

let private manyKeys =
    onlySimulated "a call reads one key of a lease for each allowed prefix, and finds a forbidden key in any gap" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! root = node.Run "access token create root" |> output
            let run (line: string) = node.Run $"{line} --token={root}"
            do! run "access grant root * admin" |> succeeds
            do! runAll run [ for prefix in [ "b/"; "b/1"; "d/" ] -> $"access grant app default read,write --prefix {prefix}" ]
            do! run "access grant app other read,write" |> succeeds
            let! app = run "access token create app" |> output
            let! _ = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = 7L, TTL = 600L), optionsOf app)

            for count in [ 1; 50 ] do
                do!
                    attach
                        node
                        app
                        [ for number in 1..count do
                              yield! [ $"b/{number}"; $"d/{number}" ] ]

                for call in callsOf node app do
                    let before = keysRead node
                    do! call ()
                    Expect.equal (keysRead node - before) 2 $"keys read among {2 * count}"

            for forbidden in [ "a"; "b"; "b0"; "c"; "d0"; "e" ] do
                do! attach node root [ forbidden ]

                for call in callsOf node app do
                    do! call () |> expectStatus StatusCode.PermissionDenied $"a call while the lease has {forbidden}"

                do! run $"kv del {forbidden}" |> succeeds
        })

let tests = testList "leases and rights" [ manyKeys ]
