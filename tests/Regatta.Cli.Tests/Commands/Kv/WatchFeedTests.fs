/// `regatta kv watch` as the feed of another system.
module WatchFeedTests

open System.IO
open System.Text
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Testing.Sites
open Workspace

let private feed = "kv watch --prefix a/ -o jsonl --position-file ~/position"

let private positionOf (shell: Shell) = if File.Exists(shell.Path "position") then File.ReadAllText(shell.Path "position") else ""

/// Runs the feed until its file has changed. Returns the lines.
let private runFeed (shell: Shell) (options: string) =
    let before = positionOf shell
    use output = new MemoryStream()
    use interrupt = new CancellationTokenSource()
    let context = Run.contextWith Stream.Null shell.Setup output TextWriter.Null
    let running = CommandLine.RunAsync(Array.ofList (shell.Words(feed + options)), context, interrupt.Token)
    wait (until "the position has changed" (fun () -> Task.FromResult(running.IsCompleted || positionOf shell <> before)))
    interrupt.Cancel()
    Expect.equal (wait running) ExitCode.Ok "the exit code"

    [ for line in Encoding.UTF8.GetString(output.ToArray()).Split('\n') do
          if line <> "" then JsonElement.Parse line ]

let private describe (line: JsonElement) =
    let field (name: string) = string (line.GetProperty name)
    $"""{line.GetProperty("kv").GetProperty "key"} {field "author"} {field "message"} {field "last"}"""

let tests =
    testList
        "regatta kv watch as a feed"
        [ oneSite "has each revision's author and end, and continues where its file says" (fun shell ->
              Expect.isEmpty (runFeed shell "") "the first run"
              let alice = "--token=" + shell.Output(ExitCode.Ok, "access token create alice").Trim()
              shell.Write [ "txn", "success:\nput a/1 v\nput a/2 v\nput b/1 v\n" ]
              List.iter shell.Do [ "kv put b/2 v -m secret"; $"kv txn ~/txn -m ticket-42 {alice}"; "kv del a/1" ]
              let lines = runFeed shell ""
              Expect.equal (List.map describe lines) [ "a/1 alice ticket-42 False"; "a/2 alice ticket-42 True"; "a/1   True" ] "the lines"
              Expect.isMatch (string (lines.Head.GetProperty "time")) @"^\d{4}-.*Z$" "the time"
              shell.Do "kv put a/3 v"
              Expect.equal (List.map describe (runFeed shell " --from-revision 1")) [ "a/3   True" ] "the next run"
              shell.Write [ "position", string ((List.last lines).GetProperty "position") ]
              Expect.equal (List.map describe (runFeed shell "")) [ "a/3   True" ] "a run from the position that the reader has kept")

          oneSite "goes on with the successor of its token" (fun shell ->
              let root = "--token=" + shell.Output(ExitCode.Ok, "access token create root").Trim()
              List.iter shell.Do [ $"access grant root * admin {root}"; $"access grant feed default read {root}" ]
              let rotate () = shell.Write [ "token", shell.Output(ExitCode.Ok, $"access token create feed {root}") ]
              rotate ()
              let hash = System.Security.Cryptography.SHA256.HashData(Encoding.UTF8.GetBytes(File.ReadAllText(shell.Path "token").Trim()))
              use output = new MemoryStream()
              use interrupt = new CancellationTokenSource()
              let context = Run.contextWith Stream.Null shell.Setup output TextWriter.Null
              let running = CommandLine.RunAsync(Array.ofList (shell.Words $"{feed} --token-file ~/token"), context, interrupt.Token)

              let expectEvent () =
                  let before = output.Length
                  shell.Do $"kv put a/1 v {root}"
                  wait (until "the event" (fun () -> Task.FromResult(running.IsCompleted || output.Length > before)))

              wait (until "the first position" (fun () -> Task.FromResult(running.IsCompleted || positionOf shell <> "")))
              expectEvent ()
              rotate ()
              shell.Do $"access token delete feed --id {System.Convert.ToHexStringLower(hash, 0, 8)} {root}"
              expectEvent ()
              interrupt.Cancel()
              Expect.equal (wait running) ExitCode.Ok "the exit code")

          oneSite "refuses a file without a position, and one of a replaced table" (fun shell ->
              shell.Write [ "position", "notes" ]
              shell.ExpectFailure(ExitCode.Usage, feed, "does not hold a position")
              File.Delete(shell.Path "position")
              shell.Do "kv put a/1 v"
              Expect.hasLength (runFeed shell " --from-revision 1") 1 "the first run"
              List.iter shell.Do [ "backup create ~/backups"; "backup restore ~/backups --replace --yes" ]
              shell.ExpectFailure(ExitCode.Failed, feed, "delete the file, and pass --from-revision")) ]
