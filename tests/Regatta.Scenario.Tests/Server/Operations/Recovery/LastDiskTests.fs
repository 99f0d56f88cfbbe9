/// R5: if one disk survives, the data survives. Also the addresses of a site's nodes.
module Regatta.Scenario.Tests.LastDiskTests

open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.Sites

let private withDefault = [ "--tables.names"; "default" ]

let private startAll (nodes: Node list) : Task = Task.WhenAll [ for node in nodes -> node.Start() ]

let private stopAll (nodes: Node list) : Task = Task.WhenAll [ for node in nodes -> node.Stop() ]

let private raft (ports: Ports) = $"127.0.0.1:{ports.Raft}"

let private identity (id: int) (members: (int * Ports) list) =
    [ "--raft.node-id"
      string id
      "--raft.initial-members"
      String.concat "," [ for id, ports in members -> $"{id}={raft ports}" ] ]

/// A node that is alone in its site, at new addresses.
let private singleNode (fleet: Fleet) command id options =
    let ports = Ports.Take()
    fleet.Node(command, ports, identity id [ id, ports ] @ options)

let private expectFailure (fragment: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.notEqual outcome.Code 0 $"exit code of: {outcome.Output}"
        Expect.stringContains outcome.Errors fragment "the error"
    }

let private expectUnavailable (reason: string) (call: Task) =
    task {
        try
            do! call
            failtest $"it is answered, although {reason}"
        with :? RpcException as e ->
            Expect.equal e.StatusCode StatusCode.Unavailable $"{reason}: {e.Status.Detail}"
    }

let private expectPrints (expected: string) (running: Task<Outcome>) =
    task {
        let! text = output running
        Expect.equal text expected "the output"
    }

let private waitForValue (node: Node) (key: string) (value: string) =
    eventually $"{key} is {value}" (fun outcome -> outcome.Output.TrimEnd() = value) (fun () -> node.Run $"kv get {key}")

let private waitForLog (node: Node) (fragment: string) =
    until $"the log has: {fragment}" (fun () -> Task.FromResult(node.Log.Contains fragment))

/// Copies the files of an idle node that runs: what a crash would leave, with writes that only its log has.
/// Even an idle node flushes and compacts, and a copy shows one instant only if no file has changed meanwhile.
let rec private crashImage (node: Node) (target: string) =
    let files () = set [ for file in DirectoryInfo(node.Data).GetFiles("*", SearchOption.AllDirectories) -> file.FullName, file.Length ]

    let isConsistent =
        try
            let before = files ()

            for file, _ in before do
                let copy = Path.Combine(target, Path.GetRelativePath(node.Data, file))
                Directory.CreateDirectory(nonNull (Path.GetDirectoryName copy)) |> ignore
                if Path.GetFileName file <> "lock" then File.Copy(file, copy)

            files () = before
        with :? FileNotFoundException ->
            false

    if not isConsistent then
        if Directory.Exists target then Directory.Delete(target, true)
        crashImage node target

let private withoutMajority =
    onRealNodes "a node that restarts without a majority answers serializable reads, and refuses a forced promotion" (fun fleet ->
        task {
            let site = fleet.Site("leader", 3, withDefault)
            let last = site[2]
            do! startAll site
            do! last.Run "table create unwritten" |> succeeds
            let! _ = last.Put("a", "1")
            do! stopAll [ site[0]; site[1] ]
            do! last.Run "site promote --force" |> expectFailure "could not reach a majority"
            do! last.Stop()

            last.Launch()
            do! waitForValue last "a" "1"
            // The port for etcd's clients opens after the others.
            do! last.WaitForRevision 1L

            let! etcd =
                Etcd.KV.KVClient(last.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a", Serializable = true), withTestTimeout ())

            Expect.equal etcd.Kvs[0].Value (bytes "1") "through etcd's API"

            let read table bound =
                let request = V1.RangeRequest(Table = bytes table, Key = bytes "a", MaxStalenessMs = bound)
                V1.KV.KVClient(last.V1).RangeAsync(request, withTestTimeout ()).ResponseAsync

            do! read "default" 3_600_000UL |> expectUnavailable "an unknown staleness meets no bound"
            do! read "unwritten" 0UL |> expectUnavailable "the node cannot know that the table is still empty"
            let! isReady = last.IsReady()
            Expect.isFalse isReady "ready"

            // A dry run leaves the directory a member of its site, and the node completes its start with the majority.
            do! regatta $"site recover --data-dir {site[0].Data} --dry-run" |> succeeds
            do! site[0].Start()
            do! last.WaitForReady()
            do! last.Run "table create later" |> succeeds
            do! last.Run "kv put -t unwritten a 2" |> succeeds
        })

let private lastNode =
    onRealNodes "site recover brings a leader site back from one of three disks, and the lost nodes cannot join it" (fun fleet ->
        task {
            let site = fleet.Site("leader", 3, withDefault)
            do! startAll site
            let! before = site[0].Put("a", "1")
            do! site[0].Run "table create gone" |> succeeds
            do! site[0].Run "kv put -t gone a 1" |> succeeds
            let survivor = singleNode fleet "leader" 1 withDefault
            crashImage site[0] survivor.Data
            let groups = DirectoryInfo(Path.Combine(survivor.Data, "tables")).GetDirectories()
            (groups |> Array.maxBy (fun group -> int64 group.Name)).Delete true
            let! lost = site[0].Put("a", "lost")
            do! regatta $"site recover --data-dir {site[0].Data} --yes" |> expectFailure "is in use"
            do! stopAll site

            let recover = $"site recover --data-dir {survivor.Data}"
            let! plan = regatta $"{recover} --dry-run" |> output
            Expect.stringContains plan $"table default: this disk has it up to revision {before}" "what only the log has counts"
            Expect.stringContains plan "table gone: MISSING" "a table whose files are lost"
            do! regatta recover |> expectFailure "--yes"
            let backups = fleet.Path "backups"
            do! regatta $"backup create {backups} --data-dir {survivor.Data}" |> expectFailure "table 'gone' is missing"

            let ofDefault = (groups |> Array.sortByDescending (fun group -> int64 group.Name))[1]

            for state in ofDefault.GetDirectories() do
                File.WriteAllText(Path.Combine(state.FullName, "diverged"), "")

            let! plan = regatta $"{recover} --dry-run" |> output
            Expect.stringContains plan "table default: DIVERGED" "a state that differs from its Raft leader's"
            Expect.stringContains plan "the right `promote`" "what the certificate needs"
            do! regatta $"backup create {backups} --data-dir {survivor.Data}" |> expectFailure "table 'default' has diverged"
            do! regatta $"backup create {backups} --data-dir {survivor.Data} --tables default" |> succeeds

            // As after a crash of the command.
            using (NodeDirectory.OpenStopped survivor.Data) _.BeginSiteRecover()
            survivor.Launch()
            do! waitForLog survivor "`regatta site recover` was interrupted"
            do! survivor.Stop()
            do! regatta $"{recover} --yes" |> succeeds
            do! regatta $"{recover} --yes" |> succeeds

            survivor.Launch()
            do! waitForLog survivor "--give-up-tables gone"
            do! survivor.Run "kv get -t gone a" |> expectFailure "has not been replicated"
            do! survivor.Run "site promote --force --give-up-tables gone --yes" |> succeeds
            do! survivor.WaitForReady()
            do! survivor.Run "kv get a" |> expectPrints "1"
            let! after = survivor.Put("a", "2")
            Expect.isGreaterThan after lost "no revision is used twice"
            do! survivor.Run $"backup restore {backups} --tables default --as before" |> succeeds
            do! survivor.Run "kv get -t before a" |> expectPrints "1"

            // The former node 2 has the right id and address, and is refused.
            do! survivor.Run $"node add 2={raft site[1].Ports}" |> succeeds
            site[1].Launch()
            do! waitForLog site[1] "It does not know the key of this site"
            do! site[1].Stop()
            do! survivor.Run "node remove 2 --yes" |> succeeds

            let ports = Ports.Take()
            let added = fleet.Node("leader", ports, "--raft.join=true" :: identity 4 [ 1, survivor.Ports; 4, ports ])
            do! survivor.Run $"node add 4={raft ports}" |> succeeds
            do! added.Start()
            let! _ = added.Put("b", "3")
            do! added.Run "kv get a" |> expectPrints "2"
        })

let private withOtherSites =
    onRealNodes "site recover keeps a follower site a follower, and a leader site takes what other sites have" (fun fleet ->
        task {
            let! other = fleet.Leader()
            // Without a name, the lost nodes of the first recovery would count as a silent standby in the second.
            let follows = named "us" @ [ "--replication.leader-address"; other.Link.Address ]
            let site = fleet.Site("follower", 3, follows)
            do! startAll site
            let! _ = site[2].Put("a", "1")
            do! stopAll site
            let follower = singleNode fleet "follower" 3 follows
            Directory.Move(site[2].Data, follower.Data)
            let! plan = regatta $"site recover --data-dir {follower.Data} --yes"
            Expect.stringContains plan.Errors "according to this disk, this is a follower site" "the plan"
            Expect.stringContains plan.Errors "regatta site promote --force" "what to do if the site was promoted"
            do! follower.Start()
            let! first = other.Put("a", "2")
            let! second = follower.Put("a", "3")
            Expect.equal second (first + 1L) "the leader site is the same, and so is its history"

            // In a later epoch only the site that it names can apply the writes in the log.
            do! follower.Run "site promote" |> succeeds
            let! _ = follower.Put("in-log", "4")
            let survivor = singleNode fleet "follower" 3 follows
            crashImage follower survivor.Data
            let! replicated = follower.Put("elsewhere", "5")
            do! other.WaitForRevision replicated
            do! follower.Stop()
            let! plan = regatta $"site recover --data-dir {survivor.Data} --yes"
            Expect.stringContains plan.Errors other.Link.Address "where a better copy is"
            Expect.stringContains plan.Errors $"up to revision {replicated - 1L}" "what the disk has"
            do! survivor.Start()
            do! survivor.Run "kv get in-log" |> expectPrints "4"
            do! survivor.Run "kv get elsewhere" |> expectPrints "5"
            let! _ = survivor.Put("a", "6")
            do! waitForValue other "a" "6"

            // The former leader site returns, and follows.
            do! follower.Start()
            do! waitForValue follower "a" "6"
        })

let private addresses =
    onRealNodes "a running node keeps its address, and a site starts at new addresses after a node was replaced" (fun fleet ->
        task {
            let site = fleet.Site("leader", 3, withDefault)
            do! startAll site
            let! _ = site[0].Put("a", "1")
            do! site[0].Run "node add 2=127.0.0.1:1" |> expectFailure "node 2 is already a member of this site"
            do! site[0].Run "node add 2=127.0.0.1:1 --replace 2" |> expectFailure "node 2 is running"
            do! site[0].Run "node add 2=127.0.0.1:1 --replace 3" |> expectFailure "node 2 is already a member of this site"
            do! site[0].Run $"node add 2={raft site[1].Ports} --replace 3" |> expectFailure "regatta node remove 3"

            let ports = Ports.Take()
            let fourth = fleet.Node("leader", ports, "--raft.join=true" :: identity 4 [ 1, site[0].Ports; 2, site[1].Ports; 4, ports ])
            fourth.Launch()
            do! site[0].Run $"node add 4={raft ports} --replace 3" |> succeeds
            do! fourth.WaitForReady()
            do! stopAll (fourth :: site)

            let members = [ for id in [ 1; 2; 4 ] -> id, Ports.Take() ]
            let moved = [ for id, ports in members -> fleet.Node("leader", ports, identity id members) ]

            for before, after in List.zip [ site[0]; site[1]; fourth ] moved do
                Directory.Move(before.Data, after.Data)

            do! startAll moved
            let! _ = moved[2].Put("b", "2")
            do! moved[2].Run "kv get a" |> expectPrints "1"

            do!
                until "the list has the new addresses" (fun () ->
                    task {
                        let! listing = moved[0].Run "node list" |> output
                        return members |> List.forall (fun (_, ports) -> listing.Contains(raft ports))
                    })
        })

let tests = testList "last disk" (List.map Tier.medium [ withoutMajority; lastNode; withOtherSites; addresses ])
