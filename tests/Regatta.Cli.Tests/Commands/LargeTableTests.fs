/// Commands on tables that are too large for one revision, one page or one timeout. Small limits stand in for large tables.
module LargeTableTests

open System
open System.Text.Json.Nodes
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Running
open Regatta.Client
open Regatta.Node
open Regatta.Node.Options
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Workspace

let private noCancellation = CancellationToken.None
let private text (value: string) = ByteString.CopyFromUtf8 value

/// The node deletes at most 4,096 keys at once. Its table has a, k/0000 to k/4999, and z.
let private smallNode name (body: Shell -> RegattaClient -> unit) =
    testCase name (fun () ->
        use fleet = Sites.Fleet.Real Sites.InProcess

        let settings =
            [ for port in [ "api"; "rest"; "replication" ] -> $"{port}.address", "http://127.0.0.1:0"
              yield "site-name", "lab"
              yield! [ "data-dir", fleet.Path "data"; "tables.names", "default,empty"; "disk.low-water-bytes", "0" ] ]

        let defaults = NodeOptions(HeapBytes = (4L <<< 20), MaxKeysToEnableStaging = 5001L, IsDevelopmentSite = true)
        let options = OptionCatalog.Apply(defaults, dict settings).Options

        let reloadable = Startup.ReloadableSettings LogLevel.None

        let node =
            wait (RegattaNode.StartAsync(nonNull options, reloadable, NullLoggerFactory.Instance, TimeProvider.System, noCancellation))

        try
            let shell = Shell(fleet.Path "home", $"127.0.0.1:{node.ApiAddress.Port}")
            use client = ClientCalls.connect Launched.timeout [ shell.Endpoint ]

            for keys in List.chunkBySize 250 ("a" :: "z" :: List.init 5000 (sprintf "k/%04d")) do
                let txn = TxnRequest(Table = ClientCalls.table)
                txn.Success.AddRange [ for key in keys -> RequestOp(RequestPut = RequestOp.Types.Put(Key = text key, Value = text "1")) ]
                wait (client.Kv.TxnAsync(txn, noCancellation)) |> ignore

            body shell client
        finally
            wait (task { do! node.StopAsync() }))

let private deleteLimit =
    smallNode "the range deletes of a transaction are limited together, and overlaps count once" (fun _ client ->
        let delete ranges =
            let txn = TxnRequest(Table = ClientCalls.table)

            for first, after in ranges do
                let range = RequestOp.Types.DeleteRange(Key = text first, RangeEnd = text after, Count = true)
                txn.Success.Add(RequestOp(RequestDeleteRange = range))

            (wait (client.Kv.TxnAsync(txn, noCancellation))).Responses |> Seq.sumBy _.ResponseDeleteRange.Deleted

        Expect.throwsT<RegattaException> (fun () -> delete [ "k/2000", "k/4097"; "k/", "k/2000" ] |> ignore) "one key too many"
        Expect.equal (delete [ "k/1000", "k/4096"; "k/", "k/3000"; "k/1", "k/2" ]) 4096L "deleted keys")

let private deleteInParts =
    smallNode "kv del deletes a range that is too large in parts, but only after a second confirmation" (fun shell _ ->
        let code, errors = shell.Confirm("kv del --prefix k/", ignore, "default")
        Expect.stringContains errors "this is not atomic" "the second plan"
        Expect.equal code ExitCode.Failed "the exit code without a second answer"
        Expect.stringContains (shell.Output(0, "kv del --prefix k/ --yes")) "deleted 5000" "the reply"
        Expect.equal shell.Keys "a=1 z=1" "the keys around the range")

let private deleteAfterReplace =
    smallNode "kv del deletes nothing from a table that was replaced after its plan" (fun shell _ ->
        shell.Write [ "feed", """{"key":"k/1","value":"new"}""" ]
        let replace () = shell.Do "import ~/feed --replace --yes --max-delete-percent 100"
        let code, errors = shell.Confirm("kv del --prefix k/", replace, "default")
        Expect.stringContains errors "was recreated, restored or recovered" "the error"
        Expect.equal (code, shell.Keys) (ExitCode.Failed, "k/1=new") "the exit code and the table")

let private staging =
    smallNode "release init refuses a table with too many keys" (fun shell _ ->
        shell.Write [ "plan.yaml", "rings: [{ name: canary, sites: [lab] }, { name: world }]" ]
        shell.ExpectFailure(ExitCode.Failed, "release init default --plan ~/plan.yaml", "too large for staged releases")
        List.iter shell.Do [ "kv del a"; "release init default --plan ~/plan.yaml" ])

let private batches =
    smallNode "diff prints several batches of changes as one JSON document, also from a past revision" (fun shell _ ->
        let keys line = [ for row in (nonNull (JsonNode.Parse(shell.Output(1, line)))).AsArray() -> string ((nonNull row)["key"]) ]
        let expected = List.init 5000 (sprintf "k/%04d")
        Expect.equal (keys "diff --to-table empty --prefix k/ -o json") expected "the latest keys"
        List.iter shell.Do [ "kv del k/0000"; "kv del k/4999"; "kv put k/2500 2"; "kv put k/2500x 1" ]
        Expect.equal (keys "diff --from-revision 21 --to-table empty --prefix k/ -o json") expected "the earlier keys"
        Expect.equal (keys "diff --from-revision 24 --to-revision 22 -o json") [ "k/2500"; "k/4999" ] "backwards"
        Expect.equal (shell.Output(0, "diff --from-revision 25 -o json")) "[]\n" "no changes")

let private tooManyFiles =
    testTask "apply, sync and export --dir stop reading when a folder has too many keys, and diff reads on" {
        let! (site: FakeSite.Site) = FakeSite.start ()
        use fleet = Sites.Fleet.Real Sites.InProcess
        site.State.PageRows <- 50_000

        for number in 0..250_000 do
            site.State.Put(text (string number), ByteString.Empty) |> ignore

        let shell = Shell(fleet.Path "home", site.Endpoint)
        shell.Write [ "in.yaml", "a: 1" ]
        shell.ExpectFailure(ExitCode.Failed, "diff ~/in.yaml", "ignoring 250001 keys not in")

        for line in [ "apply ~/in.yaml --yes"; "export --dir ~/out"; "sync ~/synced" ] do
            shell.ExpectFailure(ExitCode.Failed, line, "has more than 250000 keys")

        do! site.Stop()
    }

let private timeouts =
    testTask "table hash has a deadline of days, unless the user sets a timeout" {
        let! (site: FakeSite.Site) = FakeSite.start ()
        // By this clock, a deadline of less than a day has passed before the call starts.
        let clock = FakeTimeProvider(DateTimeOffset.UtcNow.AddDays -1.0)

        for variable, option, code in [ "", [], 0; "", [ "--timeout"; "5s" ], ExitCode.Unreachable; "1h", [], ExitCode.Unreachable ] do
            let setup =
                { Run.defaultSetup with
                    Clock = clock
                    Environment = [ "REGATTA_ENDPOINTS", site.Endpoint; "REGATTA_TIMEOUT", variable ] }

            let! (result: Run.Result) = Run.withSetup setup ([ "table"; "hash"; "default" ] @ option)
            Expect.equal result.Code code $"{variable} {option}: {result.Errors}"

        do! site.Stop()
    }

let private purge =
    testTask "table purge waits for as long as a node rewrites files, unless --wait-timeout is set" {
        let! (site: FakeSite.Site) = FakeSite.start ()

        for isInProgress, option, code in [ true, [], 0; false, [], ExitCode.Applied; true, [ "--wait-timeout"; "30s" ], ExitCode.Applied ] do
            let clock = FakeTimeProvider DateTimeOffset.UtcNow
            site.State.Calls.Clear()
            site.State.Remnants <- [ Remnant(IsInProgress = isInProgress) ]

            site.State.Fault <-
                fun _ _ ->
                    clock.Advance(TimeSpan.FromMinutes 1.0)
                    if site.State.Calls.Count = 4 then site.State.Remnants <- []
                    Task.CompletedTask

            // Only the timestamps jump.
            let jumping =
                { new TimeProvider() with
                    member _.GetTimestamp() = clock.GetTimestamp()
                    member _.TimestampFrequency = clock.TimestampFrequency }

            let setup =
                { Run.defaultSetup with
                    Clock = jumping
                    Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ] }

            let! (result: Run.Result) = Run.withSetup setup ([ "table"; "purge"; "default"; "--yes" ] @ option)
            Expect.equal result.Code code $"{isInProgress} {option}: {result.Errors}"

        do! site.Stop()
    }

let tests =
    testList "large tables" [ deleteLimit; deleteInParts; deleteAfterReplace; staging; batches; Tier.medium tooManyFiles; timeouts; purge ]
