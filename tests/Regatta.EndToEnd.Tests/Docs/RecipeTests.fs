/// The guides for Open Policy Agent, feature flags and nginx, with the real programs.
module Regatta.EndToEnd.Tests.RecipeTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

type private Recipe =
    {
        Page: string
        Programs: string list
        Table: string
        /// What the guide says that the programs need.
        Rights: string
        /// What the release log must say about the bad changes.
        Reasons: string list
    }

let private opa =
    { Page = "docs/how-to/opa.md"
      Programs = [ "opa" ]
      Table = "policy"
      Rights = "read"
      Reasons = [ "health/access.*500" ] }

let private flags =
    { Page = "docs/how-to/feature-flags.md"
      Programs = [ "npm" ]
      Table = "flags"
      Rights = "read,reject"
      Reasons = [ "rejected.*--exec"; "rejected.*Microsoft.Targetting" ] }

let private nginx =
    { Page = "docs/how-to/nginx.md"
      Programs = [ "nginx"; "git" ]
      Table = "web"
      Rights = "read,reject"
      Reasons = [ "Typo"; "rejected.*--check"; "Outage"; "failed.* 502" ] }

/// Runs a guide section by section. Its background jobs keep running until it is disposed.
/// `sites` maps the ports of `regatta dev` to the real ones. The file /tmp/NAME.env has the environment of root, ci or app.
type private Guide(recipe: Recipe, scratch: TempDirectory, sites: Map<string, int>) =
    let programs = Ports.Take()
    let page = DocumentTests.read recipe.Page
    let lines = List.zip (List.ofArray (page.Split '\n')) (DocumentTests.shellLines page)

    let adapt (text: string) =
        let port (regexMatch: Match) = defaultArg (sites.TryFind regexMatch.Value) (programs.Base + int regexMatch.Value % 10) |> string
        Regex.Replace(text, @"\b(8[4-6]4[36]|900[1-4])\b", MatchEvaluator port).Replace("/tmp/", scratch.Path + "/")

    let section (heading: string) =
        lines
        |> List.skipWhile (fun (text, _) -> text <> $"## {heading}")
        |> List.tail
        |> List.takeWhile (fun (text, _) -> not (text.StartsWith("## ", StringComparison.Ordinal)))
        |> List.map snd

    let cdCommand = section "Set up" |> List.find _.StartsWith("cd ", StringComparison.Ordinal)

    let run (identity: string) (commands: string list) =
        let start =
            [ ""
              "trap 'jobs -p >> /tmp/jobs' EXIT"
              "trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR"
              "export PATH=\"$PWD/src/Regatta.Cli/bin/Release/net11.0:$PATH:/usr/sbin\""
              "export GIT_CONFIG_GLOBAL=/dev/null GIT_{AUTHOR,COMMITTER}_{NAME,EMAIL}=test"
              $". /tmp/{identity}.env" ]

        DocumentTests.run recipe.Page (start @ commands) "" scratch adapt

    /// Saves the table's keys at a site, with the revisions of their last changes.
    let save (port: int) (name: string) =
        "curl -fsS --oauth2-bearer \"${REGATTA_TOKEN:- }\" -H 'regatta-observer: true' "
        + $"'http://127.0.0.1:{port}/v1/kv/{recipe.Table}?consistency=global' | jq -e .items > /tmp/{port}.{name}"

    do File.WriteAllText(scratch.PathOf "jobs", "")

    member _.Run(identity, commands) = run identity commands

    member _.SetUp() =
        let asApp (line: string) = if Regex.IsMatch(line, "regatta sync | &$") then $". /tmp/app.env\n{line}\n. /tmp/root.env" else line
        run "root" (List.map asApp (section "Set up"))

    /// Each guide's change is about Bob. With another name, it is a new change.
    member _.Release(name: string) = run "ci" (cdCommand :: [ for line in section "Release a change" -> line.Replace("bob", name) ])

    /// A change that is taken back leaves a newer revision on its key. Only the first ring may have one.
    member _.CatchBadChange() =
        run
            "ci"
            [ cdCommand
              "set -o pipefail"
              for port in [ 8546; 8646 ] do
                  save port "before"
              yield! section "Catch a bad change"
              for port in [ 8546; 8646 ] do
                  save port "after"
              "diff /tmp/8546.before /tmp/8546.after"
              "cmp -s /tmp/8646.before /tmp/8646.after  # exit code 1"
              $"regatta release log {recipe.Table} -o simple > /tmp/releases.log" ]

        for reason in recipe.Reasons do
            Expect.isMatch (File.ReadAllText(scratch.PathOf "releases.log")) reason "the release log"

    interface IDisposable with
        member _.Dispose() =
            for group in File.ReadAllLines(scratch.PathOf "jobs") do
                Machine.signal Signal.kill (-(int group)) |> ignore

            (programs :> IDisposable).Dispose()

let private identities = [ "root"; "ci"; "app" ]
let private needsPrograms (recipe: Recipe) = List.iter (Machine.needsCommand recipe.Page) ([ "curl"; "jq" ] @ recipe.Programs)

let private asWritten (recipe: Recipe) =
    taskCase $"the commands of {recipe.Page} release a good change, and stop bad ones at the first site" (fun () ->
        task {
            needsPrograms recipe
            use scratch = new TempDirectory()
            let! dev, ports = DocumentTests.startDev scratch "regatta dev --sites eu,us,asia"
            use _ = dev

            for name in identities do
                File.WriteAllText(scratch.PathOf $"{name}.env", $"export REGATTA_DEV_DIR={scratch.Path}/dev REGATTA_CONTEXT=dev-eu")

            use guide = new Guide(recipe, scratch, ports)
            guide.SetUp()
            guide.Release "bob"
            guide.CatchBadChange()
        })

/// Gives each identity a token, its rights, and contexts with the names that `regatta dev` uses.
let private secure (recipe: Recipe) =
    [ for name in identities do
          $"token=$(regatta access token create {name} --endpoints 127.0.0.1:8443)"
          $"echo $token > /tmp/{name}.token"
          $"echo export XDG_CONFIG_HOME=/tmp/{name} REGATTA_TOKEN=$token REGATTA_CONTEXT=dev-eu > /tmp/{name}.env"

          for site, port in [ "eu", 8443; "us", 8543; "asia", 8643 ] do
              $"env -u REGATTA_CONTEXT XDG_CONFIG_HOME=/tmp/{name} regatta context set dev-{site} --endpoints 127.0.0.1:{port} "
              + $"--token-file /tmp/{name}.token"

          if name = "root" then ". /tmp/root.env; regatta access grant root '*' admin"
      $"regatta access grant ci {recipe.Table} read,release"
      $"regatta access grant ci {recipe.Table}@draft write"
      $"regatta access grant app {recipe.Table} {recipe.Rights}" ]

let private throughFailures (recipe: Recipe) =
    onProcesses $"the programs of {recipe.Page} work with access rules, through elections and a forced promotion" (fun fleet ->
        task {
            needsPrograms recipe
            Expect.stringContains (DocumentTests.read recipe.Page) $"`{recipe.Rights}`" "the guide names the rights"
            use scratch = new TempDirectory()
            let! eu = fleet.Leader(named "eu")
            let us = fleet.FollowerSite([ eu ], 3, named "us")
            do! Fleet.Start us
            let! asia = fleet.Follower(eu, named "asia")

            let ports =
                [ for first, (node: Node) in [ 844, eu; 854, us.Head; 864, asia ] do
                      yield! [ $"{first}3", node.Ports.Clients; $"{first}6", node.Ports.Rest ] ]

            use guide = new Guide(recipe, scratch, Map ports)
            File.WriteAllText(scratch.PathOf "root.env", "")
            guide.Run("root", secure recipe)
            guide.SetUp()

            // Every Raft group loses its leader at least once, and the programs lose their node.
            for node in us do
                do! node.Stop()
                do! node.Start()

            guide.Release "carol"
            do! eu.Stop()
            let promote = "regatta site promote --context dev-us --force --old-leader-stopped --accept-loss --yes"
            guide.Run("root", [ promote; "sed -i s/dev-eu/dev-us/ /tmp/*.env" ])
            guide.Release "dave"
            let token = File.ReadAllText(scratch.PathOf "app.token").Trim()
            let atUs = Http.Table(us.Head.Ports, recipe.Table).With("Authorization", $"Bearer {token}")
            let elapsed, before = stopwatch (), atUs.RequestCount()
            guide.CatchBadChange()
            // The test sends two requests, and OPA one per minute.
            let requests = atUs.RequestCount() - before
            Expect.isTrue (requests >= 2 && requests <= 4 + int (elapsed ()).TotalMinutes) $"{requests} requests while nothing changed"
        })

let tests =
    let both recipe = TestList([ asWritten recipe; throughFailures recipe ], Normal)
    testList "recipes" [ both opa; both nginx; Builds.exclusive (both flags); OpaPollingTests.tests ]
