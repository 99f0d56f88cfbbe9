/// Nodes within this process, with sockets, Raft, RocksDB and the system's clock.
module internal Regatta.Testing.Sites.RealBackend

open System
open System.IO
open System.Net.Http
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Client
open Regatta.Storage.DataDirectory
open Regatta.Tables.Hosting
open Regatta.Testing
open Regatta.Testing.Nodes

let private run (clock: TimeProvider) (arguments: string list) (output: Stream) (errors: TextWriter) (interrupted: CancellationToken) =
    let context =
        CommandContext(
            Input = Stream.Null,
            InputIsTerminal = false,
            Output = output,
            OutputIsTerminal = false,
            StandardError = errors,
            IsStderrTerminal = false,
            Clock = clock,
            Environment = readOnlyDict [ "REGATTA_TIMEOUT", "60s"; "XDG_CONFIG_HOME", "/nowhere" ]
        )

    Task.Run<int>(fun () -> CommandLine.RunAsync(Array.ofList arguments, context, interrupted))

let private skewed (skew: TimeSpan) =
    if skew = TimeSpan.Zero then
        TimeProvider.System
    else
        { new TimeProvider() with
            member _.GetUtcNow() = DateTimeOffset.UtcNow + skew }

let private recover (data: string) =
    task {
        use errors = new StringWriter()

        let! code =
            run TimeProvider.System [ "site"; "recover"; "--data-dir"; data; "--yes" ] Stream.Null errors CancellationToken.None

        Expect.equal code 0 (string errors)
    }

let private openGroups (directory: NodeDirectory) (options: GroupHostOptions) =
    task {
        if isNull options.Site && directory.Identity.State = NodeState.New then
            directory.BootstrapSingleNodeSite(Guid.NewGuid())

        let! host = GroupHost.OpenAsync(directory, options, NullLoggerFactory.Instance, TimeProvider.System)
        return host :> IGroupHost
    }

let private prepareFirstStart (site: string list) (options: string list) =
    let data = (FirstStart.valueOf "--data-dir" options).Value
    let hasTls = options |> List.exists (fun option -> option.StartsWith "--tls.cert" || option.Contains ".cert-filename")
    let directories = if site.Length = 1 then [ data ] else site

    if not hasTls then
        FirstStart.request "" data
    elif List.forall FirstStart.isEmpty directories && not (options |> List.exists _.StartsWith("--raft.join")) then
        OpenSite.create directories

/// `site` has the data directories of all nodes of the site.
let private machine (command: string) (site: string list) (id: int) =
    let data = site[id - 1]
    let directory = lazy (NodeDirectory.OpenOrCreate(data, NodeRole.Leader, int64 id))

    { new IMachine with
        member _.Data = data
        member _.PrepareFirstStart options = prepareFirstStart site options
        member _.Run(options, skew, log, interrupted) = run (skewed skew) (command :: options) Stream.Null log interrupted
        member _.Recover() = recover data
        member _.Simulated = invalidOp "a real node cannot have this fault: use `onlySimulated`"

        member _.OpenGroups(options, register) =
            if not directory.IsValueCreated then register directory.Value
            openGroups directory.Value options

        member _.CopyDisk isImage =
            let copy = $"{data}-{Guid.NewGuid():N}"
            Machine.runOrFail "cp" [ "-a"; data; copy ] |> ignore
            if isImage then File.Delete(Path.Combine(copy, "place"))

            fun () ->
                // The former directory stays, so that its inodes are not reused.
                Directory.Move(data, $"{data}-{Guid.NewGuid():N}")
                Machine.runOrFail "cp" [ "-a"; copy; data ] |> ignore }

/// Nodes log to the standard error that the process has when they start.
let private standardError =
    lazy
        (let original, written = Console.Error, Event<string>()

         Console.SetError
             { new TextWriter() with
                 member _.Encoding = original.Encoding
                 member this.Write(character: char) = this.Write([| character |], 0, 1)

                 member _.Write(characters: char array, index: int, count: int) =
                     original.Write(characters, index, count)
                     written.Trigger(String(characters, index, count)) }

         written.Publish)

let create () =
    // Disposing a response closes its connection at once.
    let handler = NodeHttp.createTrustingHandler ()
    handler.MaxResponseDrainSize <- 0
    let http = new HttpMessageInvoker(handler)

    { new IBackend with
        member _.Clock = TimeProvider.System
        member _.Run(arguments, output, errors, interrupted) = run TimeProvider.System arguments output errors interrupted
        member _.Dial(port, certificates) = Channels.create port certificates
        member _.Connect options = new RegattaClient(options)
        member _.Send(request, token) = http.SendAsync(request, token)
        member _.RecordLog copy = standardError.Value.Subscribe(fun (text: string) -> copy.Write text)
        member _.TakePorts() = Ports.Take()

        member _.NewSite(command, size, directory) =
            let site = [ for _ in 1..size -> Path.Combine(directory, $"data-{Guid.NewGuid():N}") ]
            [ for id in 1..size -> machine command site id ]

        member _.NewLink register =
            let relay = new Relay()
            register relay

            { new Link() with
                member _.Address = relay.Address
                member _.ForwardTo port = relay.ForwardTo port
                member _.Delay oneWay = relay.Delay oneWay
                member _.ResetConnections() = relay.ResetConnections()
                member _.Relay = relay } }
