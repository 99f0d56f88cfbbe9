/// `regatta table purge`: docs/how-to/emergencies/purge.md. The drills search the nodes' real files.
module Regatta.Scenario.Tests.PurgeTests

open System.IO
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.PlacementTests
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private secret = Secrets.create "password"
let private filesWithSecret (node: Node) = Secrets.filesWith secret node.Data
let private expectClean (nodes: Node list) = Expect.equal (List.collect filesWithSecret nodes) [] "files with the secret"
let private untilClean node = eventually "no file has the secret" List.isEmpty (fun () -> Task.FromResult(filesWithSecret node))
let private purge (node: Node) (through: int64) = node.Run $"table purge default --through {through} --yes --wait-timeout 60s"

let private expectRemnants (patterns: string list) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.equal outcome.Code 6 $"exit code, with {outcome}"
        let rows = outcome.Output.Trim().Split('\n')[1..]
        Expect.hasLength rows patterns.Length outcome.Output
        Seq.iter2 (fun row pattern -> Expect.isMatch row pattern "a remnant") rows patterns
    }

let private leakSecret (home: Node) (others: Node list) =
    task {
        let! _ = home.Put("password", secret)
        do! writeAndReplicate home others
    }

let private everywhere =
    onRealNodes "a purge removes a secret from all files of all nodes, also below a relay and at nodes that were offline" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, named "home")
            do! Fleet.Start site
            let home = site.Head
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! edge = startFollowerOf fleet "edge" [ relay ] []
            let all = relay :: edge :: site
            do! leakSecret home all

            // An unfinished backup keeps a snapshot of the table's files.
            use backup = V1Ext.Backup.BackupClient(site[1].V1).Copy(withTestTimeout ())
            do! backup.RequestStream.WriteAsync(V1Ext.CopyRequest(Table = "default"))
            let! _ = backup.ResponseStream.MoveNext CancellationToken.None
            Expect.exists (filesWithSecret site[1]) _.StartsWith("scratch") "a snapshot has the secret"
            Expect.all all (filesWithSecret >> List.exists _.StartsWith("log")) "each Raft log has the secret"

            do! untilPrints "edge" (fun () -> home.Run "site list")
            let! _ = Task.WhenAll [| edge.Stop(); site[2].Stop() |]
            let! replaced = home.Put("password", "harmless")
            let fetched = Directory.CreateDirectory(Path.Combine(home.Data, "snapshots", "10001.staged", "parts"))
            File.WriteAllText(Path.Combine(fetched.FullName, "000009.sst"), secret)
            do! home.Run $"table purge default --through {replaced} --yes --wait-timeout 1ms" |> expectRefusedWith "not complete"
            do! untilClean relay
            let! _ = Task.WhenAll [| edge.Start(upstreams [ relay ]); site[2].Start() |]
            do! purge home replaced |> succeeds
            expectClean all
            do! writeAndReplicate home all
            do! runAll edge.Run [ "kv get password"; "kv put after 1" ]
            do! home.Run "table hash default" |> succeeds
        })

let private killed =
    onProcesses "a purge under writes completes although a node is killed, and loses no write" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, named "home")
            do! Fleet.Start site
            let home = site.Head
            do! leakSecret home site
            let! replaced = home.Put("password", "harmless")
            let purging, written = purge home replaced, ResizeArray()

            let write () =
                task {
                    let! put = home.Run $"kv put key-{written.Count} 1"
                    if put.Code = 0 then written.Add $"kv get key-{written.Count}"
                    let! history = site[2].Run "kv history password"
                    return not (history.Output.Contains secret[..15])
                }

            do! until "the node has begun its purge" write
            do! site[2].Stop()
            site[2].Launch()

            while not purging.IsCompleted do
                do! write () :> Task

            do! site[2].WaitForReady()
            do! purge home replaced |> succeeds
            expectClean site
            do! runAll site[2].Run ("table hash default" :: List.ofSeq written)
        })

let private takenAndDeleted =
    onRealNodes "a table that is taken from a site, or deleted, leaves all files without a purge command" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! edge = fleet.Follower(home, named "edge")
            do! leakSecret home [ edge ]
            Expect.isNonEmpty (filesWithSecret edge) "files with the secret"
            do! runAll home.Run [ "table create other"; "limit set site-tables edge other --yes" ]
            do! untilClean edge
            do! purge home 0L |> succeeds
            Expect.isNonEmpty (filesWithSecret home) "files with the secret"
            do! home.Run "table delete default --yes" |> succeeds
            do! untilClean home
            do! home.Run "table purge default --yes --wait-timeout 60s" |> succeeds
        })

let private stolenDisk =
    onRealNodes "a disk has neither tokens nor tables of other sites, and the audit log has what an administrator did" (fun fleet ->
        task {
            let audit = fleet.Path "audit"
            let! home = fleet.Leader(named "home" @ [ "--audit.file"; audit ])
            let! token = home.Run "access token create owner-of-the-token" |> output
            let! _ = home.Put("password", secret)
            do! runAll home.Run [ "table create other"; "limit set site-tables edge other --yes" ]
            let! edge = fleet.Follower(home, named "edge")
            Expect.isNonEmpty (filesWithSecret home) "files with the secret"
            expectClean [ edge ]

            for node in [ home; edge ] do
                Expect.isEmpty (Secrets.filesWith token[token.Length - 40 ..] node.Data) "files with the token"

            Expect.exists (OpenFiles.lines audit) _.Contains("owner-of-the-token") "the audit log"
        })

let private staged =
    onRealNodes "a purge refuses a staged table, and after release remove it clears the draft, the rings and old releases" (fun fleet ->
        task {
            let! home = fleet.Leader(named "lab")
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]")
            do! runAll home.Run [ $"release init default --plan {plan}"; $"kv put password {secret} -t default@draft" ]
            do! runAll home.Run [ "release start default --yes"; "release abort default"; "kv del password -t default@draft" ]

            for table in [ "default"; "default@canary" ] do
                do! home.Run $"table purge {table} --through 1 --yes" |> expectRefusedWith "release remove default"

            do! home.Run "release remove default --yes" |> succeeds
            let! last = home.Put("any", "")
            do! purge home last |> succeeds
            expectClean [ home ]
        })

let private backups =
    onRealNodes "a purge names the scheduled backups from before it and their files, but no later backup" (fun fleet ->
        task {
            let storage, audit = fleet.Path "backups", fleet.Path "audit"
            let! home = fleet.Leader [ "--backup.storage"; storage; "--audit.file"; audit ]
            do! leakSecret home []
            let! replaced = home.Put("password", "harmless")
            do! home.Run $"backup create {storage}" |> succeeds
            do! purge home replaced |> expectRemnants [ @"1 +backups \d" ]
            Directory.Delete(Path.Combine(storage, "backups"), true)
            do! purge home replaced |> expectRemnants [ "pruned or unfinished backups: files/" ]
            Directory.Delete(Path.Combine(storage, "files"), true)
            do! home.Run $"backup create {storage}" |> succeeds
            do! purge home replaced |> succeeds
            Expect.isEmpty (Secrets.filesWith secret storage) "backups with the secret"
            Expect.exists (OpenFiles.lines audit) _.Contains($"\"through revision {replaced}\"") "the audit log"
        })

let private silence =
    onlySimulated "a purge names a silent node, a silent site and a forgotten site" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let site = fleet.FollowerSite([ home ], 3, named "three")
            do! Fleet.Start site
            let! edge = fleet.Follower(home, named "edge")
            do! leakSecret home (edge :: site)
            do! purge home 1L |> succeeds
            let! _ = Task.WhenAll [| edge.Stop(); site[2].Stop() |]
            do! purge home 2L |> expectRemnants [ "edge .* not confirmed"; "three +3 .* not confirmed" ]
            do! site[2].Start()
            do! home.Run "site forget edge --yes" |> succeeds
            do! purge home 2L |> expectRemnants [ "edge .* forgotten" ]
        })

let private rebuilt =
    onlySimulated "a purge names the former disks of a rebuilt site, and the commands that clear them from the list" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! formerEdge = fleet.Follower(home, named "edge")
            do! leakSecret home [ formerEdge ]
            do! purge home 1L |> succeeds
            do! formerEdge.Stop()
            let! _ = fleet.Follower(home, named "edge")
            let! purgeOutcome = purge home 2L

            let commands =
                [ for regexMatch in Regex.Matches(purgeOutcome.Output, "`regatta (.*?)`") -> $"{regexMatch.Groups[1]} --yes" ]

            Expect.hasLength commands 2 purgeOutcome.Output
            do! runAll home.Run commands
            do! purge home 2L |> succeeds
        })

let private surplus =
    simulated "a purge after a forced promotion names the surplus and leaves it readable" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! standby = fleet.Follower(home, named "standby")
            do! leakSecret home [ standby ]
            do! waitForAddresses standby [ "home" ]
            home.Link.Close()
            let! lostRevision = home.Put("password", "given-up")
            do! home.Stop()
            do! standby.Run "site promote --force --yes" |> succeeds
            do! purge standby lostRevision |> expectRefusedWith "may be back"
            let! replaced = standby.Put("password", "harmless")
            do! standby.Run $"table purge default --through {replaced} --yes --wait-timeout 1ms" |> expectRefusedWith "home"
            do! home.Start()
            do! purge standby replaced |> expectRemnants [ "home +1 +surplus in quarantine/10001" ]
            do! untilPrints "given-up" (fun () -> home.Run "site surplus")
        })

let private readers =
    simulated "a purge needs a confirmed, existing revision, ends reads of the past, and keeps leases and later history" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home
            let! lease = Etcd.Lease.LeaseClient(home.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 600L), withTestTimeout ())
            let! written = home.Put("password", secret)
            let! replaced = home.Put("password", "harmless", lease.ID)
            do! runAll home.Run [ "kv put later first"; "kv put later second"; $"table purge default --through {replaced} --dry-run" ]
            do! home.Run $"table purge default --through {replaced}" |> expectRefusedWith "needs confirmation"
            do! home.Run "table purge default --yes" |> expectRefusedWith "name the last revision"
            do! home.Run "table purge mistyped --yes" |> expectRefusedWith "not found"
            do! purge home 99L |> expectRefusedWith "no revision 99 yet"
            do! purge edge replaced |> expectRefusedWith "leader site"
            do! untilPrints secret[..15] (fun () -> home.Run "kv history password")
            do! purge home replaced |> succeeds
            do! untilPrints $"through revision {replaced}, which was started" (fun () -> home.Run "table purge default --through 1 --yes")

            for node in [ home; edge ] do
                let! history = node.Run "kv history password" |> output
                Expect.isFalse (history.Contains secret[..15]) history
                do! untilPrints "first" (fun () -> node.Run "kv history later")
                let past = Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "password", Revision = written))
                do! past.ResponseAsync |> expectStatus StatusCode.OutOfRange "a read at a purged revision"
                do! node.Run $"kv watch password --from-revision {written}" |> expectRefusedWith "compacted"

            let! _ = Etcd.Lease.LeaseClient(home.Etcd).LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = lease.ID), withTestTimeout ())
            let! gone = home.Run "kv get password"
            Expect.equal gone.Code 3 "the key of a revoked lease is not found"
        })

let tests =
    testList
        "purge"
        [ Tier.medium (TestList([ everywhere; killed; takenAndDeleted; stolenDisk; staged; backups ], Normal))
          silence
          rebuilt
          surplus
          readers ]
