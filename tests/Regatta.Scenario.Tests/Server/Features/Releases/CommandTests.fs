/// `regatta release` and `regatta apply --release`. The tests of docs/how-to/releases.md and the tutorial cover the everyday steps.
module Regatta.Scenario.Tests.Releases.CommandTests

open System
open System.IO
open System.Text
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli.Running
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Sites

let private wait (running: Task<'a>) = running.WaitAsync(testTimeout).GetAwaiter().GetResult()

/// Calls `action` once, as soon as a command has printed the cue.
type private Screen(trigger: string, action: unit -> unit) =
    inherit MemoryStream()
    let once = lazy (action ())
    member screen.Text = Encoding.UTF8.GetString(screen.ToArray())

    override screen.Write(buffer: byte array, offset: int, count: int) =
        base.Write(buffer, offset, count)
        if screen.Text.Contains trigger then once.Force()

/// Runs commands against one node. `~` is the test's directory.
type private Operator(fleet: Fleet, node: Node) =
    member _.Write(file: string, text: string) = File.WriteAllText(fleet.Path file, text)

    /// Expects the exit code, and the text on either stream. Returns everything that was printed.
    member _.Run(line: string, code: int, text: string, trigger: string, action: unit -> unit) =
        use screen = new Screen(trigger, action)
        use errors = new StreamWriter(screen, AutoFlush = true)
        let words = $"{line} --endpoints 127.0.0.1:{node.Ports.Clients}".Replace("~", fleet.Path "").Split ' '
        let actual = wait (start (List.ofArray words) screen errors CancellationToken.None)
        Expect.equal actual code $"{line}: {screen.Text}"
        Expect.stringContains screen.Text text line
        screen.Text

    member user.Output(line: string) = user.Run(line, ExitCode.Ok, "", "", ignore)
    member user.ExpectExit(code: int, line: string, text: string) = user.Run(line, code, text, "", ignore) |> ignore
    member user.ExpectOutput(line: string, text: string) = user.ExpectExit(ExitCode.Ok, line, text)
    member user.Do(line: string) = user.ExpectOutput(line, "")

    /// Someone else runs the `others` once the command has printed the cue.
    member user.RunWithRace(line: string, trigger: string, others: string list, code: int, text: string) =
        user.Run(line, code, text, trigger, (fun () -> List.iter user.Do others)) |> ignore

    member _.ExpectContent(table: string, content: string) = Expect.equal (wait (node.Content table)) content table

let private scenario name (body: Operator -> Node -> unit) =
    onRealNodes name (fun fleet ->
        task {
            let! node = StepTests.startStaged fleet
            do! Task.Factory.StartNew((fun () -> body (Operator(fleet, node)) node), TaskCreationOptions.LongRunning)
        })

let private reviewed =
    scenario "start releases only what was reviewed, and a repeated promote skips no ring" (fun user node ->
        user.ExpectExit(ExitCode.Failed, "release start default", "nothing to release")
        user.Do "kv put -t default@draft a 2"
        user.ExpectExit(ExitCode.Usage, "release start default", "~ a\nplan:")
        user.RunWithRace("release start default -y", "plan:", [ "kv put -t default@draft b 1" ], ExitCode.Failed, "since you reviewed it")
        user.Do "release start default --dry-run"
        user.ExpectContent("default@canary", "a=1")
        user.ExpectOutput("release start default -y -m why\u001b", "why\\x1b")
        let id = JsonElement.Parse(user.Output "release status default -o json").GetProperty "release"
        user.ExpectOutput($"release log default --release {id}", "~ a\n    - 1\n    + 2\n")
        user.ExpectExit(ExitCode.Failed, "release start default --dry-run --show-values", "~ a\n    - 1\n    + 2\n")
        user.ExpectOutput("release promote default --from canary", "ring world")
        user.ExpectExit(ExitCode.Failed, "release promote default --from canary", "not the one that you named")
        user.ExpectExit(ExitCode.Failed, "release abort default --release 1", "not the one that you named")
        user.ExpectOutput("release pause default", "regatta release resume default")
        user.ExpectExit(ExitCode.Failed, "release start default -y", "continue it with `regatta release resume default")
        wait (expectRefused "release resume default" (node.StartRelease()))
        use status = JsonDocument.Parse(user.Output "release status default -o json")
        let rings = [ for ring in status.RootElement.GetProperty("rings").EnumerateArray() -> string (ring.GetProperty "state") ]
        Expect.equal rings [ "released"; "paused" ] "the rings"

        let hint = user.Output("release abort default").TrimEnd().Split '\n' |> Array.last
        wait (output (regatta (hint.Replace("regatta", "") + " --yes"))) |> ignore
        user.ExpectContent("default@draft", "a=1")
        user.ExpectExit(ExitCode.Failed, "release promote default", "no running release"))

let private watched =
    scenario "status --watch exits with the outcome of its release, even if the next one has started" (fun user node ->
        let watch, start, promote = "release status default --watch", "release start default -y", "release promote default"
        user.Do "kv put -t default@draft a 2"
        user.Do start
        user.RunWithRace(watch, "To take it back", [ "release abort default"; start + " --insist" ], ExitCode.Failed, "was aborted")
        user.RunWithRace(watch, "To take it back", [ promote; promote ], ExitCode.Ok, "is complete")
        user.ExpectOutput("release rollback default -y", "The draft keeps what you rolled back")
        user.ExpectContent("default@canary", "a=1")
        user.Do $"release abort default -m enough --release {(wait (node.Status())).Release}"
        user.ExpectExit(ExitCode.Failed, watch, "enough"))

let private applied =
    scenario "apply --release releases its files and nobody else's changes" (fun user _ ->
        let apply = "apply ~/keys.yaml --release -y"
        user.Write("keys.yaml", "a: 1")
        user.ExpectOutput(apply, "nothing to release")
        user.ExpectExit(ExitCode.Failed, "apply ~/keys.yaml -y", "cannot apply files directly")
        user.Write("keys.yaml", "a: 2")
        user.ExpectExit(ExitCode.Failed, "apply ~/keys.yaml -y", "add --release")
        let put, delete = "kv put -t default@draft theirs 1", "kv del -t default@draft theirs"
        user.RunWithRace(apply, "plan:", [ put ], ExitCode.Failed, "theirs changed after the plan")
        user.Do delete
        user.RunWithRace(apply, "plan:", [ put; delete ], ExitCode.Failed, "someone else wrote to the draft")
        user.ExpectContent("default@draft", "a=1")
        user.Do "kv put -t default@draft a 2"
        user.Do put
        user.ExpectContent("default@canary", "a=1")

        user.Write("keys.yaml", "a: 3")
        user.ExpectExit(ExitCode.Failed, apply, "other unreleased changes: theirs")
        user.ExpectExit(ExitCode.Failed, apply + " --prune --prefix app/", "other unreleased changes: a, theirs")
        user.ExpectOutput(apply + " --prune --dry-run", "overwrites unreleased changes to a, theirs")
        user.RunWithRace(apply + " --prune", "plan:", [ "release start default -y" ], ExitCode.Failed, "still in progress")
        user.ExpectContent("default@draft", "a=2 theirs=1")
        user.Do "release abort default"
        user.ExpectOutput(apply + " --prune --show-values", "~ a\n    - 1\n    + 3\nplan:")
        user.ExpectContent("default@canary", "a=3")

        user.Do "release abort default"
        user.Do "release hotfix default kill/x on"
        user.Write("keys.yaml", "a: 5")
        user.ExpectOutput(apply + " --prune --dry-run", "the hotfix of kill/x stays")
        user.Do "release hotfix default kill/x --lift"
        user.ExpectOutput(apply + " --prune --dry-run", "replaces the lifted hotfix of kill/x")
        user.Do apply
        user.ExpectContent("default@canary", "a=5 kill/x=on")
        user.ExpectExit(ExitCode.Usage, "release hotfix default kill/x", "one of VALUE, --delete or --lift")
        user.Do "release hotfix default kill/x --delete"
        user.ExpectContent("default@world", "a=1")
        user.Write("keys.yaml", "a: 4")
        user.ExpectOutput("apply ~/keys.yaml -t default@draft -y", "until you run: regatta release start default"))

let private guarded =
    scenario "a refused plan is reported with its file, and only --override-guards gets past a guard" (fun user _ ->
        let plan site = $"guards:\n  max-deleted: 0%%\nrings:\n- {{ name: canary, sites: [{site}], bake: 1h }}\n- name: world"
        user.Write("plan.yaml", plan "")
        user.ExpectExit(ExitCode.Usage, "release init default --plan ~/plan.yaml", "plan.yaml, line 4: ")
        user.Write("plan.yaml", plan "lab")
        user.Do "release init default --plan ~/plan.yaml"
        user.Write("keys.yaml", "b: 1")
        user.ExpectExit(ExitCode.Failed, "apply ~/keys.yaml --release --prune -y", "to the table default@draft without --release")
        user.Do "apply ~/keys.yaml -t default@draft --prune -y"
        user.ExpectExit(ExitCode.Failed, "release start default --dry-run", "guard violated: ")
        user.ExpectExit(ExitCode.Failed, "release start default -y", "add --override-guards")
        user.ExpectContent("default", "a=1")
        user.ExpectOutput("release start default -y --override-guards", "Overridden: ")
        user.ExpectContent("default", "b=1"))

let private refusedLate =
    scenario "apply --release restores the draft if a guard is added after its checks" (fun user _ ->
        user.Write("plan.yaml", "guards: { max-deleted: 0% }\nrings: [{ name: canary, sites: [lab] }, { name: world }]")
        user.Write("keys.yaml", "{ b: 1, c: 1 }")
        user.Do "kv put -t default@draft c unreleased"
        let addGuard = "release init default --plan ~/plan.yaml"
        user.RunWithRace("apply ~/keys.yaml --release --prune -y", "plan:", [ addGuard ], ExitCode.Failed, "left no change in the draft")
        user.ExpectContent("default@draft", "a=1 c=unreleased"))

let private cutOff =
    simulated "a release can be started at a follower site, and status names a site that missed the abort" (fun fleet ->
        task {
            let! node = fleet.Leader(named "eu")
            let! lab = fleet.Follower(node, named "lab")

            let expectOutput (command: string) (text: string) =
                eventually $"{command} shows '{text}'" (fun status -> status.Output.Contains text) (fun () -> node.Run command)

            do! expectOutput "status -o json" "\"lab\""
            do! node.Init(ReleasePlan(twoRings (), Thresholds = ReleaseThresholds(MinReaders = 0u)))
            do! lab.WaitForContent("default@draft", "")
            File.WriteAllText(fleet.Path "keys.yaml", "a: 1")
            do! succeeds (lab.Run $"""apply {fleet.Path "keys.yaml"} --release -y -m first""")
            do! expectOutput "release status default" "is baking in ring canary, "
            node.Link.Close()
            do! succeeds (node.Run "release abort default")
            do! expectOutput "release status default" "lab (not reporting, last had release \"first\" ("
        })

let private listing =
    scenario "a dry run lists every page of changes, and completion offers neither drafts nor rings" (fun user node ->
        user.Write("large", String('x', 600_000))

        for key in [ "b"; "c"; "d" ] do
            user.Do $"kv put -t default@draft {key} @~/large"

        user.ExpectOutput("release start default --dry-run -o simple", "create\tb\ncreate\tc\ncreate\td\n")

        for typed, expected in [ "status de", "default\n"; "hotfix default ", "a\n" ] do
            let line = $"regatta release --endpoints 127.0.0.1:{node.Ports.Clients} {typed}"
            use screen = new Screen("", ignore)
            wait (start [ $"[suggest:{line.Length}]"; line ] screen TextWriter.Null CancellationToken.None) |> ignore
            Expect.equal screen.Text expected typed)

let tests =
    testList "commands" (reviewed :: List.map Tier.medium [ applied; watched; guarded; refusedLate; cutOff; listing ])
