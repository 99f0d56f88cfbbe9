/// The fuzzer. See docs/contributing/testing.md.
module Regatta.Scenario.Tests.Fuzzing.FuzzTests

open System
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading
open Expecto
open Regatta.Scenario.Tests.Fuzzing.Oracle
open Regatta.Scenario.Tests.Fuzzing.Target
open Regatta.Testing
open Regatta.Testing.Sites

let private variable name = Environment.GetEnvironmentVariable name |> Option.ofObj
let private say (line: string) = Console.Error.WriteLine line

/// An attack depends only on the seed and its number.
let private attackOf knows (routes: JsonElement) (number: int) =
    // The sequences of neighbouring seeds are correlated.
    let draw = Random(BitConverter.ToInt32(Security.Cryptography.SHA256.HashData(Draw.utf8 $"{Seed.current} {number}"), 0))

    match number % 16 with
    | 0 -> "routes", PortAttacks.route routes draw
    | 1 -> "framing", PortAttacks.framing draw
    | 2 -> "plans", ReleaseAttacks.plan (knows "home" "staged") draw
    | 3
    | 4 -> "schemas", ReleaseAttacks.schema draw
    | 5 -> "floods", Floods.attack knows draw
    | _ -> "methods", MethodAttacks.attack knows draw

/// Returns the kind of each attack, whether the node accepted it, and what it found.
let private campaign (target: Target) knows =
    use routes = JsonDocument.Parse(target.Get "/openapi.json")
    let filter = variable "REGATTA_TEST_FUZZ" |> Option.map Regex
    let minutes = variable "REGATTA_TEST_FUZZ_MINUTES" |> Option.fold (fun _ text -> float text) 30.
    let elapsed = stopwatch ()
    let oracle = ref (Oracle target)

    [ for number in seq { 1 .. Scale.pick 16 Int32.MaxValue } |> Seq.takeWhile (fun _ -> elapsed().TotalMinutes < minutes) do
          let kind, attack = attackOf knows routes.RootElement number
          let name = $"#{number} {attack.Name}"

          if filter |> Option.forall _.IsMatch(name) then
              let status, defect = oracle.Value.Judge(attack, number)
              if filter.IsSome then say $"{elapsed().TotalSeconds:f2} s, {name}: {(string status).ReplaceLineEndings String.Empty}"

              match defect with
              | None -> kind, status.IsAccepted, None
              | Some(Harm text | Flaw text as defect) ->
                  let finding = $"seed {Seed.current}, after {elapsed().TotalSeconds:f0} s, {name}: {text}"
                  say finding
                  if defect.IsHarm then target.Restart()
                  oracle.Value <- Oracle target
                  kind, status.IsAccepted, Some finding ]

let private fuzz () =
    Needs.linux "/proc"
    use fleet = Fleet.Real OwnProcesses
    use target = new Target(fleet)
    use stop = new CancellationTokenSource()
    let knows = target.Learn()
    let honest = HonestClient.run target (TimeSpan.FromSeconds(float (Scale.pick 90 5))) stop.Token

    let outcomes =
        try
            campaign target knows
        finally
            stop.Cancel()

    let calls, errors = wait honest

    for kind, all in outcomes |> List.groupBy (fun (kind, _, _) -> kind) do
        let accepted = all |> List.filter (fun (_, isAccepted, _) -> isAccepted)
        say $"fuzzer: {all.Length} attacks on {kind}, {accepted.Length} accepted"

    say $"fuzzer: seed {Seed.current}, at most {Usage.peak target >>> 20} MiB, {errors.Length} of {calls} honest calls failed"
    let unreached = Coverage.unreached target knows (Random Seed.current)
    say $"fuzzer: {MethodAttacks.methods.Length - unreached.Length} of {MethodAttacks.methods.Length} handlers reached"

    let failures =
        [ yield! outcomes |> List.choose (fun (_, _, finding) -> finding)
          if errors.Length * 100 > calls then $"{errors.Length} of {calls} honest calls failed: %A{List.countBy id errors}"
          for method, status in unreached do
              $"no message reached the handler of {method.FullName}: {status}"
          for text in Option.toList (harm target) do
              $"seed {Seed.current}, after the administrator's calls: {text}" ]

    if not failures.IsEmpty then failtest (String.concat "\n" failures)

let tests =
    testList "fuzzer" [ Tier.medium (testCase "a node with 192 MiB survives attacks at every port, and serves an honest client" fuzz) ]
