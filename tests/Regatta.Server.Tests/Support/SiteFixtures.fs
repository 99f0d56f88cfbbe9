/// The parts that decide on a site's role, without a node. The catalogue is in memory, and no background loop runs.
module internal Regatta.Server.Tests.SiteFixtures

open System
open System.IO
open System.Reflection
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication.Freshness
open Regatta.Security
open Regatta.Server.Calls
open Regatta.Server.Catalogue
open Regatta.Server.Leadership
open Regatta.Server.Leadership.Witnesses
open Regatta.Server.Options
open Regatta.Server.Peers
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Storage.DataDirectory
open Regatta.Testing.Tables

let localId, otherId, thirdId = Guid(String('1', 32)), Guid(String('2', 32)), Guid(String('3', 32))
let forcedBy (site: Guid) (number: int64) = Regatta.Core.SiteEpoch(number, site, site)
let handover (source: Guid) (successor: Guid) = Regatta.Core.SiteEpoch(1L, successor, source)

/// The record of a site's node 1. `who` is the name in its certificate.
let siteNode (site: Guid) (name: string) (who: string | null) =
    let node = SiteNodeRecord(CatalogueRecordCodec.CurrentFormat, site, 1L, name, $"http://{name}:8444", who, null)
    record (CatalogueKeys.SiteNodeKey(site, 1L)) (CatalogueRecordCodec.Encode node)

let witnesses (names: string list) (former: string list) (isChanging: bool) =
    let set = WitnessSet(IsChanging = isChanging)
    set.Sites.AddRange [ for name in names -> Witness(Name = name) ]
    set.Former.AddRange [ for name in former -> Witness(Name = name) ]
    record (CatalogueKeys.WitnessesKey.ToArray()) (WitnessLease.Encode set)

type Stub() =
    inherit DispatchProxy()
    member val Answer: string -> objnull array -> obj option = (fun _ _ -> None) with get, set

    override stub.Invoke(method, arguments) =
        let method = nonNull method

        match stub.Answer method.Name (nonNull arguments) with
        | Some answer -> box answer
        | None when method.ReturnType.IsValueType && method.ReturnType <> typeof<Void> -> Activator.CreateInstance method.ReturnType
        | None -> null

/// Implements an interface with a function of a member's name and arguments. None stands for the default value.
let stub<'T> (answer: string -> objnull array -> obj option) : 'T =
    let proxy = DispatchProxy.Create(typeof<'T>, typeof<Stub>)
    (proxy :?> Stub).Answer <- answer
    unbox<'T> proxy

let emptyTable () =
    let incarnation = Incarnation(Guid.Empty, 7L)
    ServedTable("t", incarnation, FakeGroups.groupOf 7L (MemoryTableStore incarnation), 1L)

/// A node of the site `localId`, whose catalogue starts with these records. It has not passed its startup check.
type SiteParts(role: NodeRole, records: TxnOp.Put list, ?certificates: CertificateStore) =
    let node = AuthorizingNode records
    let root = Directory.CreateTempSubdirectory("regatta-site-").FullName
    let directory = NodeDirectory.Open(Path.Combine(root, "data"), role, 1L, Nullable())
    let group = FakeGroups.writableGroupOf CatalogueKeys.CatalogueGroupId node.Catalogue node.Apply

    let parts =
        ResizeArray<obj>
            [ box node.Time |> nonNull
              node.Access
              node.Policies
              directory
              ServedTables()
              ServerOptions(NodeName = "node-a", ClusterName = "eu")
              TableCatalogue(group, Guid.Empty, node.Time)
              CallDeadlinePool(TimeSpan.FromSeconds 10., node.Time)
              SiteState(localId, (role = NodeRole.Leader), Nullable())
              PromotionRights(defaultArg certificates CertificateStore.OfSystem, fun site -> node.Policies.CheckPromoteRight site) ]

    let find (kind: Type) : objnull =
        if kind.IsGenericType && kind.GetGenericTypeDefinition() = typedefof<ILogger<obj>> then
            Activator.CreateInstance(typedefof<NullLogger<obj>>.MakeGenericType kind.GenericTypeArguments)
        else
            parts |> Seq.tryFindBack (fun part -> kind.IsInstanceOfType part) |> Option.toObj

    let create (kind: Type) =
        let constructor = Array.exactlyOne (kind.GetConstructors())
        parts.Add(constructor.Invoke [| for parameter in constructor.GetParameters() -> find parameter.ParameterType |])

    do
        List.iter
            create
            [ typeof<EpochAnnouncementStore>
              typeof<SiteLeadership>
              typeof<WitnessLease>
              typeof<WriteGate>
              typeof<NodeAddresses>
              typeof<SiteNodeRegistry>
              typeof<EpochGossip>
              typeof<WitnessLeaseRenewer>
              typeof<WitnessReconfiguration> ]

    member _.Time = node.Time
    member _.Add(part: obj) = parts.Add part
    member _.Get<'T>() : 'T = unbox<'T>(find typeof<'T>)

    /// Creates a part from the newest parts of the types that it needs. It gets null for each dependency that is missing.
    member site.Create<'T>() : 'T =
        create typeof<'T>
        site.Get<'T>()

    member _.MarkFresh(table: ServedTable) =
        let watermark = FreshnessWatermark(0L, ChainHash(), node.Time.GetTimestamp())
        table.Freshness.AddLocalWatermark &watermark

    member site.EnterEpoch(epoch: Regatta.Core.SiteEpoch) = node.Apply(EpochCommand(epoch, site.Get<TableCatalogue>().Incarnation))

    /// At the leader site, this also grants the witnesses' lease, so the site accepts writes.
    member site.PassStartup() =
        let state = site.Get<SiteLeadership>().Current
        site.Get<WriteGate>().OnCopyIdKnown()
        site.Get<WriteGate>().Apply(RecoveryEvent.StartupChecked(StartupFacts(state, HasLiveLeaderSite = true)))
        site.Get<WitnessLease>().Renew(state.AppliedEpoch, node.Time.GetTimestamp())

    interface IDisposable with
        member _.Dispose() =
            directory.Dispose()
            Directory.Delete(root, true)

let leaderSite records =
    let site = new SiteParts(NodeRole.Leader, records)
    site.PassStartup()
    site

let followerSite () = new SiteParts(NodeRole.Follower, [])
