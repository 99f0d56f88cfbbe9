/// The web console, in a real browser.
module ConsoleTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Launched

let all =
    testList
        "console"
        [ testCaseTask "browses, edits and reverts keys under the access rules, shows sites and releases, and is accessible" (fun () ->
              Machine.needsCommand "the console in a browser" "chromium"
              Machine.needsCommand "the console in a browser" "npm"

              inDirectory (fun directory ->
                  task {
                      let packages = [ "playwright-core@1.66.1"; "axe-core@4.14.1" ]

                      Machine.must "npm" ([ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; directory ] @ packages)
                      |> ignore

                      let script = Path.Combine(directory, "console.mjs")
                      File.Copy(Path.Combine(Build.repository, "tests", "Regatta.Cli.Tests", "console.mjs"), script)

                      let uses steps (site: Running) =
                          let result = Machine.run (TimeSpan.FromMinutes 5.0) "node" ([ script; site.Rest + "/" ] @ steps)
                          Expect.equal result.Out "done\n" $"%A{steps}: %s{result.Error}"

                      let free = "http://127.0.0.1:0"

                      let start role name more =
                          launch
                              []
                              ([ role
                                 "--memberlist.cluster-name"
                                 name
                                 "--data-dir"
                                 Path.Combine(directory, name)
                                 "--api.address"
                                 free
                                 "--rest.address"
                                 free
                                 "--log-level"
                                 "ERROR" ]
                               @ more)

                      let leading = [ "--replication.address"; free; "--tables.names"; "default" ]
                      let! leader = start "leader" "north" leading
                      let sites = leader.Announced.Split('\n') |> Array.find (fun line -> line.StartsWith "sites: ")
                      let! follower = start "follower" "south" [ "--replication.leader-address"; "http://" + sites.Substring(6).Trim() ]

                      uses [ "releases"; "fleet" ] leader
                      // Under a sub-path.
                      use nginx = new Proxy.Nginx(follower.Rest)
                      uses [ "browse"; "edit"; "formats"; "overview" ] { follower with Rest = nginx.Guided }
                      let! _ = leader.Stop()

                      // Meanwhile the leader site's last report grows old.
                      let audit = Path.Combine(directory, "audit.log")
                      let audited = [ "--audit.file"; audit; "--audit.writes"; "true" ]
                      let! guarded = start "leader" "east" (leading @ audited)
                      uses [ "rules" ] guarded
                      let! _ = guarded.Stop()
                      let saves = File.ReadAllLines audit |> Array.filter (fun line -> line.Contains "alice" && line.Contains "KV.Txn")
                      Expect.equal [ for line in saves -> line.Contains "\"OK\"" ] [ true; false ] "one save and one refusal are audited"

                      uses [ "alone" ] follower
                      let! _ = follower.Stop()
                      ()
                  }))

          testCase "the committed bundle of the editor is what its build script produces" (fun () ->
              Machine.needsCommand "the bundle of the console's editor" "npm"
              Machine.must (Path.Combine(Build.repository, "src/Regatta.WebConsole/editor/build")) [ "--check" ] |> ignore) ]
