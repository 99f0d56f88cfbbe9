/// A promotion at each step of each operation that takes several. docs/design/storage.md#interrupted-operations has the list.
module Regatta.Scenario.Tests.InterruptionTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Scenario.Tests.FallbackTests
open Regatta.Testing
open Regatta.Testing.Sites

/// The leader site eu, the standby us, and asia. The table `default` has key=old, and had key=secret before.
[<NoComparison>]
type private Sites = { Fleet: Fleet; Eu: Node; Us: Node; Asia: Node }

/// In command lines, @backups, @input and @plan stand for files.
[<NoComparison; NoEquality>]
type private Operation =
    {
        Name: string
        Prepare: string list
        /// Runs the operation, through the leader site's node.
        Run: Sites -> Node -> Task<Outcome>
        /// A command whose output shows whether the operation has taken effect at a site.
        Probe: string
        IsDone: Outcome -> bool
        /// The tables that a forced promotion may have to give up, because the operation creates them.
        Creates: string list
    }

let private expand (sites: Sites) (line: string) =
    let path (text: string) (name: string) = text.Replace($"@{name}", sites.Fleet.Path name)
    List.fold path line [ "backups"; "input"; "plan" ]

let private prints (text: string) (outcome: Outcome) = outcome.Code = 0 && outcome.Output.Contains text
let private lacks (text: string) (outcome: Outcome) = outcome.Code = 0 && not (outcome.Output.Contains text)

let private command (name: string) (line: string) (probe: string) isDone =
    { Name = name
      Prepare = []
      Run = fun sites leader -> leader.Run(expand sites line)
      Probe = probe
      IsDone = isDone
      Creates = [] }

let private after (lines: string list) (operation: Operation) = { operation with Prepare = lines }
let private creating (tables: string list) (operation: Operation) = { operation with Creates = tables }
let private running run (operation: Operation) = { operation with Run = run }

let private backedUp = [ "kv put key new"; "backup create @backups"; "kv put key old" ]
let private staged = [ "release init default --plan @plan" ]
let private drafted = staged @ [ "kv put key new -t default@draft" ]
let private started = drafted @ [ "release start default --yes" ]
let private released = started @ [ "release promote default"; "release promote default" ]
let private rings = [ "default@canary"; "default@world" ]

/// The calls of `migrate start --restart` and `migrate finish`. The command itself needs a real etcd.
let private migrate (_: Sites) (leader: Node) =
    task {
        let imports = V1Ext.Import.ImportClient leader.V1
        let pair = Mvcc.KeyValue(Key = bytes "key", Value = bytes "new", CreateRevision = 2L, ModRevision = 2L, Version = 1L)

        try
            let! earlier = imports.StatusAsync(V1Ext.ImportStatusRequest(Table = "moved"), withTestTimeout ())
            use load = imports.Load(withTestTimeout ())
            let request = V1Ext.ImportLoadRequest(Table = "moved", Source = "etcd", Revision = 2L, Restarts = earlier.Incarnation)
            request.Keys.Add(V1Ext.ImportedKey(Kv = pair))
            do! load.RequestStream.WriteAsync request
            let! _ = load.ResponseStream.MoveNext Threading.CancellationToken.None

            let finish =
                V1Ext.ImportFinishRequest(Table = "moved", Incarnation = load.ResponseStream.Current.Incarnation, Revision = 2L)

            let! _ = imports.FinishAsync(finish, withTestTimeout ())
            return { Code = 0; Output = ""; Errors = "" }
        with :? Grpc.Core.RpcException as error ->
            return { Code = 1; Output = ""; Errors = error.Status.Detail }
    }

let private repair (sites: Sites) (_: Node) =
    task {
        sites.Asia.DestroyTable "default"
        do! sites.Asia.Stop()
        sites.Asia.Launch()
        do! waitForValue "old" [ sites.Asia ]
        return! sites.Asia.Run "kv get key"
    }

let private replace = command "import --replace" "import @input --replace --yes" "kv get key" (prints "new")

let private otherOperations =
    [ command "import --prune" "import @input --prune --yes --max-delete-percent 100" "kv list" (lacks "stale")
      |> after [ "kv put stale 1" ]
      command "backup restore --replace" "backup restore @backups --replace --yes" "kv get key" (prints "new")
      |> after backedUp
      command "backup restore --as" "backup restore @backups --tables default --as copy --yes" "kv get key -t copy" (prints "new")
      |> after backedUp
      |> creating [ "copy" ]
      command "backup create" "backup create @backups" "backup list @backups" (prints "Z")
      command "migrate" "" "kv put other 1 -t moved" (prints "") |> running migrate |> creating [ "moved" ]
      command "table create" "table create young" "kv list -t young" (prints "") |> creating [ "young" ]
      command "table delete" "table delete doomed --yes" "table list" (lacks "doomed") |> after [ "table create doomed" ]
      command "table create after a deletion" "table create again" "kv list -t again" (prints "")
      |> after [ "table create again"; "table delete again --yes" ]
      |> creating [ "again" ]
      command "table purge" "table purge default --through 2 --yes" "kv history key" (lacks "secret")
      command "table repair" "" "kv get key" (prints "old") |> running repair
      command "limit set site-tables" "limit set site-tables asia default --yes" "limit list" (prints "asia")
      |> after [ "table create erased"; "kv put key 1 -t erased" ]
      command "limit set site-tables unlimited" "limit set site-tables asia unlimited --yes" "limit list" (lacks "asia")
      |> after [ "table create erased"; "kv put key 1 -t erased"; "limit set site-tables asia default --yes" ]
      command "site witnesses" "site witnesses eu,us,asia --yes" "site witnesses" (prints "asia")
      command "site promote" "" "kv get key" (prints "old") |> running (fun sites _ -> sites.Asia.Run "site promote")
      command "release init" staged.Head "kv get key -t default@draft" (prints "old") |> creating ("default@draft" :: rings)
      command "release start" "release start default --yes" "kv get key -t default@canary" (prints "new") |> after drafted
      command "release promote" "release promote default" "kv get key" (prints "new") |> after started
      command "release abort" "release abort default" "kv get key -t default@canary" (prints "old") |> after started
      command "release rollback" "release rollback default --now --yes" "kv get key" (prints "old") |> after released
      command "release hotfix" "release hotfix default kill/it on" "kv get kill/it" (prints "on") |> after staged
      command "release remove" "release remove default --yes" "table list --all" (lacks "@") |> after staged
      command "restore of a staged table" "backup restore @backups --tables default --replace --yes" "kv get key" (prints "old")
      |> after (staged @ [ "backup create @backups" ] @ released.Tail)
      |> creating rings ]

let private startSites (fleet: Fleet) (operation: Operation) =
    task {
        let! eu = fleet.Leader(named "eu")
        let! us = fleet.Follower(eu, named "us")
        let! asia = fleet.Follower(eu, named "asia")
        let sites = { Fleet = fleet; Eu = eu; Us = us; Asia = asia }
        if Directory.Exists(fleet.Path "backups") then Directory.Delete(fleet.Path "backups", true)
        File.WriteAllText(fleet.Path "input", """{"key":"key","value":"new"}""")
        let plan = """{ rings: [ { name: canary, sites: [asia], bake: 1h }, { name: world, bake: 1h } ], hotfix-keys: ["kill/"] }"""
        File.WriteAllText(fleet.Path "plan", plan)
        do! runAll eu.Run ("kv put key secret" :: "kv put key old" :: List.map (expand sites) operation.Prepare)
        do! untilPrints "Healthy: 3 sites" (fun () -> eu.Run "status")
        // The follower sites fetch the last changes.
        do! sleep 1000.
        return sites
    }

let private promoteAsPlanned (sites: Sites) (_: Operation) : Task =
    eventually "the planned promotion succeeds" (fun outcome -> outcome.Code = 0) (fun () -> sites.Us.Run "site promote")

/// The leader site is cut off, and goes on with the operation.
let private promoteByForce (sites: Sites) (operation: Operation) : Task =
    task {
        let all = [ sites.Eu; sites.Us; sites.Asia ]
        all |> List.iter _.Link.Close()
        let giveUp = String.concat "," ("none" :: operation.Creates)
        // With witnesses, the promotion needs the vote of asia.
        if operation.Name = "site witnesses" then sites.Asia.Reconnect()
        do! sleep 100.
        do! sites.Us.Run $"site promote --force --yes --give-up-tables {giveUp}" |> succeeds
        all |> List.iter _.Reconnect()
    }

let private isHealthy (status: Outcome) =
    let problems = status.Output.Split '\n' |> Array.filter _.StartsWith("* ", StringComparison.Ordinal)
    status.Code = 0 || (problems.Length > 0 && problems |> Array.forall _.Contains("discarded"))

let private expectNothingHalfDone (sites: Sites) =
    task {
        let revisionsAt (node: Node) = [ for struct (name, store) in node.Simulated.Tables -> name, store.Applied.Revision ]
        let countGroups (node: Node) = node.Simulated.StoredGroupCount
        let state node = Task.FromResult((revisionsAt sites.Us, revisionsAt node, countGroups sites.Us, countGroups node))

        let! limits = sites.Us.Run "limit list" |> output

        for node in [ sites.Eu; sites.Asia ] do
            let isLimited = node = sites.Asia && limits.Contains "asia"

            let agrees (leader: (string * int64) list, follower: (string * int64) list, atLeader, atFollower) =
                let expected = leader |> List.filter (fun (name, _) -> not (isLimited && name = "erased"))
                follower = expected && atLeader = leader.Length && atFollower = atLeader

            do! eventually "a site has the leader site's tables, and no hidden ones" agrees (fun () -> state node)
    }

/// Promotes us when eu and us have applied so many entries of the operation. Returns false if the operation had ended by then.
let private interruptAt (step: int) (isForced: bool) (operation: Operation) (fleet: Fleet) =
    task {
        let! sites = startSites fleet operation
        let reached = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
        let applied = ref 0

        use _counting =
            sites.Eu.Simulated.Site.World.Applied.Subscribe(fun (struct (node, _)) ->
                if node = sites.Eu.Simulated || node = sites.Us.Simulated then applied.Value <- applied.Value + 1
                if applied.Value >= step then reached.TrySetResult() |> ignore)

        let first = operation.Run sites sites.Eu

        let ended =
            task {
                let! _ = first
                do! sleep 2000.
            }

        if step > 0 then
            let! _ = Task.WhenAny(reached.Task, ended)
            ()

        let isInterrupted = not ended.IsCompleted
        do! (if isForced then promoteByForce else promoteAsPlanned) sites operation
        let! outcome = first
        // The operation can itself be a promotion.
        do! promoteAsPlanned sites operation
        do! expectNothingHalfDone sites
        let probe (node: Node) = node.Run(expand sites operation.Probe)
        // A promotion interrupts a release, and a person must then resume it.
        let! _ = sites.Us.Run "release resume default"
        do! sleep 3000.
        let! effect = probe sites.Us

        if outcome.Code = 0 && not isForced then
            do! eventually "an operation that has succeeded is not lost" operation.IsDone (fun () -> probe sites.Us)
        elif not (operation.IsDone effect) then
            do! operation.Run sites sites.Us |> succeeds

        for node in [ sites.Us; sites.Eu; sites.Asia ] do
            do! eventually "the operation has taken effect" operation.IsDone (fun () -> probe node)

        do! eventually "all sites are healthy, except for their surplus writes" isHealthy (fun () -> sites.Us.Run "status")
        do! expectNothingHalfDone sites
        do! sites.Eu.Run "site promote" |> succeeds

        // These fail if the table is not staged, or has no release in progress.
        for line in [ "resume default"; "promote default"; "promote default"; "remove default --yes --discard-draft" ] do
            let! _ = sites.Eu.Run $"release {line}"
            ()

        do! runAll sites.Eu.Run [ replaceWith fleet "later"; "kv put key last"; "table purge default --through 0 --yes --dry-run" ]
        do! waitForValue "last" [ sites.Us; sites.Asia ]
        do! Task.WhenAll(sites.Eu.Stop() :> Task, sites.Us.Stop(), sites.Asia.Stop())
        return isInterrupted
    }

let private atEachStep (operation: Operation) =
    [ for kind, isForced in [ "planned", false; "forced", true ] ->
          onlySimulated $"a {kind} promotion at each step of `{operation.Name}` leaves nothing half done" (fun fleet ->
              task {
                  let mutable step = 0
                  let mutable isInterrupted = true

                  while isInterrupted do
                      Console.WriteLine $"== promotion at step {step}"
                      let! interrupted = interruptAt step isForced operation fleet
                      isInterrupted <- interrupted
                      step <- step + 1
              }) ]

let tests =
    testList "interrupted operations" (atEachStep replace @ List.map Tier.long (List.collect atEachStep otherOperations))
