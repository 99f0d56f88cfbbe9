namespace Regatta.Chaos.Releases

open System
open System.Collections.Concurrent
open Regatta.Chaos
open Regatta.Chaos.Operators

/// The staged table of a run. Its content follows from a version number, so every listing shows which draft it came from.
module Flags =
    let table = "flags"
    let draft = $"{table}@draft"
    let rings = [ "canary"; "europe"; "world" ]
    let ringTable (ring: int) = $"{table}@{rings[ring]}"
    let versionKey = Layout.prefix + "version"
    /// Only hotfixes write this key, each with a higher number.
    let hotfixKey = Layout.prefix + "hotfix"
    /// A client writes this key until the table is staged.
    let busyKey = Layout.prefix + "busy"

    /// The keys of a version; None deletes a key. There is one key per bit, so a release adds some keys, deletes some and keeps others.
    let writes (version: int) =
        [ versionKey, Some(string version)
          for bit in 0..4 do
              $"{Layout.prefix}bit{bit}", (if (version >>> bit) % 2 = 1 then Some "set" else None) ]

    let content (version: int) = Map(writes version |> List.choose (fun (key, value) -> value |> Option.map (fun value -> key, value)))

    /// 0 if the key is missing.
    let number (key: string) (listing: Listing) = listing.Content.TryFind key |> Option.map int |> Option.defaultValue 0

/// How a client learned a ring's content.
type Source =
    | LocalRead
    | SiteRead
    | GlobalRead
    /// A cache applied one revision of its watch.
    | Watched of before: Listing

/// The content of a ring as one client saw it. Times are in microseconds. For a watch, the period begins when it was opened.
type Reading =
    { Client: string
      Node: NodeId
      Ring: int
      Period: Period
      Source: Source
      Session: int option
      Staleness: int64 option
      Listing: Listing }

    member reading.Version = Flags.number Flags.versionKey reading.Listing
    member reading.Hotfix = Flags.number Flags.hotfixKey reading.Listing

    override reading.ToString() =
        let source = if reading.Source.IsWatched then "watch" else string reading.Source

        $"{reading.Client} ({source} of {Flags.rings[reading.Ring]} on {NodeId.name reading.Node} at %.3f{float reading.Period.Ended / 1e6} s: "
        + $"version {reading.Version}, hotfix {reading.Hotfix}, revision {reading.Listing.Revision})"

/// Releases are numbered in the order in which the operator asked for them. A rollback repeats an earlier version.
type Release =
    { Number: int
      Version: int }

    member release.IsRollback = release.Version <> release.Number

/// What the operator did or learned.
type Act =
    /// A start, a rollback or a promote.
    | Admitted of Release * ring: int
    | Paused of Release * ring: int
    | Resumed of Release
    | Aborted of Release
    | Hotfixed of number: int
    /// The status named this release as the stable one.
    | Completed of Release
    | Killed of NodeId
    | SitePromoted of site: int * isForced: bool
    /// All nodes agreed with the leader site.
    | Converged

/// An act that is not acknowledged may take effect at any time after it began, or never. Refused calls are not recorded.
type Action = { Act: Act; Time: Period; IsAcknowledged: bool }

/// Everything that the checks know about a run. Site 0 leads at first.
type Timeline =
    {
        /// The bake time of the first ring. The other rings wait for the operator, except in a rollback.
        Bake: TimeSpan
        Actions: Action list
        Readings: Reading list
        /// The updates of the library's caches. They do not say from which node they come.
        Published: Entry list
    }

/// Thread-safe.
type TimelineRecorder(clock: RunClock, bake: TimeSpan) =
    let actions = ConcurrentQueue<Action>()
    let readings = ConcurrentQueue<Reading>()
    let published = History(fun () -> clock.Now)

    member _.Now = clock.Now
    member _.Bake = bake
    member _.Published = published

    member _.Timeline =
        { Bake = bake
          Actions = List.ofSeq actions
          Readings = List.ofSeq readings
          Published = published.Entries }

    member _.RecordReading(reading: Reading) = readings.Enqueue reading

    member _.RecordAction(act: Act, startedAt: int64, isAcknowledged: bool) =
        actions.Enqueue
            { Act = act
              Time = { Began = startedAt; Ended = clock.Now }
              IsAcknowledged = isAcknowledged }
