/// Reads the models that tla/check runs, so that the F# transition systems can be compared with their results.
module Regatta.Spec.Tests.Models

open System
open System.IO
open Expecto
open Regatta.Spec
open Regatta.Testing

/// A line of tla/models.
type Model =
    {
        Module: string
        Name: string
        Set: string
        /// The number of distinct states, or ! and the rule that refutes it.
        Outcome: string
        /// Those that differ from the module's own.
        Constants: Map<string, string>
    }

let directory = Path.Combine(__SOURCE_DIRECTORY__, "..", "..", "tla")

let private pair (text: string) =
    let at = text.IndexOf '='
    text.Substring(0, at).Trim(), text.Substring(at + 1).Trim()

/// The names and values of the constants in a module's configuration, in its order.
let defaultConstants name =
    File.ReadLines(Path.Combine(directory, $"{name}.cfg")) |> Seq.filter _.Contains(" = ") |> Seq.map pair |> List.ofSeq

let read name =
    [ for line in File.ReadLines(Path.Combine(directory, "models")) do
          match List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries)) with
          | found :: model :: set :: _ :: outcome :: constants when found = name ->
              { Module = name
                Name = model
                Set = set
                Outcome = outcome
                Constants = constants |> List.filter _.Contains('=') |> List.map pair |> Map.ofList }
          | _ -> () ]

/// A constant of a model, from its line or from its module's configuration.
let text (model: Model) constant =
    match Map.tryFind constant model.Constants with
    | Some value -> value
    | None -> defaultConstants model.Module |> Map.ofList |> Map.find constant

let number model constant = int (text model constant)

let numbers model constant = [ for element in (text model constant).Trim('{', '}').Split ',' -> int element ]

/// Sets are written with their elements.
let size model constant = (text model constant).Split(',').Length

/// The time of a test grows with the states that it explores. The planted bugs of Raft need RaftCore's models in the medium tier.
let private tierOfStates states =
    if states <= 5_000 then id
    elif states <= 90_000 then Tier.medium
    else Tier.long

/// Larger models are left to TLC.
let private maxStates = 2_000_000

/// Faults that only show after many states.
let tierOfFault name =
    match name with
    | "counts-what-a-lost-disk-acknowledged" -> Tier.long
    | "keeps-a-stale-tail-under-a-snapshot"
    | "truncates-where-terms-match" -> Tier.medium
    | _ -> id

/// Every model of the module: as many states as it has there, or refuted by the same rule when it is broken in that way.
let modelTests
    (models: Model list)
    (faults: Map<string, 'fault>)
    (explore: Model -> 'fault option -> (string -> bool) -> ExplorationResult<'state>)
    =
    let states =
        [ for model in models do
              match Int32.TryParse model.Outcome with
              | true, states when states <= maxStates ->
                  testCase $"{model.Name}: has as many states as in TLA+, and every invariant holds" (fun () ->
                      let explored = explore model None (fun _ -> true)
                      Expect.isNone (Option.map fst explored.Violation) "no rule is broken"
                      Expect.equal explored.States states "distinct states")
                  |> tierOfStates states
              | _ -> () ]

    let refuted =
        [ for model in models do
              match Map.tryFind model.Name faults with
              | Some fault when model.Outcome.StartsWith '!' && (model.Set <> "large" || Scale.current = Long) ->
                  let rule = model.Outcome.Substring 1

                  testCase $"{model.Name}: is refuted by {rule}" (fun () ->
                      let explored = explore model (Some fault) ((=) rule)
                      Expect.equal (Option.map fst explored.Violation) (Some rule) "the rule that it breaks")
                  |> tierOfFault model.Name
              | _ -> () ]

    [ testCase "the models are those of tla/models" (fun () ->
          Expect.isNonEmpty states "models of the system"
          let broken = models |> List.filter _.Outcome.StartsWith('!') |> List.map _.Name |> Set.ofList
          Expect.equal (Set.ofSeq faults.Keys) broken "the faults")
      testList "states" states
      testList "faults" refuted ]
