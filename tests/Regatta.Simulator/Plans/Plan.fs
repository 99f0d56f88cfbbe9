namespace Regatta.Simulator

open Regatta.Simulator.Liveness
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Simulation.Networking

module Catalogue =
    /// Its name among a node's tables.
    let name = "the catalogue"

    let nameOf (entry: AppliedEntry) = if entry.Table.GroupId = 1L then name else entry.Table.Name

/// The site that a step is for. It is looked up when the step begins, so a step keeps its meaning when others are left out.
type Target =
    | Leader
    /// The site that led last before the leader site; any follower site if there was none.
    | Former
    /// One of the follower sites that may be promoted, modulo their number.
    | Standby of int
    | Follower of int
    /// In `When`: the site that is being promoted, hands over, recovers or fetches a snapshot.
    | Actor
    /// In `When`: the site that has answered the Actor.
    | Responder

/// A point between two steps of a promotion or a recovery.
type Moment =
    /// A site has told another which revisions it has.
    | InventoryAnswered
    /// A witness makes a candidate wait, because the leader site's lease has not ended.
    | VoteRefused
    | LeaseReserved
    | EpochPromised
    /// The catalogue has recorded the new epoch, or the start from older disks.
    | EpochBegun
    /// The first table has entered the epoch, or had its history break.
    | TableMarked
    /// A follower site has begun to fetch the snapshot of a table.
    | SnapshotOpened

/// Nodes can tell that a directory is a copy, but not that a disk image is.
type CopyKind =
    | Directories
    | Images

type Replacement =
    /// `backup restore --replace` of the table that always exists.
    | FromBackup
    /// `import --replace` of the table that is also recreated.
    | FromFile

/// How a site is lost.
type Loss =
    | Killed
    | PoweredOff
    | CutOff of LinkState

/// A fault, or something that an operator does. Nodes are counted modulo the size of their site.
type Step =
    | Lose of Target * Loss
    /// One direction of one link.
    | Cut of Target * Target * LinkState
    /// All links of the site.
    | Partition of Target * LinkState * seconds: int
    | Slow of Target * milliseconds: int
    /// All links of the site.
    | Throttle of Target * kilobitsPerSecond: int
    | Impair of Target * node: int * NodeFault
    /// Starts the site's nodes, and repairs its links.
    | Return of Target
    | Crash of Target * node: int * seconds: int
    | CrashSite of Target * seconds: int
    | Restart of Target * node: int
    /// All nodes of the site crash, and this one returns long before the others.
    | Outage of Target * node: int
    | Pause of Target * node: int * seconds: int
    | Isolate of Target * node: int * seconds: int
    /// One table of the site commits nothing.
    | StallTable of Target * seconds: int
    | SlowDisk of Target * node: int * milliseconds: int
    /// All disks of the site.
    | FillDisks of Target * DiskSpace * seconds: int
    | Damage of Target * node: int * table: string * TableDamage
    | Elections of Target
    | Skew of Target * node: int * seconds: int
    | Promote of Target
    | Force of Target
    /// The leader site is lost, and this site is promoted by force.
    | Failover of Loss * Target
    /// The site is cut off, promoted by force, and serves its clients for a while. Then it is rebuilt with empty disks.
    | LosePromotion of Target * seconds: int
    /// The leader site names other witnesses.
    | ChangeWitnesses of choice: int
    /// `site recover` on one disk of the site.
    | Recover of Target * node: int
    /// A follower site starts again with empty disks.
    | Rebuild of Target
    /// `site forget`, and its address leaves all configurations.
    | Retire of Target
    /// Its rights are revoked.
    | Distrust of Target
    /// It may have only one of the tables.
    | Limit of Target
    /// The leader site stops, and its disks are copied.
    | CopyDisks
    /// The site that was copied last starts from that copy.
    | RestoreDisks of CopyKind
    | Backup of Target
    | Restore
    | Replace of Target * Replacement
    | Recreate
    /// A new table, which clients use at once.
    | Create
    | Revoke of guest: int
    /// A command that changes nothing.
    | Inspect of Target * command: string
    | Chores of Target
    /// A new site joins with a token, and is forgotten again.
    | Join
    /// The site's backup is restored at a new leader site.
    | Rehearse of Target
    | Team of Target * Releases.TeamStep
    /// Performs the step at a later moment, after skipping so many of that kind.
    | When of Moment * skips: int * Step
    /// All faults end, and the sites must agree.
    | Settle

type SitePlan =
    {
        Name: string
        Nodes: int
        /// Empty for the first leader site.
        Upstreams: string list
        MayLead: bool
        HasAddress: bool
        /// Its share of the one-way delay of each of its links, in milliseconds.
        Distance: int
    }

[<RequireQualifiedAccess>]
type Feature =
    /// Sites have certificates, so their rights count.
    | Tls
    /// Sites that lag need snapshots.
    | ShortChangelog
    /// There is a staged table, and a team that releases changes to it.
    | Releases
    | Witnesses
    /// The machines' clocks differ in rate, by up to the 8 % that G11 allows.
    | ClockDrift
    /// Clients begin only after the sites have slowed down their probes.
    | IdleStart
    /// `Force` and `Failover` begin without flags, and never call a running leader site stopped. Otherwise they take every risk at once.
    | CarefulOperator
    /// After the steps only a core is healed, and G12 and G13 are checked.
    | Liveness

/// Everything about a run that is drawn before it begins.
type Plan =
    {
        /// Decides the order of all work, and what clients do.
        Seed: int
        Features: Feature list
        Sites: SitePlan list
        /// Each with the milliseconds until the next one.
        Steps: (Step * int) list
    }

    member plan.Has(feature: Feature) = List.contains feature plan.Features
