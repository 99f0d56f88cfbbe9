/// What applications, sites and a check do around a release that starts at time 0. Times are in seconds.
module internal Regatta.Releases.Tests.Promise.Scenario

open FsCheck.FSharp

/// Of both rings.
let bake = 20

let deadline = 90

/// Applications that run from the beginning start at this time.
let beginning = -20

let canarySites = [ "lab-1"; "lab-2" ]
let sites = canarySites @ [ "hq"; "edge" ]

type Style =
    | Watches
    | Polls of interval: int
    | Answers of delay: int * mayReject: bool

/// What an instance does with a bad value. Only one that gives answers can reject.
type Reaction =
    | Copes
    | Crashes of after: int
    | Rejects

type Instance =
    {
        Site: string
        Key: string
        Style: Style
        Reaction: Reaction
        /// How long its supervisor takes to restart it.
        Restart: int option
        From: int
        Until: int option
    }

type Fault =
    | Dies of site: string * at: int
    /// The site's node forgets everything, and its clients reconnect.
    | Restarts of site: string * at: int

type Check =
    | NoCheck
    | Passes
    | Fails of from: int
    | Unreachable of from: int

type Scenario = { Instances: Instance list; Faults: Fault list; Check: Check }

let private sometimes gen = Gen.frequency [ 3, Gen.constant None; 1, Gen.map Some gen ]

let private upTo most gen = Gen.choose (0, most) |> Gen.bind (fun count -> Gen.listOfLength count gen)

let private instance =
    gen {
        let! site = Gen.elements ("hq" :: canarySites @ canarySites)
        let! key = Gen.elements [ "pay"; "pay"; "web"; "other" ]
        let! delay = Gen.elements [ 0; 3; 2 * bake ]
        let! style = Gen.elements [ Watches; Watches; Polls 1; Polls 4; Answers(delay, true); Answers(delay, false) ]
        let! after = Gen.choose (0, bake - 1)
        let! reaction = Gen.elements [ Copes; Crashes 0; Crashes after; (if style.IsAnswers then Rejects else Copes) ]
        let! restart = Gen.elements [ None; Some 1; Some 6 ]
        let! from = sometimes (Gen.choose (1, 2 * bake))
        let! until = sometimes (Gen.choose (1, 3 * bake))
        let! copies = Gen.elements [ 1; 1; 1; 5 ]

        return
            List.replicate
                copies
                { Site = site
                  Key = key
                  Style = style
                  Reaction = reaction
                  Restart = restart
                  From = defaultArg from beginning
                  Until = until }
    }

let private fault =
    gen {
        let! site = Gen.elements (List.except [ "hq" ] sites)
        // By then every reader has been reported. The guarantees make an exception for a node that dies earlier.
        let! at = Gen.choose (8, 2 * bake)
        return! Gen.elements [ Dies(site, beginning + 2); Dies("edge", -2); Dies(site, at); Restarts(site, at) ]
    }

let any =
    gen {
        let! instances = upTo 4 instance
        let! faults = upTo 2 fault
        let! at = Gen.choose (0, 2 * bake)
        let! check = Gen.elements [ NoCheck; NoCheck; NoCheck; Passes; Fails at; Unreachable at ]
        return { Instances = List.concat instances; Faults = faults; Check = check }
    }

let shrink scenario =
    let shorter list = list |> Seq.mapi (fun index _ -> List.removeAt index list)

    seq {
        for instances in shorter scenario.Instances -> { scenario with Instances = instances }
        for faults in shorter scenario.Faults -> { scenario with Faults = faults }
    }

let isAlive scenario site time =
    scenario.Faults
    |> List.forall (function
        | Dies(dead, at) -> dead <> site || time < at
        | Restarts _ -> true)
