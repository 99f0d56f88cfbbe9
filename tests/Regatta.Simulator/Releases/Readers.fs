namespace Regatta.Simulator.Releases

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Grpc.Core.Interceptors
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation

/// One run of an application, and what has really happened to it.
[<ReferenceEquality>]
type Process =
    {
        Service: Service
        Client: ClientProcess
        Started: float
        mutable Ended: float
        mutable Copy: Listing option
        /// The newest value that it has had. Values sort by their age.
        mutable Newest: string
        /// When it last rejected a value.
        mutable LastRejectedAt: float
        /// The releases for which Regatta has acknowledged its rejection.
        Rejected: HashSet<int64>
    }

/// The applications that read the staged table.
type Readers(fleet: Fleet, ledger: Ledger, checks: RingChecks) =
    let journal, random = fleet.Journal, fleet.World.Scheduler.Random
    let processes = List<Process>()
    let instances = Dictionary<Service, Stack<CancellationTokenSource>>()
    let running = List<Task>()

    let connect (client: ClientProcess) (node: Node) (header: string, value: string) =
        let dial (port: int) =
            client
                .Dial(node, port)
                .Intercept(fun (headers: Metadata) ->
                    headers.Add(header, value)
                    headers)

        { fleet.EndpointOf node with
            V1 = dial Node.ApiPort
            Etcd = Map [ Flags.table, dial (fleet.EtcdPort Flags.table) ] }

    let tableAt endpoint usesEtcd token (prefix: string) : ITableClient =
        if usesEtcd then EtcdTable(endpoint, Flags.table, token, prefix) else V1Table(endpoint, Flags.table, token, prefix)

    let list (node: Node) (table: ITableClient) prefix =
        task {
            let had = ledger.At node
            let! copy = table.List()
            checks.CheckRead(node, had, prefix, copy)
            return copy
        }

    let watch (node: Node) (table: ITableClient) prefix (from: Listing) (load: Listing -> unit) stop =
        let had, copy = ledger.At node, ref from

        let apply (changes: Change list) =
            for _, ofRevision in changes |> List.groupBy (fun (revision, _, _) -> revision) do
                copy.Value <- List.fold Calls.applyChange copy.Value ofRevision
                checks.CheckRead(node, had, prefix, copy.Value)
                load copy.Value

        table.Watch(from.Revision, apply, stop)

    let exit (run: Process) =
        if run.Ended = infinity then
            journal.Log $"{run.Client.Name} ends"
            run.Ended <- journal.Seconds
            run.Client.Dispose()

    /// Repeats an answer as the guide asks.
    let answer (run: Process) (endpoint: Endpoint) token (copy: Listing) rejects : Task =
        task {
            let reason = if rejects then "cannot use it" else ""

            let request =
                V1Ext.AcknowledgeRequest(
                    Table = Flags.table,
                    Revision = copy.Revision,
                    Application = run.Client.Name,
                    Rejected = rejects,
                    Reason = reason
                )

            let send () =
                V1Ext.Releases
                    .ReleasesClient(endpoint.V1)
                    .AcknowledgeAsync(request, Calls.withDeadline endpoint.Clock 10.0 token)
                    .ResponseAsync

            let mutable isDue = true

            while isDue && run.Ended = infinity && run.Copy |> Option.exists (LanguagePrimitives.PhysicalEquality copy) do
                if rejects then run.LastRejectedAt <- journal.Seconds
                let! reply = Calls.tryCall send
                if rejects then reply |> Option.iter (fun reply -> run.Rejected.Add reply.Release |> ignore)
                isDue <- reply |> Option.forall (fun reply -> reply.Release <> 0L && not rejects)
                do! fleet.Sleep 2.0
        }

    let load (run: Process) endpoint token (copy: Listing) =
        let value = copy.Content.TryFind run.Service.Key |> Option.defaultValue run.Newest
        let isBad = value.Contains "bad" || (run.Service.Reaction = RejectsOlder && value < run.Newest)
        run.Copy <- Some copy
        run.Newest <- max run.Newest value

        match run.Service.Reaction with
        | Crashes after when isBad -> fleet.World.Scheduler.After(TimeSpan.FromMilliseconds(float after), fun () -> exit run)
        | _ -> if run.Service.Style.IsAnswers then running.Add(answer run endpoint token copy isBad)

    /// Reads at one node until a call fails.
    let session ({ Service = service } as run: Process) token (node: Node) endpoint =
        task {
            let table = tableAt endpoint service.UsesEtcd token service.Key
            if service.Style.IsAnswers then run.Copy <- None

            while run.Ended = infinity do
                if run.Copy.IsNone || service.Style = Polls then
                    let! copy = list node table service.Key
                    load run endpoint token copy

                if service.Style <> Polls then
                    let! isCompacted = watch node table service.Key run.Copy.Value (load run endpoint token) run.Client.Ended
                    if isCompacted then run.Copy <- None

                do! fleet.Sleep(if run.Copy.IsNone then 0.05 else 1.0)
        }

    let rec supervise (service: Service) token (host: int) (stop: CancellationToken) : Task =
        task {
            let site = fleet.Sites |> List.find (fun site -> site.Name = service.Site)
            let client = site.NewClient($"{service.Key[2..]}-{host}@{site.Name}", host)

            let run =
                { Service = service
                  Client = client
                  Started = journal.Seconds
                  Ended = infinity
                  Copy = None
                  Newest = ""
                  LastRejectedAt = 0.0
                  Rejected = HashSet() }

            let name = "regatta-application", (if service.Style.IsAnswers then client.Name else "")
            let nodes = [ for node in site.Nodes -> node, connect client node name ]
            processes.Add run
            stop.Register(fun () -> exit run) |> ignore

            while run.Ended = infinity do
                let! _ = Calls.tryCall (fun () -> List.randomChoiceWith random nodes ||> session run token)
                do! fleet.Sleep 0.5

            do! fleet.Sleep(float (defaultArg service.Restart 0))
            if service.Restart.IsSome && not stop.IsCancellationRequested then do! supervise service token host stop
        }

    member _.Processes: Process seq = processes

    member _.Scale(service: Service, count: int, token: string) =
        instances.TryAdd(service, Stack()) |> ignore
        let own = instances[service]

        while own.Count > count do
            own.Pop().Cancel()

        while own.Count < count do
            own.Push(new CancellationTokenSource())
            running.Add(supervise service token (101 + processes.Count) (own.Peek().Token))

    /// Starts a tool that gives no evidence. It reads at any node, and resumes watches there from what it has read at any other.
    member _.Roam() =
        let nodes =
            [ for site in fleet.Sites do
                  for node in site.Nodes -> node, connect (site.NewClient "dashboard") node ("regatta-observer", "true") ]

        let copies = Dictionary<int64, Listing>()

        let visit (node: Node, endpoint) =
            task {
                let table = tableAt endpoint (random.Next 2 = 0) fleet.Tokens.Admin Layout.prefix
                let! copy = list node table Layout.prefix
                copies[copy.Revision] <- copy
                use limit = new CancellationTokenSource(TimeSpan.FromSeconds 0.5, fleet.World.Clock)
                return! watch node table Layout.prefix (Seq.randomChoiceWith random copies.Values) ignore limit.Token
            }

        running.Add(
            task {
                while true do
                    let! _ = Calls.tryCall (fun () -> visit (List.randomChoiceWith random nodes))
                    do! fleet.Sleep 0.5
            }
        )

    /// Throws what any of them has thrown. They run until the world ends.
    member _.Failures = Task.WhenAll(running.FindAll _.IsFaulted)
