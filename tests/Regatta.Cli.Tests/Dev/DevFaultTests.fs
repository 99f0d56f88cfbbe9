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
type private WatchedClock() =
    inherit FakeTimeProvider()
    let timers = Channel.CreateUnbounded<TimeSpan>()
    member _.NextTimer() = timers.Reader.ReadAsync().AsTask().WaitAsync patience

    override _.CreateTimer(callback, state, due, period) =
        let timer = base.CreateTimer(callback, state, due, period)
        timers.Writer.TryWrite due |> ignore
        timer

let private relay =
    testCaseTask "a relay holds bytes for the delays of both sites in each direction, and a cut closes the connection" (fun () ->
        task {
            let clock = WatchedClock()
            use stop = new CancellationTokenSource(patience)
            use near = new Uplink(Delay = TimeSpan.FromMilliseconds 100.)
            use far = new Uplink(Delay = TimeSpan.FromMilliseconds 50.)
            use echo = new LoopbackListener()
            use entrance = new LoopbackListener()
            let relay = SiteRelay(near, far, echo.Port, clock)
            let echoing = echo.ServeAsync((fun stream token -> stream.CopyToAsync(stream, token)), stop.Token)
            let relaying = entrance.ServeAsync((fun stream token -> relay.CarryAsync(stream, token)), stop.Token)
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
            do! far.CutAsync()
            let! count = read ()
            Expect.equal (count, stop.IsCancellationRequested) (0, false) "closed by the cut"
            do! stop.CancelAsync()
            do! Task.WhenAll [ echoing; relaying ]
        })

/// A user's terminal, with REGATTA_DEV_DIR set to the directory.
type private Terminal(directory: string) =
    let setup =
        { Run.plain with
            Environment = [ "REGATTA_DEV_DIR", directory; "NO_COLOR", "1" ]
            Terminal = true }

    let words (line: string) = List.ofArray (line.Split ' ')
    let run (line: string) = Run.withSetup setup (words line)
    member _.Start(line: string) = launchWith setup (words $"{line} --base-port 0 --log-level ERROR")

    /// Runs a command, and expects its exit code and a pattern in what it prints.
    member _.Ends (code: int) (line: string) (pattern: string) =
        task {
            let! result = run line
            Expect.equal result.Code code $"{line}: {result.Output}{result.Errors}"
            Expect.isMatch (result.Output + result.Errors) pattern line
        }

    member this.Prints (line: string) (pattern: string) = this.Ends ExitCode.Ok line pattern

    /// Waits until one follower site knows the address of another. A new site may be ready before it has announced it.
    member _.Knows (site: string) (other: string) =
        task {
            use limit = new CancellationTokenSource(patience)
            let mutable isKnown = false

            while not isKnown do
                let! plan = run $"site promote --context dev-{site} --force --dry-run"
                isKnown <- (plan.Output + plan.Errors).Contains $"site {other} answers"
                if not isKnown then do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System, limit.Token)
        }

    /// Waits until all sites are connected, then writes at this one.
    member this.Writes (site: string) (value: string) =
        task {
            do! this.Prints $"status --wait 60s --context dev-{site}" "^Healthy"
            do! this.Prints $"kv put --context dev-{site} color {value}" "^revision"
        }

    /// The site still serves this value, and cannot reach the leader site.
    member this.IsStuckAt (site: string) (value: string) =
        task {
            do! this.Ends ExitCode.Unreachable $"kv get --context dev-{site} --consistency global color" ""
            do! this.Prints $"kv get --context dev-{site} color" $"^{value}\n$"
        }

let private cutAndPromote (terminal: Terminal) =
    task {
        do! terminal.Knows "us" "asia"
        do! terminal.Knows "asia" "us"
        do! terminal.Writes "asia" "blue"
        do! terminal.Ends ExitCode.Failed "table revert default --to 0 --context dev-asia" @"^regatta: asia .*\(eu\)\n.*--context dev-eu\n$"
        do! terminal.Prints "table revert default --to 0 --context dev-asia --dry-run" "with --context dev-eu\nplan: "
        do! terminal.Prints "dev set asia cut" "asia +cut off"
        do! terminal.Prints "kv put --context dev-us color green" "^revision 2"
        do! terminal.IsStuckAt "asia" "blue"
        do! terminal.Prints "dev set asia up" "asia +up"
        do! terminal.Prints "kv get --context dev-asia --min-revision 2 color" "^green"
        do! terminal.Prints "dev set eu down" "eu +down"
        do! terminal.Ends ExitCode.Unreachable "kv get --context dev-eu color" "with --context dev-us or --context dev-asia\n"
        do! terminal.IsStuckAt "us" "green"
        do! terminal.Ends ExitCode.Failed "status --context dev-us" "itself: regatta status --context dev-eu\n"
        do! terminal.Ends ExitCode.Failed "site promote --context dev-us" "this site is not up to date with the leader site"
        do! terminal.Prints "site promote --context dev-us --force --yes" @"(?s)\(us\) becomes.*revisions jump.*us is now the leader site"
        do! terminal.Ends ExitCode.Failed "table revert default --to 4 --context dev-us" "the last one before the jump is 2\n"
        do! terminal.Prints "dev set * up" "eu +up"
        do! terminal.Writes "eu" "red"
        do! terminal.Prints "dev set us cut" "us +cut off"
        do! terminal.Prints "kv put --context dev-us color black" "^revision"
        do! terminal.IsStuckAt "eu" "red"
    }

let private running (terminal: Terminal) (line: string) (body: Terminal -> Task<unit>) =
    task {
        let! dev = terminal.Start line
        let steps = body terminal
        let! _ = Task.WhenAny [ steps :> Task ]
        let! stopped = dev.Stop()
        do! steps
        expectCleanStop stopped
        Expect.isLessThan (dev.Announced.Split '\n').Length 20 "it prints only a summary"
    }

let private promotion =
    testCaseTask "sites can be cut off, killed and healed before and after a promotion, which survives a restart" (fun () ->
        inDirectory (fun directory ->
            task {
                do! running (Terminal directory) "dev --nodes 1 --sites eu,us,asia" cutAndPromote

                do!
                    running (Terminal directory) "dev" (fun terminal ->
                        task {
                            do! terminal.Writes "asia" "white"
                            do! terminal.Prints "dev set eu down" "eu +down"
                            do! terminal.Prints "kv get --context dev-asia --consistency global color" "^white"
                        })
            }))

let private mistakes =
    testCaseTask "a wrong site, delay or directory is an error that says what to do" (fun () ->
        inDirectory (fun directory ->
            task {
                let terminal = Terminal directory
                do! terminal.Ends ExitCode.Unreachable "dev set * up" "is not running with the data directory .*\n  start `regatta dev`"
                do! terminal.Ends ExitCode.Usage "dev --sites eu,eu" "different names"
                do! terminal.Ends ExitCode.Usage "dev set eu 150" "such as 150ms"

                do!
                    running terminal "dev --nodes 1 --sites eu" (fun _ ->
                        task {
                            do! terminal.Ends ExitCode.Usage "dev set us down" "the sites are eu"
                            do! terminal.Ends ExitCode.Usage "kv get --context dev-ue color" "did you mean dev-eu"
                            do! terminal.Ends ExitCode.Usage "context delete dev-eu" "not a saved context"
                            do! terminal.Ends ExitCode.Usage "kv get --context eu color" "did you mean dev-eu"
                            do! terminal.Prints "--context dev-eu kv put color red" "^revision 1"
                            do! terminal.Prints "--context=dev-eu kv put -- color blue" "^revision 2"
                            do! terminal.Prints "table revert default --context dev-eu color" @"- blue\n +\+ red"
                            do! terminal.Prints "dev set eu down" "eu +down"
                            do! terminal.Ends ExitCode.Failed "dev --base-port 0" "is already running in"
                            do! terminal.Prints "dev set * up" "eu +up"
                        })

                do! terminal.Ends ExitCode.Unreachable "dev set eu down" "is not running"
            }))

let tests = testList "dev faults" [ relay; mistakes; Tier.medium promotion ]
