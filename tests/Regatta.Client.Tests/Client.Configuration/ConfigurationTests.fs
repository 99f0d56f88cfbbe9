/// Applications that read their configuration from a table.
module Regatta.Client.Tests.ConfigurationTests

open System
open System.Diagnostics
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Configuration
open Microsoft.Extensions.Primitives
open Regatta.Client
open Regatta.Client.Configuration
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromSeconds 60.

let private client (ports: Ports) = new Client(ports.Clients, Launch.table, timeout)

let private load (ports: Ports) (copy: string | null) (configure: RegattaConfigurationOptions -> unit) =
    ConfigurationBuilder()
        .AddRegatta(fun options ->
            options.Client <- ClientOptions.Of $"127.0.0.1:{ports.Clients}"
            options.Prefix <- "shop/"
            options.SnapshotFile <- copy
            options.StartTimeout <- timeout
            configure options)
        .Build()

/// Waits for a reload after which a setting has this value.
let private waitForSetting (configuration: IConfigurationRoot) (name: string) (value: string | null) =
    task {
        let condition () = configuration[name] = value
        let reached = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
        let check () = if condition () then reached.TrySetResult() |> ignore
        use _ = ChangeToken.OnChange((fun () -> configuration.GetReloadToken()), check)
        check ()
        do! reached.Task.WaitAsync timeout
    }

let private status (configuration: IConfigurationRoot) = Seq.exactlyOne (configuration.GetRegattaStatus())

/// Waits for it.
let private waitForProblem configuration =
    Expect.isTrue (SpinWait.SpinUntil((fun () -> not (isNull (status configuration).Problem)), timeout)) "there is a problem"
    nonNull (status configuration).Problem

let private follows =
    onProcesses "settings follow the table at another site, and start from their copy when no site can be reached" (fun fleet ->
        task {
            let copy = fleet.Path "snapshot"
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            use client = client leader.Ports
            let! _ = client.Put("shop/Greeting", "hello")
            let! _ = client.Put("shop/Logging/Level", "Debug")
            let! _ = client.Put("shopping", "not ours")
            let configuration = load follower.Ports copy ignore
            do! waitForSetting configuration "Logging:Level" "Debug"
            Expect.equal configuration["greeting"] "hello" "names have no case"

            Expect.equal (configuration.AsEnumerable() |> Seq.filter (fun pair -> not (isNull pair.Value)) |> Seq.length) 2 "nothing else"

            let! _ = client.Put("shop/Greeting", "good evening")
            do! waitForSetting configuration "Greeting" "good evening"
            let! _ = client.Delete "shop/Logging/Level"
            do! waitForSetting configuration "Logging:Level" null
            Expect.equal (status configuration).Problem null "no problem"
            (configuration :?> IDisposable).Dispose()

            // The follower site learns its age from the leader site: this read waits for that.
            use atFollower = new Client(follower.Ports.Clients, Launch.table, timeout)

            let bounded =
                RangeRequest(
                    Table = ByteString.CopyFromUtf8 Launch.table,
                    Key = ByteString.CopyFromUtf8 "shopping",
                    MaxStalenessMs = 60_000UL
                )

            let! _ = atFollower.Kv.RangeAsync(bounded).ResponseAsync

            // The follower site still answers, but cannot know what was written since.
            do! leader.Process.Kill()
            let sinceCutOff = Stopwatch.StartNew()
            File.Delete copy
            let cutOff = load follower.Ports copy ignore
            let cutOffFor = sinceCutOff.Elapsed
            let before = status cutOff
            Expect.isGreaterThanOrEqual before.Staleness.Value cutOffFor "the settings are as old as the site"
            (cutOff :?> IDisposable).Dispose()

            do! follower.Process.Kill()
            let alone = load follower.Ports copy ignore
            Expect.equal alone["Greeting"] "good evening" "the last values"
            let now = status alone
            Expect.equal now.Revision before.Revision "the same revision"
            Expect.isGreaterThanOrEqual now.Staleness.Value before.Staleness.Value "it says how old they are"
            (alone :?> IDisposable).Dispose()

            // Another table's copy is none.
            Expect.throws
                (fun () ->
                    load follower.Ports copy (fun options ->
                        options.Table <- "other"
                        options.StartTimeout <- TimeSpan.FromSeconds 1.)
                    |> ignore)
                "no copy, no site"
        })

let private mistakes =
    onRealNodes "settings go on after a value that the application refuses, and keys of the same name do not hide each other" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let ports = node.Ports
            use client = client ports
            let! _ = client.Put("shop/port", "80")
            let configuration = load ports null ignore
            use _ = configuration :?> IDisposable

            use _ =
                ChangeToken.OnChange((fun () -> configuration.GetReloadToken()), fun () -> int (nonNull configuration["port"]) |> ignore)

            let! _ = client.Put("shop/port", "eighty")
            Expect.isTrue (SpinWait.SpinUntil((fun () -> not (isNull (status configuration).Problem)), timeout)) "there is a problem"
            Expect.stringContains (nonNull (status configuration).Problem) "'eighty'" "it names the value"
            Expect.equal configuration["port"] "80" "the last good value is back"
            let! _ = client.Put("shop/port", "81")
            do! waitForSetting configuration "port" "81"
            // The application sees the value before the cache knows that it is accepted.
            do! until "the problem is gone" (fun () -> Task.FromResult(isNull (status configuration).Problem))

            let! _ = client.Put("shop/PORT", "82")
            let! _ = client.Delete "shop/PORT"
            let! _ = client.Put("shop/done", "yes")
            do! waitForSetting configuration "done" "yes"
            Expect.equal configuration["port"] "81" "as after a restart"
        })

let private certificates =
    testCase "settings say that a certificate file is missing" (fun () ->
        use ports = Ports.Take()

        let configuration =
            load ports null (fun options ->
                let files = Regatta.Security.CertificateFiles(Authorities = "/nowhere/ca.crt")

                options.Client <-
                    ClientOptions(Endpoints = (ClientOptions.Of $"https://127.0.0.1:{ports.Clients}").Endpoints, Certificates = files)

                options.StartTimeout <- TimeSpan.Zero
                options.IsOptional <- true)

        use _ = configuration :?> IDisposable
        Expect.stringContains (waitForProblem configuration) "/nowhere/ca.crt" "it names the file")

let private starts =
    onRealNodes "without a copy an application waits for a site, or starts without settings if it may" (fun fleet ->
        task {
            let node = fleet.LeaderSite(1, []).Head
            let ports = node.Ports
            let copy = fleet.Path "snapshot"
            File.WriteAllText(copy, "{\"Table\":\"default\"")
            let short (options: RegattaConfigurationOptions) = options.StartTimeout <- TimeSpan.FromSeconds 1.

            let refused =
                try
                    load ports copy short |> ignore
                    ""
                with :? InvalidOperationException as error ->
                    error.Message

            Expect.stringStarts refused "the cache of 'shop/' in table default cannot start" "the damaged copy is none"

            let configuration =
                load ports copy (fun options ->
                    short options
                    options.IsOptional <- true)

            Expect.equal configuration["Greeting"] null "not yet"
            Expect.stringContains (waitForProblem configuration) "no node answers at 127.0.0.1:" "why"
            do! node.Start()
            use client = client ports
            let! _ = client.Put("shop/Greeting", "late")
            do! waitForSetting configuration "Greeting" "late"
            (configuration :?> IDisposable).Dispose()
        })

let private sample =
    onProcesses "the sample application gets a change from a follower site, and runs when all sites are gone" (fun fleet ->
        task {
            use others = Ports.Take()
            let! leader = fleet.Leader()
            use client = client leader.Ports
            let! _ = client.Put("shop/Greeting", "hello")
            let! follower = fleet.Follower leader
            let url = $"http://127.0.0.1:{others.Rest}"
            use http = new HttpClient()

            /// Starts it, and waits for its answer; after the first one the setting may change.
            let run (changes: bool) =
                task {
                    let file = Path.Combine(Build.repository, "docs/examples/settings.cs")
                    let copy = fleet.Path "snapshot"

                    let start =
                        ProcessStartInfo(
                            "dotnet",
                            [ "run"; "-c"; "Release"; file; "--"; "--site"; follower.Endpoint; "--snapshot"; copy; "--urls"; url ],
                            RedirectStandardOutput = true
                        )

                    use application = nonNull (Process.Start start)
                    let output = application.StandardOutput.ReadToEndAsync()

                    try
                        let mutable answer = ""

                        while answer <> "changed" do
                            if application.HasExited then
                                let! printed = output
                                failtest $"the sample has ended: {printed}"

                            try
                                let! text = http.GetStringAsync url

                                if text = "hello" && changes then
                                    let! _ = client.Put("shop/Greeting", "changed")
                                    ()

                                if not changes then Expect.equal text "changed" "the setting from the file"
                                answer <- text
                                let! age = http.GetStringAsync $"{url}/age"
                                Expect.stringContains age "Table = default, Prefix = shop/, State = " "how old the settings are"
                            with :? HttpRequestException as error when not error.StatusCode.HasValue ->
                                do! Task.Delay(100, CancellationToken.None)

                        // The file is written in the background.
                        do! until "the file has the change" (fun () -> Task.FromResult((File.ReadAllText copy).Contains "changed"))
                    finally
                        application.Kill(entireProcessTree = true)
                }

            do! run true
            do! leader.Process.Kill()
            do! follower.Process.Kill()
            do! run false
        })

let tests = testList "configuration" [ Tier.medium follows; mistakes; certificates; starts; Builds.exclusive sample ]
