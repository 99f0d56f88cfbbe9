namespace Regatta.Simulator

open System
open Regatta.Chaos.Operators
open Regatta.Simulator.Liveness
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Simulation.Networking

/// The site that a step is for. It is looked up when the step begins, so a step keeps its meaning when others are left out.
type Target =
    | Leader
    /// The site that led last before the leader site; any follower site if there was none.
    | Former
    /// One of the follower sites that may be promoted, modulo their number.
    | Standby of int
    | Follower of int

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
    | Slow of Target * milliseconds: int
    /// All links of the site.
    | Throttle of Target * kilobitsPerSecond: int
    | Impair of Target * node: int * NodeFault
    /// Starts the site's nodes, and repairs its links.
    | Return of Target
    | Crash of Target * node: int * seconds: int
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
    /// The leader site's directories are copied, and put back some time later.
    | RollBack of seconds: int
    | Backup of Target
    | Restore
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

/// Everything about a run that is drawn before it begins.
type Plan =
    {
        /// The seed that the rest of the plan was drawn from.
        Number: int
        /// Decides the order of all work, and what clients do.
        Seed: int
        Sites: SitePlan list
        /// Sites have certificates, so their rights count.
        UsesTls: bool
        /// Sites that lag need snapshots.
        HasShortChangelog: bool
        /// There is a staged table, and a team that releases changes to it.
        HasReleases: bool
        HasWitnesses: bool
        /// Clients begin only after the sites have slowed down their probes.
        BeginsIdle: bool
        /// After the steps only a core is healed, and G12 and G13 are checked.
        ChecksLiveness: bool
        /// Each with its number in the seed's whole plan, and the milliseconds until the next one.
        Steps: (int * Step * int) list
    }

module Plan =
    let private oneOf (draw: Random) (choices: 'a list) = choices[draw.Next choices.Length]

    let private sites (draw: Random) =
        let names = List.take (draw.Next(3, 6)) [ "home"; "east"; "west"; "north"; "south" ]
        let isTree, hasClusters = draw.Next 3 > 0, draw.Next 2 = 0
        let areMutual = isTree && draw.Next 4 = 0

        [ for index, name in List.indexed names do
              let mayLead = index < 2 || (index = 2 && (areMutual || draw.Next 2 = 0))

              { Name = name
                Nodes = if hasClusters && draw.Next 3 = 0 then 3 else 1
                Upstreams =
                  if index = 0 then []
                  elif areMutual && index <= 2 then [ names[3 - index]; names.Head ]
                  elif isTree then List.take index names |> List.randomShuffleWith draw |> List.truncate (draw.Next(1, 3))
                  else [ names.Head ]
                MayLead = mayLead
                HasAddress = mayLead || index < names.Length - 1 || draw.Next 2 = 0
                Distance = if draw.Next 20 = 0 then draw.Next(300, 1000) else draw.Next(1, 60) } ]

    /// The kinds of steps, in families. Each seed uses only some families, so that their steps meet each other often.
    let private families (draw: Random) : (unit -> Step) list list =
        let any () = draw.Next 12
        let standby () = Standby(any ())
        let follower () = oneOf draw [ Former; Former; standby (); Follower(any ()) ]
        let site () = oneOf draw [ Leader; follower () ]
        let state () = oneOf draw [ LinkState.Stalled; LinkState.Refusing ]
        let loss () = oneOf draw [ Killed; PoweredOff; CutOff(state ()) ]
        let seconds () = oneOf draw [ 1; 3; 12 ]
        let isolation target node seconds = if node < 6 then Isolate(target, node, seconds) else StallTable(target, seconds)

        let inspections = [ "status --all"; "site list"; "site surplus"; "table hash kept"; "site promote --force --dry-run" ]

        [ [ (fun () -> Lose(site (), loss ())); (fun () -> Cut(site (), site (), state ())); (fun () -> Return(site ())) ]
          [ (fun () -> Slow(site (), draw.Next(100, 1000))); (fun () -> Skew(site (), any (), draw.Next(-20, 20))) ]
          [ (fun () -> Crash(site (), any (), seconds ())); (fun () -> Restart(site (), any ())); (fun () -> Elections(site ())) ]
          [ (fun () -> Pause(site (), any (), seconds ()))
            (fun () -> isolation (site ()) (any ()) (seconds ()))
            (fun () -> SlowDisk(site (), any (), draw.Next(20, 500))) ]
          [ (fun () -> Promote(standby ())); (fun () -> Promote(site ())); (fun () -> Create) ]
          [ (fun () -> Failover(loss (), standby ())); (fun () -> Failover(loss (), standby ())); (fun () -> Force(site ())) ]
          [ (fun () -> Recover(site (), any ())); (fun () -> Rebuild(Follower(any ()))) ]
          [ (fun () -> Retire(follower ())); (fun () -> Distrust(follower ())); (fun () -> Limit(Follower(any ()))) ]
          [ (fun () -> Backup(site ())); (fun () -> Restore); (fun () -> Recreate); (fun () -> Revoke(any ())) ]
          [ (fun () -> oneOf draw [ RollBack(seconds ()); Settle ]); (fun () -> Inspect(site (), oneOf draw inspections)) ] ]

    /// Adds a team's steps. The other steps begin at any point among them, so that some releases meet no fault.
    let private withReleases (draw: Random) (plan: Plan) =
        let standby = Standby(draw.Next 2)

        let stepOf move =
            match move with
            | Releases.AtLeader step -> Team(Leader, step)
            | Releases.AtStandby step -> Team(standby, step)
            | Releases.Anywhere step -> Team(oneOf draw [ Leader; Former; Follower(draw.Next 12) ], step)
            | Releases.KillStandby -> Lose(standby, Killed)
            | Releases.CutOffStandby -> Lose(standby, CutOff LinkState.Refusing)
            | Releases.ForceStandby -> Force standby
            | Releases.ReturnStandby -> Return standby
            | Releases.ReturnLeader -> Return Leader

        let moves = Releases.Episodes(draw, plan.Sites |> List.map _.Name).Draw()
        let first = draw.Next moves.Length

        let placed =
            [ for place, (move, pause) in List.indexed moves -> place, stepOf move, pause
              for _, step, pause in plan.Steps -> draw.Next(first, moves.Length), step, pause ]

        let steps =
            placed |> List.sortBy (fun (place, _, _) -> place) |> List.mapi (fun index (_, step, pause) -> index + 1, step, pause)

        { plan with HasReleases = true; Steps = steps }

    /// Replaces every other step with an operator's daily work.
    let private withChores (draw: Random) (plan: Plan) =
        let chore () = oneOf draw [ Chores Leader; Chores(Follower(draw.Next 12)); oneOf draw [ Join; Join; Rehearse Leader ] ]

        { plan with
            Steps = [ for number, step, pause in plan.Steps -> number, (if number % 2 = 1 then chore () else step), pause ] }

    /// Makes the sites a chain, and begins with faults that relays find hard. Single draws would seldom combine them.
    let private withRelayFaults (draw: Random) (plan: Plan) =
        let chain = plan.Sites.Head :: [ for above, site in List.pairwise plan.Sites -> { site with Upstreams = [ above.Name ] } ]
        let relay, areMutual = Follower(draw.Next 2), plan.Sites[1].Upstreams.Length > 1
        let cut target = Cut(target, Leader, LinkState.Stalled), 0

        let faults =
            if areMutual then
                // Traces for cycles time out, and then no upstream is fresher than another.
                [ Slow(relay, draw.Next(200, 400)), draw.Next(2000, 8000); Lose(Leader, Killed), 3000; Return relay, 18_000 ]
            else
                oneOf
                    draw
                    [ [ cut (Follower 1); cut (Follower 2); Limit relay, 5000 ]
                      // Some sites hear of the new epoch before their relays do.
                      [ cut (Standby 0); Cut(Standby 0, Follower 1, LinkState.Stalled), 4000; Force(Standby 0), 8000 ]
                      [] ]

        let outage = Outage(oneOf draw [ Leader; relay ], draw.Next 3), draw.Next 8000
        let steps = faults @ [ outage ] @ [ for _, step, pause in List.truncate 2 plan.Steps -> step, pause ]

        { plan with
            Sites = if areMutual then plan.Sites else chain
            BeginsIdle = faults.IsEmpty
            Steps = steps |> List.mapi (fun index (step, pause) -> index + 1, step, pause) }

    /// Lets all sites lead, and adds attempts to get two leader sites.
    let private withWitnesses (draw: Random) (plan: Plan) =
        let rivalry () =
            let standby, state = Standby(draw.Next 12), oneOf draw [ LinkState.Stalled; LinkState.Refusing ]

            oneOf
                draw
                [ [ Failover(CutOff state, standby) ]
                  [ Cut(standby, Leader, state); Cut(Leader, standby, state); Force standby ]
                  [ Force standby; oneOf draw [ Force(Standby(draw.Next 12)); Lose(standby, Killed); Promote(Standby(draw.Next 12)) ] ]
                  [ ChangeWitnesses(draw.Next 12); Failover(CutOff state, standby) ] ]

        let add steps = steps |> List.insertManyAt (draw.Next(List.length steps)) [ for step in rivalry () -> 0, step, draw.Next 9000 ]

        { plan with
            HasWitnesses = true
            Sites = [ for site in plan.Sites -> { site with MayLead = true; HasAddress = true } ]
            Steps = add (add plan.Steps) |> List.mapi (fun index (_, step, pause) -> index + 1, step, pause) }

    /// Begins with a recovery at a node that lacks writes, while a trusted site has them. That site may be distant or impaired.
    let private withLaggingRecovery (draw: Random) (plan: Plan) =
        let node, state = draw.Next 3, oneOf draw [ LinkState.Stalled; LinkState.Refusing ]
        let hindrance = oneOf draw [ Slow(Standby 1, draw.Next(100, 880)); Isolate(Standby 1, node, 12); Restart(Standby 1, node) ]

        let lag, recovery =
            oneOf draw [ Isolate(Leader, node, 12), Recover(Leader, node); Cut(Leader, Standby 0, state), Failover(PoweredOff, Standby 0) ]

        let first = [ 0, lag, draw.Next(1000, 3000); 0, hindrance, draw.Next 6000; 0, recovery, draw.Next 15_000 ]

        let standby (site: SitePlan) = { site with MayLead = true; HasAddress = true; Upstreams = [ plan.Sites.Head.Name ] }

        { plan with
            Sites = { plan.Sites.Head with Nodes = 3 } :: List.map standby plan.Sites[1..2]
            Steps = first @ List.truncate 3 plan.Steps |> List.mapi (fun index (_, step, pause) -> index + 1, step, pause) }

    /// Only a million seeds from this one on have disk faults, so that the others, which tests pin, keep their plans.
    let private firstWithDiskFaults = 1_000_000

    let private withFullDisks (draw: Random) (plan: Plan) =
        let add steps =
            let target = oneOf draw [ Leader; Standby(draw.Next 12); Follower(draw.Next 12); Follower(draw.Next 12) ]
            let fill = FillDisks(target, oneOf draw [ DiskSpace.Full; DiskSpace.FitsSnapshots ], oneOf draw [ 3; 12; 20 ])
            steps |> List.insertAt (draw.Next(List.length steps)) (0, fill, draw.Next 4000)

        { plan with
            Steps = add (add plan.Steps) |> List.mapi (fun index (_, step, pause) -> index + 1, step, pause) }

    /// Damages three tables, some of them around a promotion. A node would delay a fourth repair by a minute.
    let private withDamage (draw: Random) (plan: Plan) =
        let damage target =
            let table = oneOf draw [ Layout.kept; Layout.kept; Layout.recreated; "the catalogue" ]
            Damage(target, draw.Next 3, table, oneOf draw [ TableDamage.Open; TableDamage.Closed ])

        let add steps =
            let standby, follower = Standby(draw.Next 12), Follower(draw.Next 12)
            let failover = Failover(CutOff LinkState.Refusing, standby)

            let episode =
                match draw.Next 8 with
                | 0 -> [ damage (oneOf draw [ standby; follower ]); oneOf draw [ Promote standby; failover ] ]
                | 1 -> [ Promote standby; damage (oneOf draw [ Former; follower ]) ]
                | 2 -> [ failover; damage (oneOf draw [ Former; follower ]); Return Former ]
                | 3 -> [ damage Leader ]
                | _ -> [ damage follower ]

            let timed = [ for step in episode -> 0, step, draw.Next(oneOf draw [ 100; 3000 ]) ]
            steps |> List.insertManyAt (draw.Next(List.length steps)) timed

        { plan with
            Steps = add (add (add plan.Steps)) |> List.mapi (fun index (_, step, pause) -> index + 1, step, pause) }

    /// Neighbouring seeds would give Random similar first numbers.
    let private randomOf (seed: int) = Random(BitConverter.ToInt32(Security.Cryptography.SHA256.HashData(BitConverter.GetBytes seed), 0))

    let private forSafety (seed: int) =
        let draw = randomOf seed
        let kinds = families draw |> List.randomShuffleWith draw |> List.take (draw.Next(2, 6)) |> List.concat

        let pause () = if draw.Next 15 = 0 then 18_000 else draw.Next(oneOf draw [ 100; 2000; 6000 ])

        { Number = seed
          Seed = seed
          Sites = sites draw
          UsesTls = draw.Next 2 = 0
          HasShortChangelog = draw.Next 3 = 0
          HasReleases = false
          HasWitnesses = false
          BeginsIdle = false
          ChecksLiveness = false
          Steps = [ for number in 1 .. draw.Next(4, 13) -> number, oneOf draw kinds (), pause () ] }
        |> if seed >= firstWithDiskFaults && seed < 2 * firstWithDiskFaults then withFullDisks draw >> withDamage draw
           elif seed % 3 = 0 then withReleases draw
           elif seed % 10 = 0 then withChores draw
           elif seed % 10 = 6 then withRelayFaults draw
           elif seed % 8 = 6 then withWitnesses draw
           elif seed % 20 = 13 then withLaggingRecovery draw
           else id

    /// Larger sites, and only faults that need no operator.
    let private forLiveness (seed: int) =
        let draw, hasWitnesses = randomOf seed, seed % 8 = 6
        let any () = draw.Next 60
        let site () = oneOf draw [ Leader; Follower 0; Follower(any ()) ]
        let state () = oneOf draw [ LinkState.Stalled; LinkState.Stalled; LinkState.Refusing ]
        let drawn = sites draw |> List.truncate (oneOf draw [ 3; 3; 4 ])

        let enlarged (plan: SitePlan) =
            { plan with
                Nodes = oneOf draw [ 1; 1; 3; 3; 3; 3; 3; 5 ]
                MayLead = plan.MayLead || hasWitnesses
                HasAddress = plan.HasAddress || hasWitnesses
                // G12 assumes that the whole way to the leader site and back takes at most two seconds.
                Distance = min plan.Distance (if plan = List.last drawn then 600 else 60) }

        let fault () =
            match draw.Next 12 with
            | 0 -> Lose(site (), oneOf draw [ Killed; PoweredOff; CutOff(state ()); CutOff(state ()) ])
            | 1 -> Cut(site (), site (), state ())
            | 2 -> Cut(Follower(any ()), Leader, state ())
            | 3 -> Throttle(site (), oneOf draw [ 256; 1000 ])
            | 4 -> oneOf draw [ Elections(site ()); Restart(site (), any ()) ]
            | _ -> Impair(site (), any (), NodeFault.Draw draw)

        let steps =
            [ if draw.Next 6 = 0 then yield! [ Promote(Standby 0); Settle ] ] @ List.init (draw.Next(2, 9)) (fun _ -> fault ())

        { Number = seed
          Seed = seed
          Sites = List.map enlarged drawn
          UsesTls = draw.Next 2 = 0
          // It holds two seconds of writes. A distant site needs longer to connect, and G12 does not bound the time of snapshots.
          HasShortChangelog = draw.Next 3 = 0 && (List.last drawn).Distance < 60
          HasReleases = false
          HasWitnesses = hasWitnesses
          BeginsIdle = false
          ChecksLiveness = true
          Steps = steps |> List.mapi (fun index step -> index + 1, step, draw.Next(oneOf draw [ 100; 100; 5000 ])) }

    let ofSeed (checksLiveness: bool) = if checksLiveness then forLiveness else forSafety

    let describe (plan: Plan) =
        [ for site in plan.Sites do
              let notes =
                  [ $"{site.Nodes} nodes"
                    $"{site.Distance} ms away"
                    if not site.Upstreams.IsEmpty then "follows " + String.concat " or " site.Upstreams
                    if site.MayLead then "may lead"
                    if not site.HasAddress then "has no address" ]

              $"""{site.Name}: {String.concat ", " notes}"""
          if plan.BeginsIdle then "idle at first"
          if plan.HasWitnesses then "with witnesses"
          if plan.UsesTls then "with TLS"
          if plan.HasShortChangelog then "with a short changelog" ]
