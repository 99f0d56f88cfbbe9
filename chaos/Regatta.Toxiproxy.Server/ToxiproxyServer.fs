namespace Regatta.Toxiproxy

open System
open System.IO
open System.Net
open System.Threading
open System.Threading.Tasks
open Microsoft.AspNetCore.Builder
open Microsoft.AspNetCore.Hosting
open Microsoft.AspNetCore.Http
open Microsoft.AspNetCore.Http.Features
open Regatta.Toxiproxy.Server

/// A Toxiproxy server in this process: its HTTP API on a loopback port that the system chooses, and its proxies. Disposing it closes all
/// proxies and their connections. Thread-safe.
[<Sealed>]
type ToxiproxyServer private (web: WebApplication, proxies: Proxies, gate: SemaphoreSlim, url: Uri) =
    static let version = "2.12.0-regatta"

    /// The undecoded path, so that an encoded slash in a name does not separate segments, as in the original.
    static let pathOf (context: HttpContext) =
        let target =
            match context.Features.Get<IHttpRequestFeature>() with
            | null -> ""
            | request -> request.RawTarget

        Uri.UnescapeDataString(target.Split('?')[0]).Split '/' |> List.ofArray |> List.tail

    static let readAsync (request: HttpRequest) =
        task {
            use body = new MemoryStream()
            do! request.Body.CopyToAsync(body, request.HttpContext.RequestAborted)
            return body.ToArray()
        }

    static let handleAsync (routes: Routes) (gate: SemaphoreSlim) (context: HttpContext) : Task =
        task {
            let! body = readAsync context.Request
            do! gate.WaitAsync context.RequestAborted

            let! response =
                task {
                    try
                        return! routes.HandleAsync(context.Request.Method, pathOf context, string context.Request.Headers.UserAgent, body)
                    finally
                        gate.Release() |> ignore
                }

            context.Response.StatusCode <- response.Status
            response.ContentType |> Option.iter (fun kind -> context.Response.ContentType <- kind)

            if response.Body.Length > 0 then
                context.Response.ContentLength <- response.Body.Length
                do! context.Response.Body.WriteAsync(ReadOnlyMemory response.Body)
        }

    /// The address of the API.
    member _.Url = url

    /// With the same `seed` and the same connections, toxicity, jitter and slices are the same in each run; None: a random seed.
    static member StartAsync(seed: int option, token: CancellationToken) =
        task {
            let builder = WebApplication.CreateEmptyBuilder(WebApplicationOptions())
            builder.WebHost.UseKestrelCore().ConfigureKestrel(fun options -> options.Listen(IPAddress.Loopback, 0)) |> ignore
            let web = builder.Build()
            let proxies = Proxies(seed |> Option.defaultWith Random.Shared.Next)
            let gate = new SemaphoreSlim 1
            let routes = Routes(proxies, version)
            web.Run(RequestDelegate(handleAsync routes gate))
            do! web.StartAsync token
            return new ToxiproxyServer(web, proxies, gate, Uri(Seq.head web.Urls))
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! web.StopAsync()
                    // From here on no proxy is created, not even by requests that are still running.
                    do! gate.WaitAsync()
                    do! proxies.StopAsync()
                    do! web.DisposeAsync()
                }
            )
