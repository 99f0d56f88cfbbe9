namespace Regatta.Simulator.Releases

open System
open Regatta.Testing.Simulation.Groups

/// The staged table.
module Flags =
    let table = "flags"
    let draft = "flags@draft"
    let pay, web, unread = "k/pay", "k/web", "k/unread"
    let keys = [ pay; web; unread ]

type Value =
    | Good
    /// No guard sees anything wrong with it, but applications do.
    | Bad
    /// It does not match the schema.
    | Malformed
    /// It needs a message of its own between sites.
    | Large
    | Deleted

type Style =
    | Watches
    | Polls
    /// It watches, and accepts or rejects what it gets.
    | Answers of mayReject: bool

/// What an application does with a bad value.
type Reaction =
    | Copes
    | Crashes of milliseconds: int
    | Rejects
    /// It also rejects a value that is older than one that it has had.
    | RejectsOlder

/// An application at one site. `Restart`: after how many seconds its supervisor restarts it.
type Service =
    { Site: string
      Key: string
      UsesEtcd: bool
      Style: Style
      Reaction: Reaction
      Restart: int option }

/// How the monitoring system and the webhook's receiver answer.
type Health =
    | Healthy
    | Failing
    | Inconclusive
    | Unreachable
    | Hanging

type TeamStep =
    /// `release init`, with the lines of the plan.
    | Init of string list
    /// Writes to the draft, and runs `release start` with these options.
    | Ship of (string * Value) list * options: string
    | Hotfix of key: string * Value
    /// Any other `release` command. $latest and $oldest stand for ids of releases.
    | Command of string
    /// The same by a second person, who may not read the table.
    | Colleague of string
    /// The next step waits until the release has ended, or needs a person.
    | Await
    | Scale of Service * instances: int
    | Monitor of Health * seconds: int
    /// A fault of one table's Raft group. The staged table and its rings then disagree for a while.
    | Stall of table: string * GroupStall * seconds: int

/// A step of an episode. The plan chooses the sites.
type Move =
    | AtLeader of TeamStep
    | AtStandby of TeamStep
    | Anywhere of TeamStep
    | KillStandby
    | CutOffStandby
    | ForceStandby
    | ReturnStandby
    | ReturnLeader

/// Draws what a team does. Single random commands would mostly be refused, so they come in episodes around a release.
type Episodes(random: Random, sites: string list) =
    let oneOf (choices: 'a list) = List.randomChoiceWith random choices
    let oneIn count = random.Next count = 0

    /// The sites of each ring but the last.
    let drawRings () =
        let first, rest = List.randomShuffleWith random sites |> List.splitAt (oneOf [ 1; 2; 2 ])
        [ "canary", first; if oneIn 3 then "early", [ rest.Head[..1] + "*" ] ]

    let rings = drawRings ()
    let anyRing () = Flags.table + "@" + oneOf ("world" :: List.map fst rings)

    let plan (rings: (string * string list) list) =
        [ "rings:"
          for name, sites in rings do
              $"""- {{ name: {name}, sites: [{String.concat ", " sites}], bake: {oneOf [ 2; 4 ]}s, deadline: 16s }}"""
          $"- {{ name: world, bake: 1s, deadline: 16s, approve: {oneIn 5} }}"
          $"hotfix-keys: [{Flags.web}, {Flags.unread}]"
          if oneIn 3 then
              let url = "'http://user:secret@monitor.test/$ring/$release'"
              let check = oneOf [ $"http: {url}"; $"prometheus: {url}, query: 'max(errors{{a=\"b\"}}) or (up)', min: 0, max: 1" ]
              $"checks: [{{ {check}, allowed-failures: {oneOf [ 0; 3 ]} }}]"
          if oneIn 4 then "thresholds: " + oneOf [ "{ min-sites: 50% }"; "{ min-readers: 0 }"; "{ max-rejections: 1 }" ]
          if oneIn 2 then "guards: { max-growth: 50%, max-deleted: 20%, schemas: { k/: schema.json } }"
          if oneIn 4 then "second-person: true"
          if oneIn 2 then "webhook: http://hooks.test/regatta" ]

    let mistaken () = plan (oneOf [ []; rings @ rings; [ "canary", [ "nowhere" ] ]; ("first", snd rings.Head) :: rings ])

    let service (site: string) key =
        let style = oneOf [ Watches; Watches; Polls; Answers true; Answers(oneIn 2) ]

        { Site = sites |> List.find _.StartsWith(site.TrimEnd '*', StringComparison.Ordinal)
          Key = key
          UsesEtcd = not style.IsAnswers && oneIn 2
          Style = style
          Reaction = oneOf (if style.IsAnswers then [ Rejects; RejectsOlder ] else [ Copes; Crashes 0; Crashes(random.Next 1500) ])
          Restart = oneOf [ None; Some 1; Some 6 ] }

    let services =
        [ for among in sites :: List.map snd rings do
              for key in [ Flags.pay; Flags.web ] -> service (oneOf among) key ]

    let good () = Ship([ Flags.pay, Good; Flags.web, Good ], "")
    let anyValue () = oneOf [ Good; Good; Bad; Malformed; Large; Deleted ]
    let anyChange () = Ship([ oneOf Flags.keys, anyValue () ], oneOf [ ""; "--insist --override-guards" ])
    let hotfix () = Hotfix(oneOf (Flags.unread :: Flags.keys), oneOf [ Good; Good; Good; Malformed; Deleted ])
    let abort, promote = Command "abort --release $latest", Colleague "promote"

    let anyStep () =
        match random.Next 12 with
        | 0 -> anyChange ()
        | 1 -> hotfix ()
        | 2 -> Command $"hotfix {oneOf Flags.keys} --lift"
        | 3 -> Scale(oneOf services, oneOf [ 0; 1; 3 ])
        | 4 -> Monitor(oneOf [ Failing; Failing; Inconclusive; Unreachable; Hanging ], oneOf [ 1; 6 ])
        | 5 -> Command("rollback --yes" + oneOf [ ""; " --now"; " --to $oldest"; " --to $latest" ])
        | 6 -> Command(oneOf [ "start --dry-run"; "log --release $latest"; "log"; "status --watch"; "remove --yes --dry-run" ])
        | _ -> oneOf [ Command; Colleague ] (oneOf [ "approve"; "promote"; "pause"; "pause"; "resume"; "resume"; "abort" ])

    let briskly steps = [ for step in steps -> AtLeader step, 300 ]
    let anySteps maxCount = [ for _ in 1 .. random.Next(maxCount + 1) -> Anywhere(anyStep ()), random.Next(oneOf [ 5; 500; 3000 ]) ]
    let toItsEnd = briskly [ Await; Colleague "approve"; Await ]

    let episode () =
        match random.Next 12 with
        | 0 -> (Anywhere(good ()), 1500) :: anySteps 4 @ briskly [ Colleague "resume" ] @ toItsEnd
        | 1 -> briskly [ anyChange () ] @ toItsEnd @ anySteps 6
        | 2
        | 3 ->
            let retry = oneOf [ Ship([], ""); Ship([], "--insist"); Ship([ Flags.web, Good ], "") ]
            briskly [ Ship([ Flags.pay, Bad; Flags.web, Good ], ""); Await; retry; Await ] @ anySteps 2
        | 4 ->
            briskly [ good (); promote; Colleague "approve"; promote; promote; Command "rollback --yes" ]
            @ anySteps 1
            @ briskly [ Await; Ship([], "") ]
        | 5 -> briskly [ good (); Monitor(oneOf [ Failing; Inconclusive; Unreachable ], oneOf [ 1; 8 ]); hotfix () ] @ toItsEnd
        | 6
        | 7 ->
            // Steps overtake each other.
            let stall = Stall(oneOf [ Flags.table; anyRing () ], oneOf [ GroupStall.CommitsLate; GroupStall.FollowersLag ], 5)

            briskly (List.randomShuffleWith random [ stall; good () ] @ [ promote; oneOf [ abort; hotfix () ] ])
            @ [ AtLeader abort, 5000 ]
        | 8 ->
            // A site is promoted that has a step in only some of its tables.
            briskly [ good () ]
            @ [ AtStandby(Stall(oneOf [ Flags.table; Flags.table; Flags.draft; anyRing () ], GroupStall.LosesEntries, 2)), 0 ]
            @ briskly [ hotfix (); oneOf [ abort; abort; promote ]; oneOf [ good (); anyStep () ] ]
            @ [ CutOffStandby, 1500; ForceStandby, 6000; AtLeader(Command "resume"), 1000; ReturnLeader, 3000 ]
        | 9 -> [ KillStandby, 14_000 ] @ briskly [ good (); Await ] @ [ ReturnStandby, 2000 ]
        | 10 ->
            let change = Ship([ Flags.pay, Large ], "--override-guards")
            [ KillStandby, 1000 ] @ briskly [ change; promote ] @ [ AtLeader abort, 1500; ReturnStandby, 2000 ]
        | _ ->
            [ Anywhere(oneOf [ Command "remove --yes"; Command "remove --yes --discard-draft"; Init(mistaken ()) ]), random.Next 3000
              Anywhere(Init(plan (oneOf [ rings; drawRings () ]))), random.Next 3000 ]

    /// Each with the milliseconds until the next one.
    member _.Draw() =
        [ for service in services do
              AtLeader(Scale(service, if service.Key = Flags.web then oneOf [ 1; 5 ] else 1)), 0
          AtLeader(Init(plan rings)), oneOf [ 500; 6000; 6000 ]
          for _ in 1 .. random.Next(3, 6) do
              yield! episode ()
              if not (oneIn 4) then AtLeader abort, 1000 ]
