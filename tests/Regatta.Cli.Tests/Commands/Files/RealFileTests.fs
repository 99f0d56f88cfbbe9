/// `regatta apply` and `regatta sync` with real programs and public configuration trees.
module RealFileTests

open System
open System.IO
open System.Net.Http
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Workspace

/// Takes a web server through an apply, a prune and their reverts.
/// `route file path` is the name and the content of a file that makes the server answer at that path.
let private expectServerFollows
    (shell: Shell)
    (port: int)
    (route: string -> string -> string * string)
    (start: unit -> BackgroundProcess)
    (options: string)
    =
    use http = new HttpClient(new SocketsHttpHandler(UseProxy = false, PooledConnectionLifetime = TimeSpan.Zero))

    let served () =
        try
            [ "good"; "bad"; "admin" ]
            |> List.filter (fun path -> using (wait (http.GetAsync $"http://127.0.0.1:{port}/{path}")) _.IsSuccessStatusCode)
        with :? HttpRequestException ->
            []

    shell.Write [ route "app" "good"; route "admin" "admin" ]
    List.iter shell.Do [ "apply ~/in -y"; "sync ~/live --once" ]
    use server = start ()
    let serves paths = server.WaitUntil($"the routes %A{paths}", (fun () -> served () = paths)).GetAwaiter().GetResult()
    serves [ "good"; "admin" ]
    use sync = new SyncTests.RunningSync(shell, $"~/live{options}")
    sync.WaitForText "synced"

    let after command paths =
        shell.Do command
        sync.WaitForText "synced"
        serves paths

    shell.Write [ route "app" "bad" ]
    after "apply ~/in -y" [ "bad"; "admin" ]
    after "table revert default --to 1 -y" [ "good"; "admin" ]
    shell.Write [ route "app" "good" ]
    File.Delete(shell.Path(fst (route "admin" "admin")))
    after "apply ~/in --prune -y" [ "good" ]
    after "table revert default --to 3 -y" [ "good"; "admin" ]

let private traefik =
    oneSite "Traefik follows sync through apply, prune and revert" (fun shell ->
        Machine.needsCommand "a program that watches a directory" "traefik"
        use ports = Ports.Take()

        let route file path =
            $"in/{file}.yml", $"http:\n  routers:\n    %s{file}:\n      rule: Path(`/%s{path}`)\n      service: ping@internal"

        let arguments =
            $"--global.checknewversion=false --entrypoints.web.address=127.0.0.1:{ports.Base} --ping.manualrouting "
            + "--ping.entrypoint=web --providers.file.directory=~/live"

        expectServerFollows shell ports.Base route (fun () -> new BackgroundProcess("traefik", shell.Words arguments)) "")

let private nginx =
    oneSite "nginx follows sync through apply, prune and revert" (fun shell ->
        Machine.needsCommand "a program that reloads on a signal" "nginx"
        use ports = Ports.Take()
        let route file path = $"in/%s{file}.route", $"location = /%s{path} {{ return 200; }}"

        let temporary =
            String.concat " " [ for kind in [ "client_body"; "proxy"; "fastcgi"; "uwsgi"; "scgi" ] -> $"{kind}_temp_path tmp;" ]

        let server = $"server {{ listen 127.0.0.1:{ports.Base}; include *.route; }}"
        let arguments = shell.Words "-p ~ -e stderr -c ~/live/nginx.conf"
        shell.Write [ "in/nginx.conf", $"daemon off; pid nginx.pid; events {{}} http {{ access_log off; {temporary} {server} }}" ]
        shell.Write [ "reload", "nginx -s reload " + String.concat " " arguments ]
        expectServerFollows shell ports.Base route (fun () -> new BackgroundProcess("nginx", arguments)) " --exec sh<~/reload")

/// Some of the trees are larger than the default request.
let private treeSyncTest (name: string) (tree: unit -> string) =
    oneSiteWith "--limits.max-request-bytes 16777216" $"apply and sync copy {name} byte for byte" (fun shell ->
        let source = tree ()
        List.iter shell.Do [ $"apply {source} -y -o simple"; "sync ~/live --once"; $"diff {source} --prune" ]

        let hashes (directory: string) =
            let script = "cd \"$0\" && find -L . -name .git -prune -o -name '..*' -prune -o -type f -exec sha256sum {} + | sort"
            (Machine.runOrFail "sh" [ "-c"; script; directory ]).TrimEnd().Split '\n'

        let expected = hashes source
        Expect.isGreaterThan expected.Length 10 "the files of the tree"
        Expect.sequenceEqual (hashes (shell.Path "live")) expected "the synced files")

let private checkout (path: string) () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_TREES" with
    | null -> skiptest "left out: REGATTA_TEST_TREES does not name a directory with public configuration trees"
    | directory -> Path.Join(directory, path)

let private debianNginx () =
    if isNull (FileInfo("/etc/nginx/sites-enabled/default").LinkTarget) then
        skiptest "left out: needs Debian's nginx with its default site enabled"

    "/etc/nginx"

let all =
    testList
        "real files"
        [ Tier.medium nginx
          Tier.medium (treeSyncTest "Debian's nginx configuration" debianNginx)
          Tier.long traefik
          Tier.long (treeSyncTest "the manifests of kube-prometheus" (checkout "kube-prometheus/manifests"))
          Tier.long (treeSyncTest "gatekeeper-library" (checkout "gatekeeper-library"))
          Tier.long (treeSyncTest "Traefik's Helm chart" (checkout "traefik-helm-chart/traefik")) ]
