/// The Toxiproxy server of a run.
module Regatta.Chaos.ProxyServer

open System
open System.Diagnostics
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Regatta.Testing
open Regatta.Toxiproxy

let private responds (http: HttpClient) (url: Uri) =
    task {
        try
            use! reply = http.GetAsync(Uri(url, "/version"))
            return reply.IsSuccessStatusCode
        with :? HttpRequestException ->
            return false
    }

let private withProcess (program: string) (seed: int) (log: string) (body: Uri -> Task<'a>) =
    task {
        use ports = Ports.Take()
        use http = new HttpClient(new SocketsHttpHandler(UseProxy = false))
        let url = Uri $"http://127.0.0.1:{ports.Base}"
        let command = [ program; "-host"; url.Host; "-port"; string url.Port; "-seed"; string seed ]
        // In its own session, so that it survives Ctrl-C: the run still has to heal its faults.
        use server = Process.Start("sh", [ "-c"; "exec setsid \"$@\" >\"$0\" 2>&1"; log ] @ command)

        try
            let stopwatch = Stopwatch.StartNew()
            let mutable isUp = false

            while not isUp do
                if server.HasExited || stopwatch.Elapsed > TimeSpan.FromMinutes 1.0 then
                    failwith $"{program} did not start: {File.ReadAllText log}"

                do! Task.Delay 20
                let! answered = responds http url
                isUp <- answered

            return! body url
        finally
            server.Kill()
            server.WaitForExit()
    }

/// Runs `body` with the address of our server in this process, or of the original server's program, which logs into `output`.
let run (program: string option) (seed: int) (output: string) (body: Uri -> Task<'a>) =
    match program with
    | Some path -> withProcess path seed (Path.Combine(Directory.CreateDirectory(output).FullName, "toxiproxy.log")) body
    | None ->
        task {
            use! server = ToxiproxyServer.StartAsync(Some seed, CancellationToken.None)
            return! body server.Url
        }
