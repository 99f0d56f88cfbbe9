namespace Regatta.Chaos.Operators

open System.Collections.Generic

/// The tables of a sequence, and the keys that the checks know.
module Layout =
    /// It has the anchor from before the first client on, and so has each of its backups.
    let permanentTable = "kept"
    /// Operators delete it and create it again.
    let recreatedTable = "recreated"
    let tables = [ permanentTable; recreatedTable ]
    /// Lists and caches have the keys with this prefix. No value is written twice.
    let prefix = "k/"
    /// Written after a megabyte of other keys, so a site that has only a part of the table lacks it.
    let anchorKey = prefix + "anchor"

/// The first and the last moment of something, in microseconds of the run's clock.
type Period = { Began: int64; Ended: int64 }

/// The keys with Layout.prefix, at a revision.
type Listing = { Revision: int64; Content: Map<string, string> }

/// What was observed after a command had ended with exit code 0.
type CommandEffect =
    /// After a promotion: whether the site accepted a write.
    | Leads of bool
    /// After a command that undoes the writes that began after a time: the table, if it answered.
    | Undid of table: string * since: int64 * Listing option
    /// After a deletion: whether the site said that there is no such table.
    | IsGone of bool
    /// After a backup of all tables: what a restore of Layout.permanentTable from it gave, if it worked.
    | Restores of Listing option

/// What a client or an operator saw or did.
type Event =
    | Written of table: string * revision: int64 * key: string * value: string
    | Listed of table: string * Listing
    | ReadGlobally of table: string * revision: int64
    /// A cache after a message of its watch.
    | Cached of table: string * Listing
    /// A cache and the leader site's table, after all writes and faults.
    | CacheAtEnd of table: string * cache: Listing option * actual: Listing
    /// An update that a subscriber has got from a cache of the .NET client library.
    | Published of table: string * Listing * changedKeys: Set<string>
    /// Such a cache does not have the state Current, after all writes and faults.
    | NotCurrentAtEnd of problem: string
    | Locked of table: string * fence: int64
    /// A session has read the key that it wrote at `written`, and was not told meanwhile that it has ended.
    | SessionRead of table: string * written: int64 * isFound: bool
    | TokenUsed of site: int * owner: string * isAccepted: bool
    | TokenAtEnd of site: int * owner: string * isAccepted: bool
    /// The tokens of an identity were deleted, with exit code 0.
    | Revoked of owner: string
    /// A revert of the table was tried.
    | Reverted of table: string
    | Ran of exitCode: int * printed: string
    /// Its period is that of the command.
    | Verified of CommandEffect
    | Wiped of site: int
    /// A site runs that may not know yet that it was replaced as the leader site.
    | Split
    /// All sites follow one leader site.
    | Met

/// `Actor`: the client and the site that it called, or the command line.
type Entry = { Actor: string; During: Period; Event: Event }

/// Records the entries of one sequence. Thread-safe.
type History(now: unit -> int64) =
    let entries = List<Entry>()
    let mutable writeCount = 0

    member _.Now = now ()
    /// The number of acknowledged writes so far.
    member _.WriteCount = lock entries (fun () -> writeCount)
    member _.Entries = lock entries (fun () -> List.ofSeq entries)

    member _.Add(actor: string, during: Period, event: Event) =
        lock entries (fun () ->
            if event.IsWritten then writeCount <- writeCount + 1
            entries.Add { Actor = actor; During = during; Event = event })

    /// Adds something that ends now.
    member history.Add(actor: string, startedAt: int64, event: Event) = history.Add(actor, { Began = startedAt; Ended = now () }, event)
