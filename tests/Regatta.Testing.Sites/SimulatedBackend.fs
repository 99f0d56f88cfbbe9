/// The shipped nodes on a simulated network, Raft and clock.
module internal Regatta.Testing.Sites.SimulatedBackend

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

let private run (node: Node) (options: string list) (log: TextWriter) (interrupted: CancellationToken) =
    task {
        use _logging = node.Site.World.Logged.Subscribe(fun message -> if message.Node = node then log.WriteLine message.Text)
        do! node.RunAsync(Array.ofList options, interrupted)
        return if interrupted.IsCancellationRequested then 0 else 1
    }

let private machine (node: Node) =
    { new IMachine with
        member _.Data = node.Data
        // The disks of a simulated leader site belong to it from the beginning.
        member _.PrepareFirstStart _ = ()
        member _.OpenGroups(options, _) = Task.FromResult(node.OpenGroups options)
        member _.Simulated = node

        member _.Run(options, skew, log, interrupted) =
            node.Machine.Skew <- skew
            run node options log interrupted

        member _.Recover() =
            Expect.isTrue (node.Site.Recover node) "the node has tables to recover"
            Task.CompletedTask

        member _.CopyDisk isImage =
            let restore = node.Site.CopyDisks isImage
            restore.Invoke }

let create (world: World) =
    let client = world.NewLoopbackClient()
    let lastPort = ref 10_000
    let takePort () = Interlocked.Add(&lastPort.contents, 10)
    world.Internet <- Func<_, _, _>(fun request token -> world.SendOnLoopbackAsync(request, token))

    { new IBackend with
        member _.Clock = world.Clock

        member _.Run(arguments, output, errors, interrupted) =
            client.RunAsync(Array.ofList arguments, readOnlyDict [ "REGATTA_TIMEOUT", "60s" ], output, errors, interrupted)

        member _.Dial(port, certificates) =
            let scheme = if certificates.IsSome then "https" else "http"
            client.Open($"{scheme}://127.0.0.1:{port}", defaultArg certificates CertificateStore.OfSystem)

        member _.Connect options = client.Connect options
        member _.Send(request, token) = world.SendOnLoopbackAsync(request, token)
        member _.RecordLog copy = world.Logged.Subscribe(fun message -> copy.WriteLine message.Text)
        member _.TakePorts() = Ports.Simulated(takePort ())
        member _.NewSite(command, size, _) = [ for node in world.AddLoopbackSite(size, (command = "leader")).Nodes -> machine node ]

        member _.NewLink _ =
            let port = takePort ()
            let proxy = Proxy(world.Network, port)

            { new Link() with
                member _.Address = $"http://127.0.0.1:{port}"
                member _.ForwardTo target = proxy.Target <- Option.toNullable target
                member _.Delay oneWay = proxy.Delay oneWay
                member _.ResetConnections() = proxy.Break()
                member _.Relay = failtest "a simulated link carries no bytes: use `drill`" } }
