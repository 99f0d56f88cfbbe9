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
        [ testCaseTask "shows sites, nodes, tables, keys and changes, is accessible, and says which site is behind and why" (fun () ->
              Machine.needsCommand "the console in a browser" "chromium"
              Machine.needsCommand "the console in a browser" "npm"

              inDirectory (fun directory ->
                  task {
                      let packages = [ "playwright-core@1.66.1"; "axe-core@4.14.1" ]

                      Machine.must "npm" ([ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; directory ] @ packages)
                      |> ignore

                      let script = Path.Combine(directory, "console.mjs")
                      File.Copy(Path.Combine(Build.repository, "tests", "Regatta.Cli.Tests", "console.mjs"), script)

                      let uses step (site: Running) =
                          let result = Machine.run (TimeSpan.FromMinutes 3.0) "node" [ script; step; site.Rest + "/" ]
                          Expect.equal result.Out "done\n" $"%s{step}: %s{result.Error}"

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

                      let! leader = start "leader" "north" [ "--replication.address"; free; "--tables.names"; "default" ]
                      let sites = leader.Announced.Split('\n') |> Array.find (fun line -> line.StartsWith "sites: ")
                      let! follower = start "follower" "south" [ "--replication.leader-address"; "http://" + sites.Substring(6).Trim() ]

                      for key, value in
                          [ "menu/cake", "5"; "menu/tea", "2"; "menu/tea", """{"price":9007199254740993,"to":[]}"""; "other", "" ] do
                          let! put = Run.at leader.Site [ "kv"; "put"; key; value ]
                          Expect.equal put.Errors "" "written"

                      uses "together" leader
                      let! _ = leader.Stop()
                      uses "alone" follower
                      let! _ = follower.Stop()
                      ()
                  })) ]
