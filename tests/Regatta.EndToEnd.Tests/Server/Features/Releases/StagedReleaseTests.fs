/// Staged releases as a team runs them: with real programs, TLS and access rules.
module Regatta.EndToEnd.Tests.StagedReleaseTests

open System
open System.IO
open System.Net.Http
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// nginx with a server block that `regatta sync --exec` keeps up to date from the table `default`.
type private SyncedNginx(endpoint: string) =
    let scratch = new TempDirectory()
    let ports = Ports.Take()
    let http = new HttpClient(new SocketsHttpHandler(UseProxy = false))
    let file (name: string) = Path.Join(scratch.Path, name)
    let arguments = [ "-p"; scratch.Path; "-c"; "nginx.conf"; "-e"; "stderr" ]
    let nginx = String.concat " " ("nginx" :: arguments)
    let hook = $"cd {scratch.Path} && cat live/site.conf >> seen && {nginx} -t && {nginx} -s reload && touch reloaded"

    let configuration =
        [ "daemon off; pid pid; events {} http { access_log off; keepalive_timeout 0;"
          for kind in [ "client_body"; "proxy"; "fastcgi"; "uwsgi"; "scgi" ] do
              $"{kind}_temp_path temp;"
          $"server {{ listen 127.0.0.1:{ports.Base}; include live/site.conf; }} }}" ]

    do File.WriteAllLines(file "nginx.conf", configuration)
    let sync = new BackgroundProcess(Build.regatta, [ "sync"; "--endpoints"; endpoint; file "live"; "--exec"; hook ])
    let disposables = ResizeArray<IDisposable> [ scratch :> IDisposable; ports; http; sync ]

    member _.Address = $"127.0.0.1:{ports.Base}"

    /// Every configuration that the hook has run on.
    member _.SeenConfigs = File.ReadAllLines(file "seen") |> List.ofArray |> List.distinct

    member _.WaitForConfig(site: string) =
        let live = file "live/site.conf"
        sync.WaitUntil(site, fun () -> File.Exists live && File.ReadAllText(live).Trim() = site)

    member server.WaitUntilServes(text: string) =
        let answers () =
            use reply = http.GetAsync($"http://{server.Address}").GetAwaiter().GetResult()
            reply.Content.ReadAsStringAsync().GetAwaiter().GetResult().Trim() = text

        sync.WaitUntil(text, answers)

    /// Completes when sync, which repeats a failed hook, has reloaded nginx.
    member _.Start() =
        File.Delete(file "reloaded")
        disposables.Add(new BackgroundProcess("nginx", arguments))
        sync.WaitUntil("a reload", fun () -> File.Exists(file "reloaded"))

    member _.Stop() =
        Machine.runOrFail "nginx" (arguments @ [ "-s"; "stop" ]) |> ignore
        Polling.until "the end of nginx" (fun () -> not (File.Exists(file "pid")))

    interface IDisposable with
        member _.Dispose() = Seq.rev disposables |> Seq.iter _.Dispose()

/// The answer is also a metric, so Prometheus can scrape it.
let private configFor (version: int) = $"return 200 'version {version}\\n';"

let private startPrometheus (scratch: TempDirectory) (rings: (string * SyncedNginx) list) =
    let targets =
        [ for ring, server in rings -> $"{{ targets: ['{server.Address}'], labels: {{ ring: {ring} }} }}" ]
        |> String.concat ", "

    let file = scratch.PathOf "prometheus.yml"
    File.WriteAllText(file, $"scrape_configs: [{{ job_name: nginx, scrape_interval: 2s, static_configs: [{targets}] }}]")
    Prometheus.Start(file, scratch.PathOf "prometheus")

let private untilUp (prometheus: Prometheus) (servers: int) =
    let condition () =
        task {
            let! up = prometheus.Query "up == 1"
            return up.Length = servers
        }

    prometheus.WaitUntil($"{servers} servers are up", condition)

let private plan (prometheus: Prometheus) =
    [ "rings: [{ name: canary, sites: [lab], bake: 10s }, { name: world }]"
      $"checks: [{{ prometheus: '{prometheus.Address}', query: 'up{{ring=\"$ring\"}}', min: 1 }}]" ]

/// Runs a command, and checks its exit code and a part of its output.
let private expectAt (endpoint: string) (code: int) (text: string) (command: string) =
    let arguments = [ yield! command.Split ' '; "--endpoints"; endpoint; "--timeout"; "60s" ]
    let result = Machine.run (TimeSpan.FromMinutes 3.0) Build.regatta arguments
    Expect.equal result.ExitCode code $"{command}: {result.Out}{result.Error}"
    Expect.stringContains (result.Out + result.Error) text command

let private realPrograms =
    taskCase "nginx and Prometheus stop bad releases, retries are refused, and a rollback completes while nginx is down" (fun () ->
        task {
            List.iter (Machine.needsCommand "a release to real programs") [ "nginx"; "prometheus" ]
            use scratch = new TempDirectory()
            let! dev, ports = DocumentTests.startDev scratch "regatta dev --sites eu,lab --nodes 1"
            use _ = dev
            let endpoints = [ for port in [ "8443"; "8453" ] -> $"127.0.0.1:{ports[port]}" ]
            let expect = expectAt endpoints[0]
            let files, planFile = Directory.CreateDirectory(scratch.PathOf "files").FullName, scratch.PathOf "plan.yaml"

            let apply (site: string) =
                File.WriteAllLines(Path.Join(files, "site.conf"), [ site ])
                $"apply {files} --yes"

            let release site = apply site + " --release --wait"
            expect 0 "" (apply (configFor 1))
            use world = new SyncedNginx(endpoints[0])
            use canary = new SyncedNginx(endpoints[1])
            use! prometheus = startPrometheus scratch [ "canary", canary; "world", world ]

            for server in [ canary; world ] do
                do! server.WaitForConfig(configFor 1)
                do! server.Start()

            do! untilUp prometheus 2
            File.WriteAllLines(planFile, plan prometheus)
            expect 0 "" $"release init default --plan {planFile}"

            // `nginx -t` refuses the first one. The second is valid, so only Prometheus notices it.
            for site, reason in [ "retrun 200;", "1 rejected"; "return 502;", canary.Address ] do
                expect 1 reason (release site)
                expect 6 reason (release site)
                do! canary.WaitForConfig(configFor 1)
                do! canary.WaitUntilServes "version 1"
                do! untilUp prometheus 2

            expect 0 "" (release (configFor 2))

            for server in [ canary; world ] do
                do! server.WaitUntilServes "version 2"
                do! server.Stop()

            do! untilUp prometheus 0
            expect 0 "" "release rollback default --yes"
            expect 0 "" "release status default --watch"
            expect 0 "nothing to roll back" "release rollback default --yes"

            for server in [ canary; world ] do
                do! server.WaitForConfig(configFor 1)
                do! server.Start()
                do! server.WaitUntilServes "version 1"

            expect 6 "was rolled back" (release (configFor 2))

            Expect.equal
                canary.SeenConfigs
                [ configFor 1; "retrun 200;"; "return 502;"; configFor 2 ]
                "the configurations in the first ring"

            Expect.equal world.SeenConfigs [ configFor 1; configFor 2 ] "the configurations in the last ring"
        })

/// The options of a site with TLS. All sites share one CA.
let private withTls (scratch: TempDirectory) (name: string) =
    let file (name: string) = Path.Join(scratch.PathOf "certs", name)

    Machine.runOrFail Build.regatta [ "certs"; "create"; "--dir"; file ""; "--nodes"; $"{name}+127.0.0.1"; "--site"; name ]
    |> ignore

    [ "--tls.cert"; file $"{name}.crt"; "--tls.key"; file $"{name}.key"; "--tls.ca"; file "ca.crt" ] @ named name

/// Runs a command of the tutorial as the identity that it names for the job. Each one has its own saved contexts.
let private withIdentity (line: string) =
    let identity =
        if line.StartsWith("regatta sync ", StringComparison.Ordinal) then "app"
        elif Regex.IsMatch(line, " --release |^regatta (kv|release (?!init))") then "ci"
        else "root"

    Regex.Replace(line, "^regatta ", $"XDG_CONFIG_HOME=/tmp/{identity} regatta ")

let private securedTutorial =
    taskCase "the commands of docs/tutorials/staged-release.md work with TLS and only the rights that it names" (fun () ->
        task {
            let page = "docs/tutorials/staged-release.md"
            use scratch = new TempDirectory()
            use fleet = Fleet.Real OwnProcesses
            let! eu = fleet.Leader(withTls scratch "eu")
            let! us = fleet.Follower(eu, withTls scratch "us")
            let! lab = fleet.Follower(eu, withTls scratch "lab")
            let text = DocumentTests.read page
            let lines = DocumentTests.shellLines text

            let setup =
                [ "mkdir /tmp/regatta-rings"
                  "regatta certs create --dir /tmp/certs --clients root,ci,app"
                  for name, (site, node) in List.allPairs [ "root"; "ci"; "app" ] [ "lab", lab; "us", us; "eu", eu ] do
                      let credentials = $"--cacert /tmp/certs/ca.crt --cert /tmp/certs/{name}.crt --key /tmp/certs/{name}.key"
                      $"XDG_CONFIG_HOME=/tmp/{name} regatta context set dev-{site} --endpoints {node.Endpoint} {credentials}"
                  for grant in Regex.Matches(text, "^regatta access grant .*$", RegexOptions.Multiline) do
                      withIdentity grant.Value
                  // The rules must be in force.
                  "if XDG_CONFIG_HOME=/tmp/ci regatta table create other; then false; fi" ]

            let start = lines |> List.findIndex DocumentTests.startsDev
            let secured = lines |> List.map withIdentity |> List.updateAt start (String.concat "; " setup)
            DocumentTests.run page secured "" scratch _.Replace("/tmp/", scratch.Path + "/")
        })

let tests = testList "staged releases" [ realPrograms; securedTutorial ]
