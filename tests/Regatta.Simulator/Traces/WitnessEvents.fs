namespace Regatta.Simulator

open System
open System.Collections.Generic
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication

/// The events of tla/WitnessesTrace from the naming of witnesses on, and the numbers that they use for sites, voters and sets. These
/// numbers are known only in the end, so an event has a function that returns its fields.
type WitnessEvents(start: TimeSpan, founder: Guid, firstSet: WitnessSet) =
    let events = List<int64 * string * (unit -> string list)>()
    let sites = SortedSet [ founder ]
    let voters = List<ByteString>()

    /// Each list of witnesses, and how many steps of changes have led to it.
    let lists = List [ firstSet, 1 ]
    let placeByVersion = Dictionary(dict [ firstSet.Version, 0 ])

    let voterNumber (id: ByteString) =
        if not (voters.Contains id) then voters.Add id
        voters.IndexOf id + 1

    let setOf (items: string seq) = "{" + String.concat ", " items + "}"
    let tupleOf (items: string seq) = "<<" + String.concat ", " items + ">>"

    let showWitnesses (witnesses: Witness seq) =
        setOf [ for witness in witnesses -> witness.Voters.Values |> Seq.map (voterNumber >> string) |> setOf ]

    let showList (set: WitnessSet, version: int) =
        $"[version |-> {version}, sites |-> {showWitnesses set.Sites}, former |-> {showWitnesses set.Former}]"

    static member Milliseconds(time: TimeSpan) = time.Ticks / TimeSpan.TicksPerMillisecond

    /// Sites are numbered in the order of their ids, which breaks ties between epochs.
    member _.AddSite(id: Guid) = sites.Add id |> ignore

    member _.Knows(set: WitnessSet) = placeByVersion.ContainsKey set.Version

    member _.AreSame(set: WitnessSet, other: WitnessSet) =
        set.Epoch = other.Epoch && placeByVersion[set.Version] = placeByVersion[other.Version]

    /// The first set is stored twice: once to let all sites learn of it, and then for good.
    member _.AddFirstSetAgain(set: WitnessSet) = placeByVersion[set.Version] <- 0

    member _.AddSet(set: WitnessSet, before: WitnessSet) =
        placeByVersion[set.Version] <- lists.Count
        lists.Add((set, snd lists[placeByVersion[before.Version]] + 1))

    member _.OwnerOf(epoch: SiteEpoch) = if epoch.Number = 0L then founder else epoch.Site
    member _.Time(at: TimeSpan) = string (WitnessEvents.Milliseconds at - WitnessEvents.Milliseconds start)
    member _.Voter(id: ByteString) = string (voterNumber id)
    member _.Site(id: Guid) = string (sites |> Seq.findIndex ((=) id) |> (+) 1)
    member all.Epoch(epoch: SiteEpoch) = tupleOf [ string epoch.Number; all.Site(all.OwnerOf epoch) ]

    /// Empty for a set from before these events.
    member all.Set(set: WitnessSet) =
        let epoch = CommandProtoMapper.FromProto set.Epoch

        match placeByVersion.TryFind set.Version with
        | Some place -> tupleOf [ string epoch.Number; all.Site(all.OwnerOf epoch); string (place + 1) ]
        | None -> tupleOf []

    /// Events of the same millisecond keep the order of these calls.
    member _.Add(at: TimeSpan, action: string, fields: unit -> string list) = events.Add((WitnessEvents.Milliseconds at, action, fields))

    /// `promises`: what each voter had promised at the start.
    member all.Lines(leader: Guid, promises: IReadOnlyDictionary<ByteString, SiteEpoch>) =
        let line (action: string) (fields: string list) = "[" + String.concat ", " ($"action |-> \"{action}\"" :: fields) + "]"
        let sorted = events |> Seq.sortBy (fun (at, _, _) -> at) |> List.ofSeq
        let times = sorted |> List.scan (fun before (at, _, _) -> max before at) (WitnessEvents.Milliseconds start)

        let replayed =
            [ for before, (at, action, fields) in Seq.zip times sorted do
                  if at > before then line "Tick" [ $"ticks |-> {at - before}" ]
                  line action (fields ()) ]

        let shownLists = tupleOf (List.ofSeq (Seq.map showList lists))
        let promised = tupleOf [ for voter in voters -> all.Epoch(promises.GetValueOrDefault(voter, SiteEpoch())) ]

        line
            "Init"
            [ $"site |-> {all.Site leader}"
              $"set |-> {all.Set firstSet}"
              $"sites |-> {sites.Count}"
              $"promised |-> {promised}"
              $"lists |-> {shownLists}" ]
        :: replayed
