namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Threading.Tasks
open Grpc.Core
open Grpc.Core.Interceptors
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// A run of the `regatta` command.
[<NoComparison; NoEquality>]
type Invocation =
    { Site: Site
      Line: string
      Exit: IEvent<CommandOutcome> }

    member command.IsForcedPromotion =
        command.Line.StartsWith "site promote" && command.Line.Contains "--force" && command.Line.Contains "--yes"

    member command.OnExit(action) = command.Exit.Add action

/// Finds calls that end with "table not found" for the table that always exists.
type private ClientInterceptor(journal: Journal, node: Node) =
    inherit Interceptor()

    override _.AsyncUnaryCall<'request, 'reply when 'request: not struct and 'request: not null and 'reply: not struct and 'reply: not null>
        (request: 'request, context: ClientInterceptorContext<'request, 'reply>, next)
        =
        let call = next.Invoke(request, context)

        let table =
            match box request with
            | :? V1.PutRequest as put -> put.Table.ToStringUtf8()
            | :? V1.RangeRequest as range -> range.Table.ToStringUtf8()
            | _ -> ""

        let completed () =
            if call.GetStatus().StatusCode = StatusCode.NotFound && table = Layout.permanentTable then
                journal.Fail("missing table", $"{node.Name} says: {call.GetStatus().Detail}")

        if table <> "" then call.ResponseAsync.GetAwaiter().OnCompleted completed
        call

/// The sites of a plan, and the ways to them.
type Fleet(world: World, plan: Plan, journal: Journal) =
    let sites = [ for site in plan.Sites -> world.AddSite(site.Name, site.Nodes, site.Upstreams.IsEmpty) ]
    let plans = readOnlyDict (List.zip sites plan.Sites)
    let tables = Layout.tables @ [ if plan.Has Feature.Releases then Releases.Flags.table ]
    let etcdPorts = tables |> List.mapi (fun index table -> table, 2379 + index)
    let commands = Event<Invocation>()
    let nodesByMachine = Dictionary(dict [ for node in sites |> Seq.collect _.Nodes -> node.Machine, node ])
    let clockRates = if plan.Has Feature.ClockDrift then [ 0.963; 0.963; 1.0; 1.039; 1.039 ] else [ 1.0 ]
    let fullAt = Dictionary<Site, float>()
    let mutable tokens = { Admin = ""; Guests = [] }

    let endpoint index (node: Node) =
        let client = node.Site.NewClient $"clients of {node.Name}"

        { Site = index
          Name = node.Name
          Port = Node.ApiPort
          V1 = client.Dial(node, Node.ApiPort).Intercept(ClientInterceptor(journal, node))
          Etcd = Map [ for table, port in etcdPorts -> table, client.Dial(node, port) ]
          Clock = world.Clock }

    let endpoints = Seq.collect (fun (site: Site) -> site.Nodes) sites |> Seq.mapi endpoint |> List.ofSeq

    let addJoinAuthority () =
        use authority =
            Regatta.Security.CertificateAuthority.Create("join", world.Clock.GetUtcNow().AddDays -1.0, TimeSpan.FromDays 9.0)

        for option, content in [ "tls.join-ca", authority.Certificate; "tls.join-ca-key", authority.Key ] do
            let path = IO.Path.Combine(world.Files, option)
            IO.File.WriteAllText(path, content)
            sites |> List.iter (fun site -> site.Options[option] <- path)

        // Short enough for a renewal, and longer than any clock's error.
        sites |> List.iter (fun site -> site.Options["tls.join-lifetime"] <- "26s")

    member _.World = world
    member _.Journal = journal
    member _.Sites = sites
    member _.Nodes = sites |> Seq.collect _.Nodes
    member _.Plan = plan
    member _.Tables = tables
    member val MinClockRate = List.min clockRates
    member val MaxClockRate = List.max clockRates
    member _.Endpoints = endpoints
    member _.Tokens = tokens
    member _.EtcdPort(table: string) = (Map etcdPorts)[table]
    member _.PlanOf(site: Site) = plans[site]
    member _.IsTrusted(site: Site) = plans[site].MayLead || not site.UsesTls
    member _.EndpointOf(node: Node) = endpoints |> List.find (fun one -> one.Name = node.Name)

    /// A node of the plan's sites has applied an entry.
    member val Applied =
        world.Applied
        |> Event.choose (fun (struct (node, entry)) -> if plans.ContainsKey node.Site then Some(node, entry) else None)

    /// A node has answered another node, of the given site.
    member val Answered =
        world.Network.Answered
        |> Event.choose (fun call ->
            (nodesByMachine.TryFind call.Client, nodesByMachine.TryFind call.Server)
            ||> Option.map2 (fun client server -> client.Site, server, call))

    member _.SetDiskSpace(site: Site, space) =
        fullAt[site] <- journal.Seconds
        site.SetDiskSpace space

    /// When the site's disks were last full.
    member _.FullAt(site: Site) = if site.HasFullDisks then journal.Seconds else fullAt.GetValueOrDefault(site, -infinity)

    member val Faults = Liveness.NodeFaults(sites)

    /// Raised when a command starts.
    member _.Commands = commands.Publish

    /// The store of the table that a node serves under a name, if it runs.
    member _.Table(node: Node, name: string) =
        node.Tables |> Seq.tryPick (fun (struct (other, store)) -> if other = name then Some store else None)

    /// The same, unless it is damaged.
    member fleet.IntactTable(node: Node, name: string) =
        fleet.Table(node, name)
        |> Option.filter (fun store -> node.DamagedTables |> Seq.forall (fun one -> one.State.Incarnation <> store.Applied.Incarnation))

    member _.Sleep(seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, world.Clock)

    /// Repeats a call that may fail, with pauses of so many seconds on average.
    member fleet.Repeat(pause: float, stop: Threading.CancellationToken, call: unit -> Task<unit>) : Task =
        task {
            while not stop.IsCancellationRequested do
                let! _ = Calls.tryCall call
                do! fleet.Sleep(2.0 * pause * world.Scheduler.Random.NextDouble())
        }

    /// Returns what is still wrong when the time is up.
    member fleet.Await(seconds: float, problem: unit -> Task<'a option>) =
        task {
            let limit = journal.Seconds + seconds
            let! first = problem ()
            let mutable last = first

            while last.IsSome && journal.Seconds < limit do
                do! fleet.Sleep 0.5
                let! next = problem ()
                last <- next

            return last
        }

    /// Runs a command, by default as the administrator. Its words contain no spaces.
    member _.Run(site: Site, line: string, ?token: string) =
        task {
            use shell = site.NewClient $"operator at {site.Name}"
            let urls = site.Nodes |> Seq.map (fun node -> $"http://{node.Endpoint}")
            let nodes = urls |> Seq.randomShuffleWith world.Scheduler.Random |> String.concat ","

            let variables =
                readOnlyDict [ "REGATTA_ENDPOINTS", nodes; "REGATTA_TOKEN", defaultArg token tokens.Admin; "REGATTA_TIMEOUT", "20s" ]

            journal.Log $"{site.Name}$ regatta {line}"
            let exit = Event<CommandOutcome>()
            commands.Trigger { Site = site; Line = line; Exit = exit.Publish }
            let! outcome = shell.RunAsync(line.Split ' ', variables)
            journal.Log($"{site.Name}$ regatta {line}: exit code {outcome.Code}\n{outcome.Errors}{outcome.Output}".TrimEnd())

            if outcome.Code = 2 && outcome.Errors.Contains "--help" then
                journal.Fail("the run", $"`regatta {line}` is mistyped: {outcome.Errors}")

            exit.Trigger outcome
            return outcome
        }

    /// Sets both directions of all links of a site. Their delays are at most a second, plus `slower` milliseconds.
    member _.SetLinks(site: Site, state: LinkState, slower: int) =
        for other in List.except [ site ] sites do
            for from, target in [ site.Name, other.Name; other.Name, site.Name ] do
                world.Network.SetDelay(
                    from,
                    target,
                    TimeSpan.FromMilliseconds(float (min 1000 (plans[site].Distance + plans[other].Distance) + slower))
                )

                world.Network.SetState(from, target, state)

    member _.Configure(site: Site, upstreams: Site list) =
        site.Options["replication.leader-address"] <- upstreams |> List.map _.Addresses |> String.concat ","

    member _.UpstreamsOf(site: Site) = [ for name in plans[site].Upstreams -> sites |> List.find (fun other -> other.Name = name) ]

    /// The command that gives a site its rights.
    member _.Grant(site: Site) = $"access grant group:{site.Name} * follow,forward" + if plans[site].MayLead then ",promote" else ""

    /// Starts the leader site, gives it tables and rules, and starts the other sites.
    member fleet.Bootstrap() =
        task {
            for site in sites do
                if plan.Has Feature.Tls then site.UseTls()
                if plan.Has Feature.ShortChangelog then site.Options["changelog.max-count"] <- "12"
                if not plans[site].Upstreams.IsEmpty then fleet.Configure(site, fleet.UpstreamsOf site)
                site.Nodes |> Seq.iter (fun node -> node.Machine.ClockRate <- List.randomChoiceWith world.Scheduler.Random clockRates)
                site.HasAddress <- plans[site].HasAddress
                site.Options["etcd.listen"] <- String.concat "," [ for table, port in etcdPorts -> $"{port}={table}" ]
                fleet.SetLinks(site, LinkState.Up, 0)

            if plan.Has Feature.Tls && plan.Steps |> List.exists (fun (step, _) -> step.IsJoin) then addJoinAuthority ()
            do! sites.Head.StartAsync()
            let! _ = (V1Table(endpoints.Head, Layout.permanentTable, "") :> ITableClient).Put(Layout.anchorKey, "")
            let! created = Tokens.create endpoints.Head
            tokens <- created
            do! fleet.Sleep 0.1

            // Most clients use the administrator's token, also at sites that cannot act as an administrator.
            let everything = "access grant admin * admin,read,write,release,hotfix,reject"

            for line in (if plan.Has Feature.Tls then everything :: List.map fleet.Grant sites else []) do
                let! granted = fleet.Run(sites.Head, line)
                if granted.Code <> 0 then failwith granted.Errors

            for site in sites.Tail do
                site.StartAsync() |> ignore
        }
