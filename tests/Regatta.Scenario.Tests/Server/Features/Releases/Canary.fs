/// A canary site with applications, and the commands of a team that releases to it.
module Regatta.Scenario.Tests.Releases.Canary

open System
open System.IO
open System.Net.Http
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing.Sites

let private get (node: Node) (path: string) =
    http.GetAsync($"http://127.0.0.1:{node.Ports.Rest}/v1/{path}", HttpCompletionOption.ResponseHeadersRead)

/// An application that watches a prefix. Disposing it is its crash.
let watcher (node: Node) (prefix: string) = get node $"watch/default?prefix={prefix}"

/// Runs until it is disposed.
let background (work: CancellationToken -> Task) =
    let stop = new CancellationTokenSource()
    let running = work stop.Token

    { new IAsyncDisposable with
        member _.DisposeAsync() = ValueTask(Task.WhenAll(stop.CancelAsync(), running)) }

/// `regatta sync` to the directory `app`, with a hook that runs in the test's directory.
let sync (fleet: Fleet) (node: Node) (hook: string) (options: string list) =
    let directory = fleet.Path "app"

    let arguments =
        [ "sync"; directory; "--endpoints"; $"127.0.0.1:{node.Ports.Clients}"; "--exec"; $"cd {directory}/..; {hook}" ]

    background (fun stop -> start (arguments @ options) Stream.Null TextWriter.Null stop)

let planFile (fleet: Fleet) (plan: string) =
    File.WriteAllText(fleet.Path "plan.yaml", plan)
    fleet.Path "plan.yaml"

let init (fleet: Fleet) (node: Node) (plan: string) = succeeds (node.Run $"release init default --plan {planFile fleet plan}")

/// The leader site `lab`, whose table was staged with the content pay=100.
let labWith (fleet: Fleet) (plan: string) =
    task {
        let! node = fleet.Leader(named "lab" @ [ "--releases.allowed-hosts"; "127.0.0.1" ])
        let! _ = node.Put("pay", "100")
        do! init fleet node plan
        return node
    }

/// A new directory with these files.
let checkout (fleet: Fleet) (files: (string * string) list) =
    let directory = Directory.CreateDirectory(fleet.Path(Path.GetRandomFileName())).FullName
    files |> List.iter (fun (name, value) -> File.WriteAllText(Path.Combine(directory, name), value))
    directory

/// The CI job, for a commit with these files.
let runCiJob (fleet: Fleet) (node: Node) (files: (string * string) list) =
    (node.Run $"apply {checkout fleet files} --release --wait --yes").WaitAsync(testTimeout, clock ())

let expectExit (code: int) (pattern: string) (running: Task<Outcome>) : Task =
    task {
        let! outcome = running
        Expect.equal outcome.Code code (outcome.Errors + outcome.Output)
        Expect.isMatch (outcome.Errors + outcome.Output) pattern "the output"
    }

/// Repeats a command until its output matches.
let waitForStatus pattern (node: Node) = untilMatches pattern (fun () -> node.Run "release status default")

/// Turns access rules on. Returns the option with the token of each name, and of root.
let tokens (node: Node) (rights: (string * string) list) =
    task {
        let! root = output (node.Run "access token create root -o simple")
        do! succeeds (node.Run $"access grant root * admin --token={root}")
        let options = Collections.Generic.Dictionary(dict [ "root", $"--token={root}" ])

        for name, granted in rights do
            let! token = output (node.Run $"access token create {name} -o simple --token={root}")
            do! succeeds (node.Run $"access grant {name} default {granted} --token={root}")
            options[name] <- $"--token={token}"

        return options
    }
