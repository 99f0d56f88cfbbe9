/// Real nginx in front of a node's HTTP port.
module Proxy

open System
open System.IO
open System.Text.RegularExpressions
open Regatta.Testing
open Regatta.Testing.Nodes

/// Runs the configuration of docs/how-to/proxy.md in a server that caches and compresses everything. The location /untuned/ has none of
/// the guide's settings.
type Nginx(rest: string) =
    do Machine.needsCommand "a proxy in front of a node" "nginx"
    let scratch = new TempDirectory()
    let ports = Ports.Take()
    let guide = File.ReadAllText(Path.Join(Build.repository, "docs/how-to/proxy.md"))
    let listen = $"listen 127.0.0.1:{ports.Base}; location /untuned/ {{ proxy_pass http://regatta/; }}"
    let site = Regex.Match(guide, "```nginx([^`]*)```").Groups[1].Value
    let file (name: string) = Path.Join(scratch.Path, name)

    let configuration =
        [ $"daemon off; master_process off; user {Environment.UserName}; pid pid; events {{}} http {{ access_log off;"
          for kind in [ "client_body"; "proxy"; "fastcgi"; "uwsgi"; "scgi" ] do
              $"{kind}_temp_path temp;"
          "proxy_cache_path cache keys_zone=all:1m; proxy_cache all; proxy_cache_valid any 1h; gzip on; gzip_types *;"
          site.Replace("127.0.0.1:8079", Uri(rest).Authority).Replace("listen 80;", listen)
          "}" ]

    do File.WriteAllLines(file "nginx.conf", configuration)
    let nginx = new BackgroundProcess("nginx", [ "-p"; scratch.Path; "-c"; "nginx.conf"; "-e"; "stderr" ])
    // nginx writes the file after it has opened its ports.
    do Workspace.wait (nginx.WaitUntil("the start of nginx", fun () -> File.Exists(file "pid")))

    member _.GuideUrl = $"http://127.0.0.1:{ports.Base}/regatta"
    member _.UntunedUrl = $"http://127.0.0.1:{ports.Base}/untuned"

    interface IDisposable with
        member _.Dispose() =
            for part in ([ nginx; ports; scratch ]: IDisposable list) do
                part.Dispose()
