/// How `regatta status` and `regatta table list` print a health check. Regatta.Scenario.Tests runs them against real faults.
module StatusTests

open System
open System.IO
open System.Text.Json.Nodes
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Running
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open FakeSite
open CommandOutput

type private Kind = HealthFinding.Types.Kind
type private Verdict = HealthResponse.Types.Verdict

let private follower (name: string) (kinds: Kind list) =
    let site =
        SiteReport(Name = name, Endpoint = $"{name}:8443", AgeMs = 14_000UL, StalenessMs = 14_228UL, Nodes = 1u, NodesConnected = 1u)

    site.Findings.AddRange [ for kind in kinds -> HealthFinding(Kind = kind, Message = "it is down", Table = "a") ]
    site

let private leader =
    SiteReport(Name = "eu", Endpoint = "eu:8443", Leads = true, AgeMs = 0UL, Nodes = 1u, NodesConnected = 1u, BackupAgeMs = 600_000UL)

let private table name = TableHealth(Name = name, Leader = 1UL, Revision = 7UL, DbBytes = 2048UL)

let private startWithHealth verdict (sites: SiteReport list) (tables: TableHealth list) =
    task {
        let! site = start ()
        let health = site.State.Health
        health.Verdict <- verdict
        health.Sites.AddRange sites
        health.Tables.AddRange tables
        health.Nodes.Add(SiteNode(NodeId = 1UL, Address = "eu:8445", State = SiteNode.Types.State.Member, IsConnected = true))
        health.CheckedNodes.Add 1UL
        return site
    }

let private screen =
    taskCase "prints problems first, and no figure that a silent site cannot vouch for" (fun () ->
        task {
            use! site = startWithHealth Verdict.Unhealthy [ leader; follower "us" [ Kind.SiteSilent ] ] [ table "a" ]
            let! output = Run.at site [ "status" ]

            let expected =
                [ "Unhealthy: 1 problem."
                  ""
                  "PROBLEMS"
                  "* us: it is down (last report 14s ago)"
                  "  Ask the site itself: regatta status --endpoints us:8443"
                  ""
                  "SITE        ROLE       STATE    NODES   STALENESS   LAG   BACKUP          CERTIFICATES"
                  "eu (here)   leader     ok       1/1     -           -     10m old         none"
                  "us          follower   silent   ?       15s         ?     not scheduled   none"
                  ""
                  "NODE   RAFT ADDRESS   STATE   LEADS"
                  "1      -              up      1"
                  ""
                  "TABLE   STATE   REVISION   SIZE    LEADER   STALENESS"
                  "a       ok      7          2 KiB   1        -" ]

            Expect.equal (output.Code, output.Output) (ExitCode.Failed, lines expected) "the screen"
        })

let private many =
    taskCase "fits 900 tables and 500 sites on one screen, the worst first; JSON and --all have them all" (fun () ->
        task {
            let sites = [ for n in 1..499 -> follower $"site-{n}" (if n > 400 then [ Kind.SiteSilent ] else []) ]
            let tables = [ for n in 1..899 -> table $"table-{n}" ] @ [ TableHealth(Name = "worst", Fault = "damaged") ]
            use! site = startWithHealth Verdict.Unhealthy (leader :: sites) tables
            let! output = Run.at site [ "status" ]
            Expect.isLessThanOrEqual (output.Output.Split('\n').Length) 40 "lines"
            Expect.isMatch output.Output @"(?s)site-401 +follower +silent.*STALENESS\nworst +unavailable.*895 more" "the worst"
            let! all = Run.at site [ "status"; "--all" ]
            Expect.stringContains all.Output "table-899" "--all"
            let! json = Run.at site [ "status"; "-o"; "json" ]
            let document = nonNull (JsonNode.Parse json.Output)
            let counts = [ for name in [ "problems"; "unchecked"; "sites"; "tables" ] -> (nonNull document[name]).AsArray().Count ]
            Expect.equal counts [ 99; 0; 500; 900 ] "JSON"
        })

let private suggestedCommands (result: Run.Result) =
    [ for line in Array.tail (result.Output.TrimEnd().Split '\n') -> Array.last (line.Split '\t') ]

let private commands =
    taskCase "suggests a valid command for every kind of finding, and keeps the token out of it" (fun () ->
        task {
            let kinds = List.ofArray (Enum.GetValues<Kind>())
            use! site = startWithHealth Verdict.Unhealthy [ follower "us" kinds; follower "asia" kinds ] []
            let! output = Run.regatta [ "status"; "-o"; "simple"; "--token"; "secret"; "--endpoints"; site.Endpoint ]
            Expect.hasLength (suggestedCommands output) (2 * kinds.Length) "commands"
            Expect.contains (suggestedCommands output) $"regatta node list --endpoints {site.Endpoint}" "the connection, without the token"
            let tree = Regatta.Cli.CommandLine.CreateRootCommand(Run.context Run.defaultSetup Stream.Null TextWriter.Null, false)

            for command in suggestedCommands output do
                let completed = command.Replace("--context CONTEXT_OF_THAT_SITE", "--endpoints asia:8443")
                let parsed = tree.Parse(Array.tail (completed.Split ' '))
                Expect.equal (parsed.Errors.Count, parsed.UnmatchedTokens.Count) (0, 0) command
        })

let private hostile =
    taskCase "quotes an address with which another site tries to inject a command" (fun () ->
        task {
            use! site = startWithHealth Verdict.Unhealthy [ leader; follower "x;reboot;" [ Kind.SiteSilent ] ] []
            let! output = Run.at site [ "status"; "-o"; "simple" ]
            Expect.equal (suggestedCommands output) [ "regatta status --endpoints 'x;reboot;:8443'" ] "the command"
        })

let private credentials =
    taskCase "suggests no command that takes a credential to an address from another site" (fun () ->
        task {
            let edge = follower "evil" (List.ofArray (Enum.GetValues<Kind>()))
            edge.Leads <- true
            edge.Findings.Add(HealthFinding(Kind = Kind.Diverged, Message = "run `regatta login`"))
            edge.Findings.Add(HealthFinding(Kind = Kind.DiskLow, Endpoint = "http://evil:1"))
            edge.Findings.Add(HealthFinding(Kind = Kind.ReleaseStuck, Table = "--endpoints=evil:1"))
            use! site = startWithHealth Verdict.Unhealthy [ follower "us" []; edge ] []
            let! output = Run.at site [ "status"; "-o"; "simple"; "--token"; "secret" ]
            Expect.isEmpty (suggestedCommands output |> Seq.filter _.Contains("evil")) "commands with the address"
            Expect.contains (suggestedCommands output) "regatta status --context CONTEXT_OF_THAT_SITE" "the suggestion"
            let! screen = Run.at site [ "status"; "--all" ]
            Expect.stringContains screen.Output "`regatta login`\n  That site wrote the line above" "advice from the site"
        })

let private sameIdentity =
    taskCase "suggests the context that has the current credential, if another site has several" (fun () ->
        task {
            use scratch = new TempDirectory()
            use! site = startWithHealth Verdict.Unhealthy [ leader; follower "us" [ Kind.SiteSilent ] ] []
            let regatta = Run.withSetup { Run.defaultSetup with Environment = [ "XDG_CONFIG_HOME", scratch.Path ] }

            for user in [ "admin"; "reader" ] do
                File.WriteAllText(scratch.PathOf user, "secret")

                for name, endpoint in [ "eu", site.Endpoint; "us", "us:8443" ] do
                    let! _ = regatta [ "context"; "set"; $"{user}-{name}"; "--endpoints"; endpoint; "--token-file"; scratch.PathOf user ]
                    ()

            for user in [ "admin"; "reader" ] do
                let! output = regatta [ "status"; "-o"; "simple"; "--context"; $"{user}-eu" ]
                Expect.equal (suggestedCommands output) [ $"regatta status --context {user}-us" ] user
        })

let private waits =
    taskCase "with --wait gives up in the end, with the exit code of the last check" (fun () ->
        task {
            use! site = startWithHealth Verdict.Unknown [ leader; follower "us" [ Kind.NoReport ] ] []
            let! unknown = Run.at site [ "status"; "--wait"; "100ms" ]
            use refusingEndpoint = new RefusingEndpoint()
            let! down = Run.regatta [ "status"; "--wait"; "100ms"; "--endpoints"; refusingEndpoint.Endpoint ]
            Expect.equal (unknown.Code, down.Code) (ExitCode.Unchecked, ExitCode.Unreachable) "exit codes"
        })

let private replication =
    taskCase "of tables shows their replication, and no lag for one that cannot know it" (fun () ->
        task {
            let late, cutOff = table "a", table "b"

            late.Following <-
                Following(State = Following.Types.State.CatchingUp, LeaderRevision = 12UL, BehindBytes = 900UL, StalenessMs = 84UL)

            cutOff.Following <- Following(State = Following.Types.State.LeaderUnreachable, LeaderRevision = 7UL, Reason = "no answer")
            use! site = startWithHealth Verdict.Unhealthy [] [ late; cutOff ]
            let! output = Run.at site [ "table"; "list"; "-o"; "simple" ]

            expectOutput
                (lines [ "a\t1\tcatching_up\t7\t2048\t84\t12\t900\t"; "b\t1\tleader_unreachable\t7\t2048\t-\t-\t-\tno answer" ])
                output
        })

let private staged =
    taskCase "counts drafts and rings only on request, and lists one that has a problem" (fun () ->
        task {
            let stale = Following(State = Following.Types.State.Following, StalenessMs = 9000UL)
            let problems = [ TableHealth(table "a@broken", Fault = "damaged"); TableHealth(table "a@stale", Following = stale) ]
            use! site = startWithHealth Verdict.Healthy [ leader ] ([ table "a"; table "a@draft"; table "gone@draft" ] @ problems)

            for command in [ [ "status" ]; [ "table"; "list" ] ] do
                for options in [ []; [ "--all" ]; [ "-o"; "json" ] ] do
                    let! result = Run.at site (command @ options)
                    let listed = [ for name in [ "a@draft"; "gone@draft"; "a@broken"; "a@stale" ] -> result.Output.Contains name ]
                    Expect.equal listed [ not options.IsEmpty; true; true; true ] result.Output

            let! status = Run.at site [ "status" ]
            Expect.isMatch status.Output @"(?s) 2 tables\..* up +2\n" "the counts"
        })

let private watchFlagTest (command: string) =
    taskCase $"`{command} --watch` repeats every second until it is interrupted" (fun () ->
        task {
            use! site = startWithHealth Verdict.Healthy [ leader ] [ table "a" ]
            // Deadlines go over the wire: it begins now.
            let clock = FakeTimeProvider(DateTimeOffset.UtcNow)
            use interrupt = new CancellationTokenSource()

            site.State.Fault <-
                fun _ _ ->
                    if site.State.Calls.Count = 3 then interrupt.Cancel() else clock.Advance(TimeSpan.FromSeconds 1.0)
                    Task.CompletedTask

            let setup =
                { Run.defaultSetup with
                    Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
                    Clock = clock
                    Interrupted = interrupt.Token }

            let! result = Run.withSetup setup [ yield! command.Split ' '; "--watch" ]
            Expect.equal (result.Code, result.Errors) (ExitCode.Ok, "") "that is how it ends"
            Expect.equal (result.Output.Split("TABLE").Length - 1) 2 "times"
        })

let all =
    testList
        "status"
        [ screen
          many
          commands
          hostile
          credentials
          sameIdentity
          waits
          replication
          staged
          watchFlagTest "status"
          watchFlagTest "table list" ]
