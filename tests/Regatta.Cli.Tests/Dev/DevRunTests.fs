/// Tests of `regatta dev` as users run it.
module DevRunTests

open System
open System.Diagnostics
open System.IO
open System.Net.Http
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Testing
open Regatta.Cli.Running
open Launched

let private development =
    taskCase "regatta dev creates the table default, prints its addresses, gets ready, and keeps its data for the next run" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let! first = dev directory
                let export = if OperatingSystem.IsWindows() then "$env:REGATTA_DEV_DIR = " else "export REGATTA_DEV_DIR="
                Expect.stringContains first.StartupOutput $"data: {directory}\n" "where the data is"
                Expect.stringContains first.StartupOutput $"{export}'{directory}'\n" "how to find it"
                Expect.isMatch first.StartupOutput $"site-0 +up +dev-site-0 +{first.Site.Endpoint} +{first.Rest} +127" "its addresses"
                use http = new HttpClient()
                let! ready = http.GetAsync(first.Rest + "/readyz")
                Expect.equal (int ready.StatusCode) 200 "/readyz"
                let! put = Run.at first.Site [ "kv"; "put"; "greeting"; "hello" ]
                expectOutput [ "revision 1" ] put
                let! stopped = first.Stop()
                Expect.equal stopped (ExitCode.Ok, "") "a clean stop"
                let! again = dev directory
                let! getResult = Run.at again.Site [ "kv"; "get"; "greeting" ]
                expectOutput [ "hello" ] getResult
                let! _ = again.Stop()
                ()
            }))

let private three =
    taskCase "regatta dev --nodes 3 runs a site of three nodes that all accept writes, and keeps its data for the next run" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let run () = launch [] [ "dev"; "--base-port"; "0"; "--data-dir"; directory; "--log-level"; "ERROR" ]

                let! first = run ()
                let nodes = endpoints first
                Expect.hasLength nodes 3 "nodes"
                let all = String.concat "," nodes

                let! contexts =
                    outputOf (
                        Run.withSetup { Run.defaultSetup with Environment = [ "REGATTA_DEV_DIR", directory ] } [ "context"; "list" ]
                    )

                Expect.isMatch contexts $@"dev-site-0\s+{all}" "the site's context has all its nodes"

                for number, endpoint in List.indexed nodes do
                    let! put = Run.regatta [ "kv"; "put"; "--endpoints"; endpoint; $"key {number}"; endpoint ]
                    expectOutput [ $"revision {number + 1}" ] put

                let! stopped = first.Stop()
                expectCleanStop stopped
                let! again = run ()

                for endpoint in endpoints again do
                    let! getResult = Run.regatta [ "kv"; "get"; "--consistency"; "site"; "--endpoints"; endpoint; "key 0" ]
                    expectOutput [ nodes[0] ] getResult

                let! _ = again.Stop()
                ()
            }))

let private twoSites =
    taskCase "regatta dev --sites 2 runs a leader site and a follower site, which replicates its writes" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let arguments = [ "dev"; "--sites"; "2"; "--base-port"; "0"; "--data-dir"; directory; "--log-level"; "ERROR" ]
                let! running = launch [] arguments
                let nodes = endpoints running
                Expect.hasLength nodes 4 "three nodes, and one of the follower site"
                let leader = String.concat "," (List.take 3 nodes)
                let follower = nodes[3]
                Expect.stringContains running.StartupOutput "regatta kv put --context dev-site-0 greeting hello\n" "what to try"
                Expect.stringContains running.StartupOutput "regatta kv get --context dev-site-1 greeting\n" "and then"
                let! put = Run.regatta [ "kv"; "put"; "--endpoints"; leader; "greeting"; "hello" ]
                expectOutput [ "revision 1" ] put
                let! getResult = Run.regatta [ "kv"; "get"; "--endpoints"; follower; "--min-revision"; "1"; "greeting" ]
                expectOutput [ "hello" ] getResult
                let! passed = Run.regatta [ "kv"; "put"; "--endpoints"; follower; "greeting"; "ahoy" ]
                expectOutput [ "revision 2" ] passed
                let! read = Run.regatta [ "kv"; "get"; "--endpoints"; follower; "greeting" ]
                expectOutput [ "ahoy" ] read
                let session = [ "--session"; Path.Combine(directory, "session") ]

                // Reads with the session file return its writes at any site.
                for number, (writes, reads) in List.indexed [ leader, follower; follower, leader; leader, follower ] do
                    let! _ = Run.regatta ([ "kv"; "put"; "--endpoints"; writes; "count"; $"{number}" ] @ session)
                    let! getResult = Run.regatta ([ "kv"; "get"; "--endpoints"; reads; "count" ] @ session)
                    expectOutput [ $"{number}" ] getResult

                let! _ = Run.regatta [ "kv"; "put"; "--endpoints"; leader; "count"; "last" ]
                let! getResult = Run.regatta [ "kv"; "get"; "--endpoints"; follower; "--consistency"; "global"; "count" ]
                expectOutput [ "last" ] getResult
                let! localRead = Run.regatta [ "kv"; "get"; "--endpoints"; follower; "--min-revision"; "6"; "count" ]
                expectOutput [ "last" ] localRead
                File.WriteAllText(session[1], "nonsense")
                let! wrong = Run.regatta ([ "kv"; "get"; "--endpoints"; leader; "count" ] @ session)
                Expect.equal wrong.Code ExitCode.Usage "no session"
                Expect.stringContains wrong.Errors "is not a session file: the session token is not valid" "why"
                Expect.stringContains wrong.Errors "use another file, or delete this one" "what to do"
                let! status = Run.regatta [ "table"; "list"; "--endpoints"; follower; "-o"; "json" ]
                Expect.equal (status.Code, status.Errors) (ExitCode.Ok, "") "it follows"
                use rows = JsonDocument.Parse status.Output

                let actualRows =
                    [ for row in rows.RootElement.EnumerateArray() do
                          let text (name: string) = (row.GetProperty name).ToString()

                          if text "table" = "default" then [ text "state"; text "revision"; text "leader_revision"; text "leader" ] ]

                Expect.equal actualRows [ [ "following"; "6"; "6"; "1" ] ] "the table"
                let nowhere = [ "--session"; Path.Combine(directory, "none", "session") ]
                let! put = Run.regatta ([ "kv"; "put"; "--endpoints"; leader; "count"; "more" ] @ nowhere)
                Expect.equal (put.Code, put.Output) (ExitCode.Ok, CommandOutput.lines [ "revision 7" ]) "the write is done"
                Expect.stringContains put.Errors "could not be written" "and the session is not kept"
                let! stopped = running.Stop()
                expectCleanStop stopped
            }))

/// As a process of its own: the log goes to the process's standard error.
let private quiet =
    taskCase "regatta dev --sites 2 does not warn of nodes that are still starting, or that stop together" (fun () ->
        Needs.unix "signals"

        withTempDirectory (fun directory ->
            task {
                let start = ProcessStartInfo("dotnet", RedirectStandardOutput = true, RedirectStandardError = true)

                for argument in
                    [ Path.Combine(AppContext.BaseDirectory, "regatta.dll")
                      "dev"
                      "--sites"
                      "2"
                      "--base-port"
                      "0"
                      "--data-dir"
                      directory ] do
                    start.ArgumentList.Add argument

                use child = nonNull (Process.Start start)
                let errors = child.StandardError.ReadToEndAsync()
                let mutable line: string | null = ""

                while not (isNull line) && line <> "ready" do
                    let! next = child.StandardOutput.ReadLineAsync()
                    line <- next

                // SIGTERM takes the path of Ctrl-C, and a process that was started in the background ignores SIGINT.
                let stoppedAt = DateTime.UtcNow
                Nodes.Machine.signal Nodes.Signal.terminate child.Id |> ignore
                let! errors = errors
                do! child.WaitForExitAsync()
                Expect.equal line "ready" errors
                Expect.isFalse (errors.Contains "refused") errors
                Expect.equal child.ExitCode 0 errors

                for logged in Regex.Matches(errors, @"(?m)^\S+Z(?= )") do
                    Expect.isLessThan (DateTimeOffset.Parse logged.Value).UtcDateTime stoppedAt $"a line after the signal:\n{errors}"
            }))

let private onPath =
    taskCase "regatta dev prints the line that makes the command available in another terminal, unless it is available" (fun () ->
        Needs.unix "sh"

        withTempDirectory (fun directory ->
            task {
                let! first = dev directory
                let! _ = first.Stop()
                let line = Regex.Match(first.StartupOutput, "^ +(export PATH=.*)$", RegexOptions.Multiline).Groups[1].Value
                let! printed = Process.RunAndCaptureTextAsync("sh", [ "-c"; $"{line}; regatta --version" ])
                Expect.isMatch printed.StandardOutput @"^\d+\.\d+" $"the version, after `{line}`"

                let arguments = [ "dev"; "--nodes"; "1"; "--base-port"; "0"; "--data-dir"; directory; "--log-level"; "ERROR" ]
                let! again = launch [ "PATH", $"/nowhere:{AppContext.BaseDirectory}" ] arguments
                let! _ = again.Stop()
                Expect.isFalse (again.StartupOutput.Contains "export PATH") again.StartupOutput
            }))

let tests = testList "dev" [ development; three; twoSites; onPath; Tier.medium (testSequenced quiet) ]
