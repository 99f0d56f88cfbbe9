/// The web console, in a real browser.
module ConsoleTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Installs Playwright and one more package.
let private install directory package =
    Machine.runOrFail "npm" [ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; directory; "playwright-core@1.66.1"; package ]
    |> ignore

let private needsBrowser () =
    for program in [ "chromium"; "npm" ] do
        Machine.needsCommand "the console in a browser" program

/// Returns a function that takes steps of console.mjs in a new browser, at the console with the given URL.
let private installSteps (directory: string) =
    Directory.CreateDirectory directory |> ignore
    install directory "axe-core@4.14.1"

    for file in Directory.GetFiles(Path.Combine(Build.repository, "tests/Regatta.Cli.Tests/WebConsole"), "*.mjs") do
        File.Copy(file, Path.Combine(directory, FileInfo(file).Name))

    fun (steps: string list) (url: string) ->
        let result = Machine.run (TimeSpan.FromMinutes 5.0) "node" ([ Path.Combine(directory, "console.mjs"); url + "/" ] @ steps)
        Expect.equal result.Out "done\n" $"%A{steps}: %s{result.Error}"

let all =
    testList
        "console"
        [ taskCase "browses, edits and reverts keys under the access rules, shows sites and releases, and is accessible" (fun () ->
              needsBrowser ()

              withFleet InProcess (fun fleet ->
                  task {
                      let directory = fleet.Path "browser"
                      let uses = installSteps directory
                      let! leader = fleet.Leader(named "north")
                      let! follower = fleet.Follower(leader, named "south")
                      uses [ "releases"; "fleet"; "lag" ] leader.Rest
                      // Under a sub-path.
                      use nginx = new Proxy.Nginx(follower.Rest)
                      uses [ "browse"; "search"; "edit"; "formats"; "log"; "overview" ] nginx.GuideUrl
                      uses [ "releaseDialogs" ] nginx.GuideUrl
                      do! leader.Stop()

                      // Meanwhile the leader site's last report grows old.
                      let audit = Path.Combine(directory, "audit.log")
                      let audited = [ "--audit.file"; audit; "--audit.writes"; "true" ]
                      let! guarded = fleet.Leader(named "east" @ audited)
                      uses [ "rules"; "releaseRights" ] guarded.Rest
                      do! guarded.Stop()
                      let saves = File.ReadAllLines audit |> Array.filter (fun line -> line.Contains "alice" && line.Contains "KV.Txn")
                      Expect.equal [ for line in saves -> line.Contains "\"OK\"" ] [ true; false ] "one save and one refusal are audited"

                      uses [ "alone"; "promoted" ] follower.Rest
                      do! follower.Stop()

                      let! revoking = fleet.Leader()
                      uses [ "firstRule"; "lostRights"; "nextUser"; "unsavedEdit" ] revoking.Rest
                      do! revoking.Stop()

                      // Only node 1 makes backups. Node 3 fails while it leads a table.
                      let west = fleet.LeaderSite(3, named "west")
                      let backups = [ "--backup.storage"; fleet.Path "backups" ]
                      let! _ = Threading.Tasks.Task.WhenAll [| west[0].Start backups; west[1].Start(); west[2].Start() |]
                      uses [ "healthy" ] west[0].Rest
                      do! west[2].Stop()
                      uses [ "degraded" ] west[0].Rest
                  }))

          taskCase "tells the truth about lost replies, old data and a stale site, and offers only what can work" (fun () ->
              needsBrowser ()

              withFleet InProcess (fun fleet ->
                  task {
                      let uses = installSteps (fleet.Path "browser")
                      let! leader = fleet.Leader(named "north" @ [ "--changelog.max-count"; "30" ])
                      let! follower = fleet.Follower(leader, named "south")
                      let edits = [ "lostReplies"; "oldData"; "oddNames"; "conflict"; "tooLarge"; "largeYaml"; "failedBackups" ]
                      uses (edits @ [ "lostReleaseReplies"; "hotfix"; "unloadedChanges" ]) follower.Rest
                      leader.Link.Close()
                      do! succeeds (leader.Run "release abort flags")
                      uses [ "staleSite"; "emergencyCommand" ] follower.Rest
                      do! follower.Stop()
                      uses [ "restoreOldKey"; "deepSearch"; "searchFolder"; "offeredButtons"; "olderNode" ] leader.Rest
                  }))

          testCase "people sign in with a real OpenID Connect provider, as docs/how-to/sign-in.md says" (fun () ->
              for program in [ "chromium"; "npm"; "curl" ] do
                  Machine.needsCommand "sign-in in a browser" program

              use scratch = new TempDirectory()
              install scratch.Path "oidc-provider@9.16.1"

              for file in
                  [ "tests/Regatta.Cli.Tests/WebConsole/sign-in.mjs"; "docs/how-to/sign-in.md"; "docs/examples/sign-in/provider.mjs" ] do
                  File.Copy(Path.Combine(Build.repository, file), scratch.PathOf(FileInfo(file).Name))

              use eu = Ports.Take()
              use us = Ports.Take()
              use issuer = Ports.Take()
              let arguments = [ scratch.PathOf "sign-in.mjs"; Build.regatta; string eu.Base; string us.Base; string issuer.Base ]
              let result = Machine.run (TimeSpan.FromMinutes 10.0) "node" arguments
              Expect.equal result.ExitCode 0 result.Error)

          testCase "the committed bundle of the editor is what its build script produces" (fun () ->
              Machine.needsCommand "the bundle of the console's editor" "npm"
              Machine.runOrFail (Path.Combine(Build.repository, "src/Regatta.WebConsole/editor/build")) [ "--check" ] |> ignore) ]
