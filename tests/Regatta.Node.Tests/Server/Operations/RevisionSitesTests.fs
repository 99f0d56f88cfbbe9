/// Which sites have a revision? PromotionTests asks the same after a forced promotion.
module Regatta.Node.Tests.RevisionSitesTests

open System
open Expecto
open Regatta.Core
open Regatta.Node.Tests.Followers
open Regatta.Protocol.V1Ext
open Regatta.Server
open Regatta.Server.Health.Checks
open Regatta.Server.Health.Reports
open Regatta.Testing

type private Presence = RevisionAtSite.Types.Presence

/// The revisions in the changelog of a table with history breaks at 100 and 200. Older ones are compacted.
let private revisions = [ 5L .. 10L ] @ [ 100L .. 110L ] @ [ 200L .. 210L ]

let private chainAt (revision: int64) = UInt128(0UL, uint64 revision)

let private table =
    { new ITableReader with
        member _.Revision = 210L
        member _.Break = HistoryBreak(200L, 110L, 100L)
        member _.ReadChainHash revision = ChainHashLookup(revision >= 5L, ChainHash(chainAt (List.find ((<=) revision) revisions)), 5L)
        member _.Epoch = failwith "not used"
        member _.Get(_, _) = failwith "not used"
        member _.OpenChanges(_, _) = failwith "not used"
        member _.RevisionTimes = failwith "not used"
        member _.OpenView() = failwith "not used" }

let private reportAt revision (change: SiteReport -> unit) =
    let site = SiteReport(AgeMs = 1000UL)

    site.Positions.Add(
        TablePosition(Table = "t", Incarnation = 7UL, Revision = uint64 revision, ChainHash = WireBytes.EncodeHash(chainAt revision))
    )

    change site
    site

let private verdicts =
    [ "is at that revision", 205UL, reportAt 205L ignore, Presence.Present
      "has passed it and a history break", 105UL, reportAt 210L ignore, Presence.Present
      "is one revision short", 205UL, reportAt 204L ignore, Presence.Absent
      "lacks the table", 205UL, reportAt 0L (fun site -> site.Positions[0].Incarnation <- 0UL), Presence.Absent
      "is silent", 205UL, reportAt 205L (fun site -> site.AgeMs <- 10_001UL), Presence.Unknown
      "has never reported", 205UL, SiteReport(), Presence.Unknown
      "reports only another table", 205UL, reportAt 205L (fun site -> site.Positions[0].Table <- "u"), Presence.Unknown
      "has another incarnation", 205UL, reportAt 205L (fun site -> site.Positions[0].Incarnation <- 6UL), Presence.Unknown
      "got there by other writes", 205UL, reportAt 204L (fun site -> site.Positions[0].Revision <- 205UL), Presence.Unknown
      "is at a revision that a break has skipped", 105UL, reportAt 111L ignore, Presence.Unknown
      "is ahead of this node", 205UL, reportAt 211L ignore, Presence.Unknown
      "is at a compacted revision", 3UL, reportAt 4L ignore, Presence.Unknown ]

/// Waits until a node says that so many sites have the revision.
let private untilPresent sites (node: RunningNode) table revision =
    until (fun () ->
        task {
            let! reply = node.Clients.Site.RevisionSitesAsync(RevisionSitesRequest(Table = Bytes.text table, Revision = revision))
            let present = reply.Sites |> Seq.filter (fun site -> site.Presence = Presence.Present)
            return if Seq.length present = sites then Some() else None
        })

let private manyTables =
    Nodes.test "a table is added to the reports on request, and clients see no chain hashes" (fun () ->
        let names = [ for number in 0 .. TablePositionTracker.MaxTrackedTables -> $"t%02d{number}" ]

        Nodes.using [ "tables.names", String.concat "," names ] (fun leader ->
            task {
                use scratch = new TempDirectory()
                let settings = [ "replication.leader-address", string leader.Node.ReplicationAddress ]
                let role = Regatta.Storage.DataDirectory.NodeRole.Follower
                use! _follower = Nodes.startAs role (new RecordingLoggers()) ignore scratch.Path settings

                for name in [ List.head names; List.last names ] do
                    let! revision = leader.Put(name, "k", "v")
                    do! untilPresent 2 leader name revision

                let! listed = leader.Clients.Site.SitesAsync(SitesRequest())
                let! health = leader.Clients.Site.HealthAsync(HealthRequest())

                for sites in [ listed.Sites; health.Sites ] do
                    Expect.equal [ for site in sites -> site.Positions.Count, site.WantedTables.Count ] [ 0, 0; 0, 0 ] "no positions"
            }))

let tests =
    testList
        "sites with a revision"
        [ for condition, revision, site, expected in verdicts do
              testCase $"the answer is {expected} for a site that {condition}" (fun () ->
                  Expect.equal (RevisionPropagationCheck.GetPresence(site, "t", 7L, table, revision).Presence) expected "the answer")

          testCase "future revisions, and those that any history break may have skipped, are refused" (fun () ->
              let accepted =
                  [ 1L .. 220L ]
                  |> List.filter (fun revision -> isNull (RevisionPropagationCheck.ValidateRevision(table, uint64 revision)))

              Expect.equal accepted revisions "the revisions of the table")

          Tier.medium manyTables ]
