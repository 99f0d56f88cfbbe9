/// Tests of the fault catalogue, the order of faults, and links that are cut.
module Regatta.Chaos.Tests.FaultTests

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Chaos
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Toxiproxy

let private names (nemeses: Nemesis list) = nemeses |> List.map _.Name

let private catalogue =
    [ testCase "at least 45 kinds of faults, each with a name of its own, are in chaos/README.md" (fun () ->
          let all = names Nemeses.all
          Expect.isGreaterThanOrEqual all.Length 45 "kinds"
          Expect.equal (List.distinct all) all "names"
          let listed = File.ReadAllText(Path.Combine(Build.repository, "chaos", "README.md"))

          for nemesis in Nemeses.all do
              Expect.stringContains listed $"| `{nemesis.Name}` | {nemesis.Description} |" "its row"

          for workload in Workloads.all do
              Expect.stringContains listed $"| `{workload.Name}` | {workload.Description} |" "its row")
      testCase "faults are selected by name, by the beginning of a name, or all" (fun () ->
          let selected text = Nemeses.select text |> Result.map names

          Expect.equal
              (selected [ "kill-leader"; "power-loss-*" ])
              (Ok [ "kill-leader"; "power-loss-node"; "power-loss-site"; "power-loss-everywhere" ])
              "two ways"

          Expect.equal (selected [ "all"; "kill-leader" ]) (Ok(names Nemeses.all)) "each once"
          Expect.isError (selected [ "kill-leader"; "kill-nobody" ]) "an unknown name"
          Expect.isError (selected [ "nothing-*" ]) "an unknown beginning") ]

let private alerts =
    [ testCase "each kind of fault has one expected alert of docs/monitoring/alerts.yaml, as chaos/README.md says" (fun () ->
          let readme = File.ReadAllText(Path.Combine(Build.repository, "chaos", "README.md"))
          let rules = File.ReadAllText FasterRules.path
          let code = List.map (fun name -> $"`{name}`")
          Expect.equal (ExpectedAlerts.all |> List.collect snd |> List.sort) (List.sort (names Nemeses.all)) "all kinds, each once"

          for expected, nemeses in ExpectedAlerts.all do
              let alert =
                  match expected with
                  | Fires alerts
                  | FiresAll alerts ->
                      for alert in alerts do
                          Expect.stringContains rules $"- alert: {alert}\n" "the rule"

                      String.Join((if expected.IsFiresAll then " and " else " or "), code alerts)
                  | MayFire(alerts, reason) -> $"""none, or {String.Join(" or ", code alerts)}. {reason}"""
                  | Silent reason -> $"none. {reason}"
                  | Skipped reason -> $"not checked. {reason}"

              Expect.stringContains readme $"""| {alert} | {String.Join(", ", code nemeses)} |""" "its row")
      testCase "rules are made faster by dividing `for:` and the ranges of expressions, and nothing else" (fun () ->
          Expect.equal
              (FasterRules.speedUp 10.0 "expr: rate(x[5m]) > 10 and y > 3600\nfor: 3m\nsummary: for 15m")
              "expr: rate(x[30000ms]) > 10 and y > 3600\nfor: 18000ms\nsummary: for 15m"
              "the rules") ]

let private decks =
    [ testCase "the schedule draws all kinds of faults equally often, in an order that depends only on the seed" (fun () ->
          let kinds = List.truncate 7 Nemeses.all

          let drawn seed =
              let schedule = FaultSchedule(kinds, seed) in
              List.init 21 (fun _ -> let nemesis, seed = schedule.Next() in nemesis.Name, seed)

          Expect.equal (drawn 5) (drawn 5) "the same seed"
          Expect.notEqual (drawn 5) (drawn 6) "another one"

          for round in List.chunkBySize 7 (List.map fst (drawn 5)) do
              Expect.equal (List.sort round) (List.sort (names kinds)) "all of them before one comes again") ]

/// A fake node: a shell that prints something and exits. Returns the findings about its exits.
let private findingsAfterExit output (prepare: Host -> unit) times =
    task {
        let journal = Journal(RunClock(), ignore)

        let start () =
            { Prefix = [ "sh"; "-c"; $"echo '{output}'; exit 1" ]
              Regatta = Build.regatta
              Arguments = []
              Rest = 0 }

        use host = new Host({ Site = 0; Node = 0 }, Shared(new TempDirectory()), start, 0, journal)
        let mutable ended = 0

        for time in 1..times do
            host.Start()

            if time = 1 then prepare host

            let! hasExited = host.WaitForExit(TimeSpan.FromSeconds 60.0)

            if hasExited then ended <- ended + 1

        Expect.equal ended times "it ended"
        return journal.Findings
    }

let private endings =
    let findingsCase name output prepare times (expected: string list) =
        testCaseAsync
            name
            (async {
                let! found = Async.AwaitTask(findingsAfterExit output prepare times)
                Expect.equal found.Length expected.Length "findings"

                for finding, part in List.zip found expected do
                    Expect.stringContains finding part "why"
            })

    [ findingsCase "a node that ends by itself is a finding" "No space left" ignore 1 [ "nothing had been done to it that ends nodes" ]
      findingsCase "it is none when a fault may end it and it says so" "No space left" (fun host -> host.AllowExit "no space left") 1 []
      findingsCase
          "nor if it says so in its own words"
          "probably no space left: 0 bytes are free"
          (fun host -> host.AllowExit "no space left")
          1
          []
      findingsCase
          "it is one when it says something else"
          "a crash"
          (fun host -> host.AllowExit "No space left")
          1
          [ "did not say \"No space left\"" ]
      findingsCase
          "it is one when it says that it has made a mistake, though a fault may end it"
          "Put failed with an internal error: please report this. No space left"
          (fun host -> host.AllowExit "No space left")
          1
          [ "leader-1 says that it has made a mistake: Put failed" ]
      findingsCase
          "it is one when it ends again after its next start"
          "No space left"
          (fun host -> host.AllowExit "No space left")
          2
          [ "nothing had been done to it that ends nodes" ] ]

/// A fake node: a shell without a handler for SIGTERM. Returns the findings after a stop.
let private findingsAfterStop output =
    task {
        let journal = Journal(RunClock(), ignore)

        let start () =
            { Prefix = [ "sh"; "-c"; $"%s{output}exec sleep 600" ]
              Regatta = Build.regatta
              Arguments = []
              Rest = 0 }

        use host = new Host({ Site = 0; Node = 0 }, Shared(new TempDirectory()), start, 0, journal)
        host.Start()

        if output <> "" then
            while not (host.Process.Value.Output.Contains "begun") do
                do! Task.Yield()

        do! host.Terminate()
        return journal.Findings
    }

let private terminations =
    [ testCaseAsync
          "a node that is stopped before it has started may end with any exit code"
          (async {
              let! found = Async.AwaitTask(findingsAfterStop "")
              Expect.isEmpty found "it had no time to listen"
          })
      testCaseAsync
          "a node that is stopped after it has started must end with exit code 0"
          (async {
              let! found = Async.AwaitTask(findingsAfterStop "echo begun; ")
              Expect.stringStarts (List.exactlyOne found) "leader-1 ended with exit code 143" "it did not"
          }) ]

/// Whether a connection is possible.
let private canConnect (port: int) =
    task {
        use client = new TcpClient()

        try
            do! client.ConnectAsync(IPAddress.Loopback, port)
            return true
        with :? SocketException ->
            return false
    }

let private links =
    [ testCaseAsync
          "a link that was cut twice is open after it was restored twice"
          (async {
              do!
                  AsyncDisposal.run (fun () ->
                      task {
                          use! server = ToxiproxyServer.StartAsync(Some 1, CancellationToken.None)
                          use upstream = new TcpListener(IPAddress.Loopback, 0)
                          upstream.Start()
                          use ports = Ports.Take()
                          let link = { From = Clients; To = { Site = 0; Node = 0 } }
                          use! links = Links.Open(server.Url, [ link, ports.Base, (upstream.LocalEndpoint :?> IPEndPoint).Port ])
                          let seen = ResizeArray()

                          for change in [ links.Cut; links.Cut; links.Restore; links.Restore ] do
                              do! change link
                              let! open' = canConnect (links.Port link)
                              seen.Add open'

                          Expect.equal (List.ofSeq seen) [ false; false; false; true ] "after each change"
                      })
                  |> Async.AwaitTask
          }) ]

let private temporary =
    [ testCase "temporary tables exist exactly if the last acknowledged call created them" (fun () ->
          let temporary = TemporaryTables()
          let created, deleted, doubtful = temporary.NextName(), temporary.NextName(), temporary.NextName()
          temporary.Expect(created, Present 0L)
          temporary.Expect(created, Present 5L)
          temporary.Expect(deleted, Present 5L)
          temporary.Expect(deleted, Absent)
          temporary.Expect(doubtful, Indeterminate)
          let contradictions tables = (temporary.FindMismatches(Map tables)).Length
          Expect.equal (contradictions [ created, 5L ]) 0 "as it should be"
          Expect.equal (contradictions [ created, 6L; doubtful, 1L; "another", 1L ]) 0 "nothing is known of these"
          Expect.equal (contradictions []) 1 "one that was created is gone"
          Expect.equal (contradictions [ created, 4L ]) 1 "it lacks a write"
          Expect.equal (contradictions [ created, 5L; deleted, 5L ]) 1 "one that was deleted is there") ]

let tests = testList "faults" (catalogue @ alerts @ decks @ endings @ terminations @ links @ temporary)
