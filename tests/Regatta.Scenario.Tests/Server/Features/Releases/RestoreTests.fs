/// No restore turns staging off, replaces a plan or undoes a hotfix, unless the operator runs `release remove` first.
module Regatta.Scenario.Tests.Releases.RestoreTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Client
open Regatta.Protocol
open Regatta.Scenario.Tests.Releases.StepTests
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private turnsOffMessage = "would turn off its staged releases"

let private run (node: Node) = runAll node.Run

/// Expects that a restore and its dry run fail without a change.
let private expectRestoreRefused (node: Node) (text: string) (arguments: string) =
    task {
        for flag in [ "--dry-run"; "--yes" ] do
            let! outcome = node.Run $"backup restore {arguments} --replace {flag}"
            Expect.equal outcome.Code ExitCode.Failed outcome.Errors
            Expect.stringContains outcome.Errors text flag
    }

let private expectStaged (node: Node) = expectRefused "uses staged releases" (node.Put("a", "direct"))

let private beforeInit =
    simulated "a backup from before init changes no table, and both ways in the error work" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader(named "lab")
            do! run node [ "table create app"; "kv put a 0"; $"backup create {location}"; "kv put a 1"; "kv put b 1 -t app" ]
            do! node.Init(twoRings ())
            do! expectRestoreRefused node turnsOffMessage location
            do! expectRestoreRefused node turnsOffMessage $"{location} --tables default"
            do! expectRestoreRefused node turnsOffMessage $"{location} --tables app --as default"
            do! expectRestoreRefused node "`--tables app --as TEMP_TABLE`" $"{location} --tables app --as default"
            do! node.ExpectContent("app", "b=1")
            do! expectStaged node

            do! run node [ $"backup restore {location} --tables default --as old" ]
            let! revert = node.Run "table revert default --like old --yes"
            Expect.stringContains revert.Errors "uses staged releases" "a revert of the table itself"
            do! run node [ "table revert default@draft --like old --yes"; "release start default --yes" ]
            do! expectRings node "a=0" "a=1"

            do! node.Abort()
            do! run node [ "release remove default --discard-draft --yes"; $"backup restore {location} --replace --yes"; "kv put b 2" ]
            do! node.ExpectContent("default", "a=0 b=2")
        })

let private restoreAsGoRegatta (node: Node) (name: string) : Task =
    task {
        let client = Maintenance.Maintenance.MaintenanceClient node.V1
        use backup = client.Backup(Maintenance.BackupRequest(Table = bytes "default"), withTestTimeout ())
        use restore = client.Restore(withTestTimeout ())
        do! restore.RequestStream.WriteAsync(Maintenance.RestoreMessage(Info = Maintenance.RestoreInfo(Table = bytes name)))

        while! backup.ResponseStream.MoveNext() do
            do! restore.RequestStream.WriteAsync(Maintenance.RestoreMessage(Chunk = backup.ResponseStream.Current))

        do! restore.RequestStream.CompleteAsync()
        return! restore.ResponseAsync
    }

let private otherSources =
    simulated "a draft, a ring, another staged table and a backup of Go Regatta cannot replace a staged table" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = startStaged fleet
            do! run node [ "table create other" ]
            let! _ = node.Releases.InitAsync(V1Ext.InitReleasesRequest(Table = "other", Plan = twoRings ()), withTestTimeout ())

            for table in [ "default@draft"; "default@canary"; "other" ] do
                do! run node [ $"backup create {location} --tables {table}" ]
                do! expectRestoreRefused node turnsOffMessage $"{location} --tables {table} --as default"

            do! expectRefused turnsOffMessage (restoreAsGoRegatta node "default")
            do! expectStaged node
        })

let private olderDecision =
    simulated "a backup of a staged table is refused if it lacks a hotfix or has another plan" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = startStaged fleet
            do! node.Hotfix("kill/x", "on")
            do! node.Hotfix("kill/y", "off")
            do! run node [ $"backup create {location}" ]
            do! node.Release("a", "2")
            do! run node [ $"backup restore {location} --replace --dry-run" ]
            do! node.Abort()

            do! node.Hotfix("kill/y", "on")
            do! expectRestoreRefused node "would undo the hotfix of 'kill/y';" location
            do! node.Init(planOf [ "canary", [ "lab"; "edge" ]; "world", [] ])
            do! expectRestoreRefused node "would replace its release plan and undo" location
            do! node.ExpectContent("default", "a=1 kill/x=on kill/y=on")

            do! run node [ "release remove default --discard-draft --yes"; $"backup restore {location} --replace --yes" ]
            do! node.WaitForContent("default", "a=1 kill/x=on kill/y=off")
            do! expectStaged node
        })

/// Restores a copy of the table, and takes a step when the node asks for the first file. Returns the restore's error.
let private restoreInterruptedBy (node: Node) (step: unit -> Task) =
    task {
        use client = newClient (LongTimeouts.options $"127.0.0.1:{node.Ports.Clients}")
        use! copy = client.Backups.CopyAsync("default", CancellationToken.None)
        let once = lazy (step ())

        let read part token =
            task {
                do! once.Value
                return! copy.ReadAsync(part, token)
            }

        try
            let table = V1Ext.RestoreTable(Name = "default", Replace = true, Files = copy.Files)
            let! _ = client.Backups.RestoreAsync(table, Func<_, _, _> read, CancellationToken.None)
            return "none"
        with :? RegattaException as e ->
            return e.Message
    }

let private races =
    simulated "a restore fails if the table is staged or hotfixed while it runs" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let! _ = node.Put("a", "1")
            // The node copies the draft only after the restore has ended.
            let init = lazy (node.Init(twoRings ()))

            let hasPlan () =
                task {
                    let! put = node.Run "kv put a 1"
                    return init.Value.IsCompleted || put.Errors.Contains "uses staged releases"
                }

            let! error = restoreInterruptedBy node (fun () -> until "the plan is committed" hasPlan)
            Expect.stringContains error turnsOffMessage "during init"
            do! init.Value

            let! error = restoreInterruptedBy node (fun () -> node.Hotfix("kill/x", "on"))
            Expect.stringContains error "cancelled by a concurrent operation" "during a hotfix"
            do! node.ExpectContent("default", "a=1 kill/x=on")
        })

let private startDuringRestore =
    simulated "no release starts while its table is restored" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let! _ = node.Put("a", "1")
            do! node.Init(twoRings ())
            do! run node [ "kv put a 2 -t default@draft" ]
            let start = lazy (node.Run "release start default --yes")
            let! error = restoreInterruptedBy node (fun () -> start.Value)
            Expect.equal error "none" "the restore"
            let! refused = start.Value
            Expect.stringContains refused.Errors "is being restored or replaced" "the start"
        })

let private orphanDraft =
    simulated "no copy of another table becomes the draft or a ring of a table that is not staged" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader(named "lab")
            do! run node [ "kv put a 0"; $"backup create {location}" ]
            let! before = output (node.Run "table list -o simple")

            for table in [ "default"; "missing" ] do
                let reason = $"table '{table}' does not use staged releases"
                do! expectRestoreRefused node reason $"{location} --as {table}@draft"
                do! expectRefused reason (restoreAsGoRegatta node $"{table}@draft")
                do! expectRestoreRefused node "reserved for staged releases" $"{location} --as {table}@canary"

            let! after = output (node.Run "table list -o simple")
            Expect.equal after before "the tables"

            do! run node [ "kv put a 1" ]
            do! node.Init(twoRings ())
            do! run node [ $"backup restore {location} --as default@draft --replace --yes" ]
            do! node.ExpectContent("default@draft", "a=0")
        })

let private ownDraft =
    simulated "a draft is restored under its own name before its table, and under another name after it" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = startStaged fleet
            do! run node [ $"backup create {location}" ]

            for first, second in [ "default@draft", "default"; "default", "default --as default@draft" ] do
                let! rebuilt = fleet.Leader(named "lab")
                do! run rebuilt [ $"backup restore {location} --replace --dry-run" ]
                do! run rebuilt [ for tables in [ first; second ] -> $"backup restore {location} --tables {tables} --replace --yes" ]
                do! rebuilt.ExpectContent("default@draft", "a=1")
                do! expectStaged rebuilt
        })

let private leasesInDraft =
    simulated "a table with leases does not become a draft, and the way in the error works" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = startStaged fleet
            do! run node [ "table create app"; "kv put a 2 -t app"; "kv put b 2 -t app --ttl 1h"; $"backup create {location}" ]
            do! expectRestoreRefused node "the backup has leases" $"{location} --tables app --as default@draft"
            do! node.ExpectContent("default@draft", "a=1")

            do! run node [ $"backup restore {location} --tables app --as old"; "table revert default@draft --like old --yes" ]
            do! node.ExpectContent("default@draft", "a=2")
        })

let private renamedCopy =
    simulated "a staged table that is restored under another name takes writes at once, also after a promotion" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = startStaged fleet
            do! run node [ $"backup create {location}"; "site promote --force --yes --bump-revision 1" ]
            do! run node [ $"backup restore {location} --tables default --as copy"; "kv put b 2 -t copy" ]
            do! node.ExpectContent("copy", "a=1 b=2")
        })

let tests =
    testList
        "restore onto a staged table"
        [ beforeInit
          otherSources
          olderDecision
          races
          startDuringRestore
          orphanDraft
          ownDraft
          leasesInDraft
          renamedCopy ]
