/// Tests of `regatta dev delay`, `cut`, `kill` and `heal`.
module DevFaultTests

open System
open System.Net.Sockets
open System.Threading
open System.Threading.Channels
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Dev
open Regatta.Cli.Running
open Regatta.Testing
open Launched

/// A fake clock that reports the due time of each new timer.
type private TimerReportingClock() =
    inherit FakeTimeProvider()
    let timers = Channel.CreateUnbounded<TimeSpan>()
    member _.NextTimer() = timers.Reader.ReadAsync().AsTask().WaitAsync timeout

    override _.CreateTimer(callback, state, due, period) =
        let timer = base.CreateTimer(callback, state, due, period)
        timers.Writer.TryWrite due |> ignore
        timer

let private relay =
    taskCase "a relay holds bytes for the delays of both sites in each direction, and a cut closes the connection" (fun () ->
        task {
            let clock = TimerReportingClock()
            use stop = new CancellationTokenSource(timeout)
            use firstUplink = new SimulatedSiteLink(InjectedLatency = TimeSpan.FromMilliseconds 100.)
            use secondUplink = new SimulatedSiteLink(InjectedLatency = TimeSpan.FromMilliseconds 50.)
            use echo = new LoopbackListener()
            use entrance = new LoopbackListener()
            let relay = FaultInjectingProxy(firstUplink, secondUplink, echo.Port, clock)
            let echoing = echo.ServeAsync((fun stream token -> stream.CopyToAsync(stream, token)), stop.Token)
            let relaying = entrance.ServeAsync((fun stream token -> relay.ForwardAsync(stream, token)), stop.Token)
            use client = new TcpClient("127.0.0.1", entrance.Port)
            let received = [| 0uy |]
            let read () = client.GetStream().ReadAsync(received, 0, 1, stop.Token)
            client.GetStream().WriteByte 42uy

            for direction in [ "outbound"; "inbound" ] do
                let! due = clock.NextTimer()
                Expect.equal (due.TotalMilliseconds, client.Available) (150., 0) direction
                clock.Advance due

            let! _ = read ()
            Expect.equal received [| 42uy |] "the echo"
            do! secondUplink.DisconnectAsync()
            let! count = read ()
            Expect.equal (count, stop.IsCancellationRequested) (0, false) "closed by the cut"
            do! stop.CancelAsync()
            do! Task.WhenAll [ echoing; relaying ]
        })

/// A user's terminal, with REGATTA_DEV_DIR set to the directory.
type private Terminal(directory: string) =
    let setup =
        { Run.defaultSetup with
            Environment = [ "REGATTA_DEV_DIR", directory; "NO_COLOR", "1" ]
            Terminal = true }

    let words (line: string) = List.ofArray (line.Split ' ')
    let run (line: string) = Run.withSetup setup (words line)
    member _.Start(line: string) = launchWith setup (words $"{line} --base-port 0 --log-level ERROR")

    /// Runs a command, and expects its exit code and a pattern in what it prints.
    member _.ExpectExit (code: int) (line: string) (pattern: string) =
        task {
            let! result = run line
            Expect.equal result.Code code $"{line}: {result.Output}{result.Errors}"
            Expect.isMatch (result.Output + result.Errors) pattern line
        }

    member this.ExpectOutput (line: string) (pattern: string) = this.ExpectExit ExitCode.Ok line pattern

    /// Waits until one follower site knows the address of another. A new site may be ready before it has announced it.
    member _.WaitUntilKnown (site: string) (other: string) =
        task {
            use limit = new CancellationTokenSource(timeout)
            let mutable isKnown = false

            while not isKnown do
                let! plan = run $"site promote --context dev-{site} --force --dry-run"
                isKnown <- (plan.Output + plan.Errors).Contains $"site {other} answers"
                if not isKnown then do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System, limit.Token)
        }

    /// Waits until all sites are connected, then writes at this one.
    member this.WriteAt (site: string) (value: string) =
        task {
            do! this.ExpectOutput $"status --wait 60s --context dev-{site}" "^Healthy"
            do! this.ExpectOutput $"kv put --context dev-{site} color {value}" "^revision"
        }

    /// The site still serves this value, and cannot reach the leader site.
    member this.ExpectStuckAt (site: string) (value: string) =
        task {
            do! this.ExpectExit ExitCode.Unreachable $"kv get --context dev-{site} --consistency global color" ""
            do! this.ExpectOutput $"kv get --context dev-{site} color" $"^{value}\n$"
        }

let private cutAndPromote (terminal: Terminal) =
    task {
        do! terminal.ExpectOutput "site witnesses --context dev-eu" "(?s)asia +ok.*eu +ok.*us +ok"
        do! terminal.WaitUntilKnown "us" "asia"
        do! terminal.WaitUntilKnown "asia" "us"
        do! terminal.WriteAt "asia" "blue"

        do!
            terminal.ExpectExit
                ExitCode.Failed
                "table revert default --to 0 --context dev-asia"
                @"^regatta: asia .*\(eu\)\n.*--context dev-eu\n$"

        do!
            terminal.ExpectExit
                ExitCode.Failed
                "table revert default --to 0 --context dev-asia --dry-run"
                "(?s)plan: .*with --context dev-eu\n"

        do! terminal.ExpectOutput "dev set asia cut" "asia +cut off"
        do! terminal.ExpectOutput "kv put --context dev-us color green" "^revision 2"
        do! terminal.ExpectStuckAt "asia" "blue"
        do! terminal.ExpectOutput "dev set asia up" "asia +up"
        do! terminal.ExpectOutput "kv get --context dev-asia --min-revision 2 color" "^green"
        do! terminal.ExpectOutput "dev set eu down" "eu +down"
        do! terminal.ExpectExit ExitCode.Unreachable "kv get --context dev-eu color" "with --context dev-us or --context dev-asia\n"
        do! terminal.ExpectStuckAt "us" "green"
        do! terminal.ExpectExit ExitCode.Failed "status --context dev-us" "itself: regatta status --context dev-eu\n"
        do! terminal.ExpectExit ExitCode.Failed "site promote --context dev-us" "this site is not up to date with the leader site"

        do!
            terminal.ExpectOutput
                "site promote --context dev-us --force --yes"
                @"(?s)\(us\) becomes.*revisions jump.*us is now the leader site"

        do! terminal.ExpectExit ExitCode.Failed "table revert default --to 4 --context dev-us" "the last one before the jump is 2\n"
        do! terminal.ExpectOutput "dev set * up" "eu +up"
        do! terminal.WriteAt "eu" "red"
        do! terminal.ExpectOutput "site witnesses --off --yes --context dev-us" "there are no witnesses"
        do! terminal.ExpectOutput "dev set us cut" "us +cut off"
        do! terminal.ExpectOutput "kv put --context dev-us color black" "^revision"
        do! terminal.ExpectStuckAt "eu" "red"
    }

let private withDev (terminal: Terminal) (line: string) (body: Terminal -> Task<unit>) =
    task {
        let! dev = terminal.Start line
        let steps = body terminal
        let! _ = Task.WhenAny [ steps :> Task ]
        let! stopped = dev.Stop()
        do! steps
        expectCleanStop stopped
        Expect.isLessThan (dev.StartupOutput.Split '\n').Length 20 "it prints only a summary"
    }

let private promotion =
    taskCase "sites can be cut off, killed and healed before and after a promotion, which survives a restart" (fun () ->
        withTempDirectory (fun directory ->
            task {
                do! withDev (Terminal directory) "dev --nodes 1 --sites eu,us,asia" cutAndPromote

                do!
                    withDev (Terminal directory) "dev" (fun terminal ->
                        task {
                            do! terminal.ExpectOutput "site witnesses --context dev-us" "there are no witnesses"
                            do! terminal.WriteAt "asia" "white"
                            do! terminal.ExpectOutput "dev set eu down" "eu +down"
                            do! terminal.ExpectOutput "kv get --context dev-asia --consistency global color" "^white"
                        })
            }))

let private restart =
    taskCase "after a restart of three sites, the leader site has its witnesses' lease when dev is ready" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let hasLease (terminal: Terminal) =
                    task {
                        do! terminal.ExpectOutput "kv put --context dev-eu color blue --timeout 3s" "^revision"
                        do! terminal.ExpectOutput "site witnesses --context dev-eu" "us +ok"
                    }

                for line in [ "dev --nodes 1 --sites eu,us,asia"; "dev" ] do
                    do! withDev (Terminal directory) line hasLease
            }))

let private mistakes =
    taskCase "a wrong site, delay or directory is an error that says what to do" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let terminal = Terminal directory

                do!
                    terminal.ExpectExit
                        ExitCode.Unreachable
                        "dev set * up"
                        "is not running with the data directory .*\n  start `regatta dev`"

                do! terminal.ExpectExit ExitCode.Usage "dev --sites eu,eu" "different names"
                do! terminal.ExpectExit ExitCode.Usage "dev set eu 150" "such as 150ms"

                do!
                    withDev terminal "dev --nodes 1 --sites eu" (fun _ ->
                        task {
                            do! terminal.ExpectExit ExitCode.Usage "dev set us down" "the sites are eu"
                            do! terminal.ExpectExit ExitCode.Usage "kv get --context dev-ue color" "did you mean dev-eu"
                            do! terminal.ExpectExit ExitCode.Usage "context delete dev-eu" "not a saved context"
                            do! terminal.ExpectExit ExitCode.Usage "kv get --context eu color" "did you mean dev-eu"
                            do! terminal.ExpectOutput "--context dev-eu kv put color red" "^revision 1"
                            do! terminal.ExpectOutput "--context=dev-eu kv put -- color blue" "^revision 2"
                            do! terminal.ExpectOutput "table revert default --context dev-eu color" @"- blue\n +\+ red"
                            do! terminal.ExpectOutput "dev set eu down" "eu +down"
                            do! terminal.ExpectExit ExitCode.Failed "dev --base-port 0" "is already running in"
                            do! terminal.ExpectOutput "dev set * up" "eu +up"
                        })

                do! terminal.ExpectExit ExitCode.Unreachable "dev set eu down" "is not running"
            }))

let private samePorts =
    taskCase "a single node with --base-port 0 has the same addresses after its site was down" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let terminal = Terminal directory
                let! dev = terminal.Start "dev --nodes 1 --sites eu"

                use _ =
                    { new IAsyncDisposable with
                        member _.DisposeAsync() = ValueTask(dev.Stop()) }

                do! terminal.ExpectOutput "dev set eu down" "eu +down"
                do! terminal.ExpectOutput "dev set eu up" $"eu +up +dev-eu +{dev.Site.Endpoint} +{dev.Rest} +{etcdEndpoint dev}"
            }))

let tests = testList "dev faults" [ relay; mistakes; samePorts; Tier.medium promotion; Tier.medium restart ]
