namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Testing.Simulation

/// A forced promotion, from its first request for a reservation on.
[<ReferenceEquality>]
type Candidacy =
    {
        Site: Guid
        Set: WitnessSet
        mutable CaughtUpAt: TimeSpan option
        /// Known only when a voter is asked to promise it.
        mutable Epoch: SiteEpoch option
    }

    /// The first epoch, which no candidate can have, if it has asked for none.
    member candidacy.Named = defaultArg candidacy.Epoch (SiteEpoch())

/// The phase of a site in tla/Witnesses, unless it is idle.
[<NoComparison>]
type WitnessRole =
    | Reserving of Candidacy
    | Promising of Candidacy
    | Leading of SiteEpoch * WitnessSet
    | HandedOver of SiteEpoch * WitnessSet

/// Records the actions of sites, and tells the requests that a site makes in its present role from late ones. It judges nothing.
type WitnessRoles(world: World, events: WitnessEvents, founder: Guid, firstEpoch: SiteEpoch, firstSet: WitnessSet) =
    let roles = Dictionary(dict [ founder, Leading(firstEpoch, firstSet) ])
    let terms = Dictionary(dict [ founder, (firstEpoch, firstSet) ])

    let add (action: string) (site: Guid) (fields: unit -> string list) =
        events.AddSite site
        events.Add(world.Scheduler.Now, action, fun () -> $"site |-> {events.Site site}" :: fields ())

    let describe (epoch: SiteEpoch) (set: WitnessSet) = [ $"epoch |-> {events.Epoch epoch}"; $"set |-> {events.Set set}" ]
    let addRole action site epoch set = add action site (fun () -> describe epoch set)

    let lead site epoch set =
        roles[site] <- Leading(epoch, set)
        terms[site] <- (epoch, set)

    /// A former leader site steps down only when it needs another role, so the invariants see its lease for longer.
    let stepDown (site: Guid) = if roles.Remove site then add "StepDown" site (fun () -> [])

    let leads (site: Guid) (epoch: SiteEpoch) (set: WitnessSet) =
        match roles.TryFind site with
        | Some(Leading(own, ownSet)) -> own = epoch && events.AreSame(ownSet, set)
        | _ -> false

    let hasCandidacy (candidacy: Candidacy) =
        match roles.TryFind candidacy.Site with
        | Some(Reserving own | Promising own) -> own = candidacy
        | _ -> false

    let resumeLeading site epoch set =
        if not (leads site epoch set) then
            add "Resume" site (fun () -> "kind |-> \"leading\"" :: describe epoch set)
            lead site epoch set

    let resumeCandidacy ({ Site = site; Set = set } as candidacy: Candidacy) =
        match candidacy.CaughtUpAt with
        | _ when hasCandidacy candidacy -> ()
        | None -> add "Resume" site (fun () -> [ "kind |-> \"reserving\""; $"set |-> {events.Set set}" ])
        | Some at -> add "Resume" site (fun () -> "kind |-> \"promising\"" :: $"since |-> {events.Time at}" :: describe candidacy.Named set)

    member _.Leads(site, epoch, set) = leads site epoch set

    member _.IsReserving(site: Guid, set: WitnessSet) =
        match roles.TryFind site with
        | Some(Reserving candidacy) -> events.AreSame(candidacy.Set, set)
        | _ -> false

    member _.AsksForPromise(site: Guid, epoch: SiteEpoch, set: WitnessSet) =
        match roles.TryFind site with
        | Some(Promising candidacy) -> candidacy.Epoch = Some epoch && events.AreSame(candidacy.Set, set)
        | Some(Leading(own, ownSet) | HandedOver(own, ownSet)) -> own = epoch && events.AreSame(ownSet, set)
        | _ -> false

    member _.BeginPromotion({ Site = site } as candidacy: Candidacy) =
        stepDown site
        add "BeginPromotion" site (fun () -> [ $"set |-> {events.Set candidacy.Set}" ])
        roles[site] <- Reserving candidacy

    member _.CatchUp({ Site = site } as candidacy: Candidacy) =
        let epoch () = candidacy.Epoch |> Option.fold (fun _ epoch -> events.Epoch epoch) "<<>>"
        resumeCandidacy candidacy
        add "CatchUp" site (fun () -> [ $"epoch |-> {epoch ()}"; $"set |-> {events.Set candidacy.Set}" ])
        candidacy.CaughtUpAt <- Some world.Scheduler.Now
        roles[site] <- Promising candidacy

    member _.CommitEpoch({ Site = site } as candidacy: Candidacy) =
        let set = WitnessSet(candidacy.Set, Epoch = CommandProtoMapper.ToProto candidacy.Named)
        resumeCandidacy candidacy
        addRole "CommitEpoch" site candidacy.Named set
        lead site candidacy.Named set

    member _.GiveUp({ Site = site } as candidacy: Candidacy, isLeaderSite: bool) =
        match terms.TryFind site with
        | _ when not (hasCandidacy candidacy) -> ()
        | Some(epoch, set) when isLeaderSite -> resumeLeading site epoch set
        | _ -> stepDown site

    member _.StoreEpoch(epoch: SiteEpoch, set: WitnessSet) = addRole "StoreEpoch" epoch.Site epoch set

    member _.HandOver(before: SiteEpoch, epoch: SiteEpoch, set: WitnessSet) =
        let site = epoch.PromotedBy
        resumeLeading site before set
        events.AddSite epoch.Site
        stepDown epoch.Site
        addRole "HandOver" site epoch set
        roles[site] <- HandedOver(epoch, set)
        lead epoch.Site epoch set

    member _.ChangeVoters(site: Guid, epoch: SiteEpoch, before: WitnessSet, set: WitnessSet) =
        let kind = if set.IsChanging then "joint" else "final"
        resumeLeading site epoch before
        add "Renumber" site (fun () -> [])
        add "ChangeVoters" site (fun () -> [ $"kind |-> \"{kind}\""; $"from |-> {events.Set before}"; $"set |-> {events.Set set}" ])
        lead site epoch set
