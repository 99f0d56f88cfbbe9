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

/// Finds calls that end with "table not found" for the table that always exists.
type private MissingTable(journal: Journal, node: Node) =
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

        if table = Layout.kept then
            call.ResponseAsync
                .GetAwaiter()
                .OnCompleted(fun () ->
                    if call.GetStatus().StatusCode = StatusCode.NotFound then
                        journal.Finds("missing table", $"{node.Name} says: {call.GetStatus().Detail}"))

        call

/// The sites of a plan, and the ways to them.
type Fleet(world: World, plan: Plan, journal: Journal) =
    let sites = [ for site in plan.Sites -> world.AddSite(site.Name, site.Nodes, site.Upstreams.IsEmpty) ]
    let plans = readOnlyDict (List.zip sites plan.Sites)
    let tables = Layout.tables @ [ if plan.HasReleases then Releases.Flags.table ]
    let etcdPorts = tables |> List.mapi (fun index table -> table, 2379 + index)
    let commands = Event<Site * string * Task>()
    let mutable tokens = { Admin = ""; Guests = [] }

    let endpoint index (node: Node) =
        let client = node.Site.NewClient $"clients of {node.Name}"

        { Site = index
          Name = node.Name
          Port = Node.ApiPort
          V1 = client.Dial(node, Node.ApiPort).Intercept(MissingTable(journal, node))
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
    member _.Endpoints = endpoints
    member _.Tokens = tokens
    member _.EtcdPort(table: string) = (Map etcdPorts)[table]
    member _.PlanOf(site: Site) = plans[site]
    member _.EndpointOf(node: Node) = endpoints |> List.find (fun one -> one.Name = node.Name)

    /// The sites that were forgotten, or have lost their rights.
    member val Refused = HashSet<Site>()

    member val Faults = Liveness.NodeFaults(sites)

    /// Raised with the site and the line of each command. The task ends with the command.
    member _.Commands = commands.Publish

    /// The store of the table that a node serves under a name, if it runs.
    member _.Table(node: Node, name: string) =
        node.Tables |> Seq.tryPick (fun (struct (other, store)) -> if other = name then Some store else None)

    /// The same, unless it is damaged.
    member fleet.GoodTable(node: Node, name: string) =
        fleet.Table(node, name)
        |> Option.filter (fun store -> node.DamagedTables |> Seq.forall (fun one -> one.State.Incarnation <> store.Applied.Incarnation))

    /// A new table that had not begun on the disk from which the site was recovered. The site asks the operator to give it up.
    member _.TableToGiveUp(site: Site) =
        let isNamed (table: string) = site.Nodes[0].NotReadyReasons |> Seq.exists _.EndsWith($"--give-up-tables {table}")

        site.Nodes[0].Tables
        |> Seq.tryPick (fun (struct (name, store)) ->
            let isNew = name = Layout.recreated || name = "scratch" || name.StartsWith "new-"
            if isNew && store.Revision = 0L && isNamed name then Some name else None)

    member _.Sleep(seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, world.Clock)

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
            let nodes = site.Nodes |> Seq.map _.Endpoint |> Seq.randomShuffleWith world.Scheduler.Random |> String.concat ","

            let variables =
                readOnlyDict [ "REGATTA_ENDPOINTS", nodes; "REGATTA_TOKEN", defaultArg token tokens.Admin; "REGATTA_TIMEOUT", "20s" ]

            journal.Say $"{site.Name}$ regatta {line}"
            let running = shell.RunAsync(line.Split ' ', variables)
            commands.Trigger(site, line, running)
            let! outcome = running
            journal.Say($"{site.Name}$ regatta {line}: exit code {outcome.Code}\n{outcome.Errors}{outcome.Output}".TrimEnd())

            if outcome.Code = 2 && outcome.Errors.Contains "--help" then
                journal.Finds("the run", $"`regatta {line}` is mistyped: {outcome.Errors}")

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
    member fleet.Found() =
        task {
            for site in sites do
                if plan.UsesTls then site.UseTls()
                if plan.HasShortChangelog then site.Options["changelog.max-count"] <- "12"
                if not plans[site].Upstreams.IsEmpty then fleet.Configure(site, fleet.UpstreamsOf site)
                site.HasAddress <- plans[site].HasAddress
                site.Options["etcd.listen"] <- String.concat "," [ for table, port in etcdPorts -> $"{port}={table}" ]
                fleet.SetLinks(site, LinkState.Up, 0)

            if plan.UsesTls && plan.Steps |> List.exists (fun (_, step, _) -> step.IsJoin) then addJoinAuthority ()
            do! sites.Head.StartAsync()
            let! _ = (V1Table(endpoints.Head, Layout.kept, "") :> ITableClient).Put(Layout.anchor, "")
            let! created = Tokens.create endpoints.Head
            tokens <- created
            do! fleet.Sleep 0.1

            // Most clients use the administrator's token, also at sites that cannot act as an administrator.
            let everything = "access grant admin * admin,read,write,release,hotfix,reject"

            for line in (if plan.UsesTls then everything :: List.map fleet.Grant sites else []) do
                let! granted = fleet.Run(sites.Head, line)
                if granted.Code <> 0 then failwith granted.Errors

            for site in sites.Tail do
                site.StartAsync() |> ignore
        }
