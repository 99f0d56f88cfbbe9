namespace Regatta.Chaos.Operators

open System

/// A site, by what it was when the episode began.
type Role =
    | Leader
    /// The follower site to which most things happen.
    | Follower
    | Third

/// Something that an operator does, or that happens to a site.
type Step =
    /// No other site can connect to it.
    | Cut of Role
    /// No site can connect to another one.
    | Partition
    /// Other sites get its data slowly.
    | Slow of Role
    | Kill of Role
    | Start of Role
    /// Its process is stopped by a signal.
    | Pause of Role
    | Resume of Role
    /// It loses its disk, and starts as a new follower site.
    | Rebuild of Role
    | Promote of Role
    | Force of Role
    | Backup of Role
    | Restore of Role
    /// Deletes a table and creates it again.
    | Recreate of Role
    | Revert of Role
    | Adopt of Role
    /// Deletes a token.
    | Revoke of Role
    /// Kills its node, runs `site recover` on the directory, and starts it.
    | Recover of Role
    /// Copies its directory, lets it run, and puts the copy back.
    | RollBack of Role
    | Together of Step * Step

/// Draws sequences. A sequence has episodes; before each one all faults are healed and the sites agree.
module Steps =
    let private pick (rng: Random) (choices: 'a list) = choices[rng.Next choices.Length]
    let private change rng role = pick rng [ Restore; Recreate; Revert; Revoke; Revoke; Backup ] role

    /// The follower site misses changes, and is promoted by force. The former leader site is lost, or goes on.
    let private disaster (rng: Random) =
        let isLost = rng.Next 3 > 0

        [ pick rng [ Partition; Cut Leader; Kill Follower ]
          for _ in 1 .. rng.Next(1, 3) do
              change rng Leader
          if isLost then Kill Leader
          Start Follower
          Force Follower
          if rng.Next 2 = 0 then change rng (if isLost then Follower else pick rng [ Leader; Leader; Follower ])
          // This takes it above the revisions of its successor.
          if not isLost then Restore Leader ]

    /// Commands at a site that is fetching a table.
    let private fetch (rng: Random) =
        [ Slow Leader
          pick rng [ Rebuild Follower; Restore Leader ]
          yield! pick rng [ [ Backup Follower ]; [ Backup Follower ]; [ Adopt Follower ]; [ Kill Follower; Start Follower ]; [] ]
          yield! pick rng [ [ Kill Leader; Force Follower ]; [ Force Follower ]; [ Promote Follower ]; [ Restore Leader ]; [] ] ]

    /// Any commands, also at the wrong site, at a site that is cut off, during another command, or while a site is killed.
    let private mixture (rng: Random) =
        let anySite () = pick rng [ Leader; Follower; Third ]

        let command () =
            match rng.Next 8 with
            | 0
            | 1 -> Promote(pick rng [ Follower; Third ])
            | 2 -> Adopt(anySite ())
            | 3 -> change rng (anySite ())
            | _ -> change rng Leader

        [ if rng.Next 3 = 0 then Cut(anySite ())
          pick rng [ command (); Recover Leader; Recover(anySite ()) ]
          Together(command (), pick rng [ command (); command (); Force Third; Kill(anySite ()) ]) ]

    /// The leader site loses writes that its follower sites have, so their tables are fenced.
    let private rollBack (rng: Random) =
        [ RollBack Leader
          pick rng [ Adopt Follower; Together(Adopt Follower, Adopt Third); Together(Adopt Follower, Kill Follower) ]
          pick rng [ Backup Third; Revert Leader; Restore Leader; Promote Follower ] ]

    /// The leader site is replaced, or nearly, while it runs or before it returns. It cannot hear of that at once.
    let private splitBrain (rng: Random) =
        pick
            rng
            [ [ Cut Leader; Cut Follower; Force Follower; Partition ]
              [ Pause Leader; Force Follower; Partition; Resume Leader ]
              [ Cut Leader; Pause Leader; Force Follower; Kill Third; Start Third; Cut Follower; Resume Leader ]
              [ Cut Leader; Together(Force Follower, Force Third); Partition ]
              [ Cut Follower; Cut Third; Force Follower ]
              [ Promote Third; Cut Third; Cut Follower; Force Follower ]
              [ Together(Force Follower, Kill(pick rng [ Follower; Third ])); Partition; Force Third ] ]

    /// Hashes the seed, because neighbouring seeds give Random similar first numbers.
    let randomOf (seed: int) = Random(BitConverter.ToInt32(Security.Cryptography.SHA256.HashData(BitConverter.GetBytes seed), 0))

    /// The episodes of a seed. The first one begins with a backup, so that there is one to restore.
    let ofSeed (seed: int) : Step list list =
        let rng = randomOf seed
        let episode () = pick rng [ disaster; disaster; fetch; mixture; mixture ] rng
        [ Backup Leader :: episode (); episode (); if rng.Next 5 = 0 then rollBack rng ]

    /// The episodes of a seed for sites with witnesses.
    let withWitnesses (seed: int) : Step list list =
        let rng = randomOf seed
        [ splitBrain rng; splitBrain rng ]

    let show (steps: Step list) = steps |> List.map (sprintf "%0A") |> String.concat ", "
