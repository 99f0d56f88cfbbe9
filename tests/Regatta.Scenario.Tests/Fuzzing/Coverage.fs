/// Shows which handlers the fuzzer's messages reach.
module Regatta.Scenario.Tests.Fuzzing.Coverage

open System
open System.Text.RegularExpressions
open Google.Protobuf.Reflection
open Regatta.Scenario.Tests.Fuzzing.MethodAttacks
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Scenario.Tests.Fuzzing.Target

/// The calls that got past the access rules and the limits, for each method, by the node's own count.
let private handled (target: Target) =
    [ for line in Regex.Matches(target.Get "/metrics", @"\ngrpc_server_handled_total\{(.*)\} (\d+)") do
          let label name = Regex.Match(line.Groups[1].Value, $"grpc_%s{name}=\"(.*?)\"").Groups[1].Value

          if not (List.contains (label "code") [ "Unauthenticated"; "PermissionDenied"; "ResourceExhausted" ]) then
              label "service" + "." + label "method", int line.Groups[2].Value ]

/// Calls each method as the administrator or a standby site, with messages that are not mutated. Returns the methods whose handlers
/// were not reached. These callers can break the site, so this comes last.
let unreached (target: Target) (knows: string -> string -> Messages.Knowledge) (draw: Random) =
    let before = set (handled target)

    let call (round: int) (method: MethodDescriptor) =
        // No rule or quota must get in the way of later calls.
        let table = if List.contains method.Service.Name [ "Access"; "Quotas" ] then "other" else tableOf method
        let message = Messages.plausible draw (knows "other" table) 5 method.InputType
        let port = (portsOf method).Head
        let caller, headers = if port = Replication then "standby", [ forWriter ] else "root", []
        let request = grpc caller port method headers (frame 0uy (Fields.toProtobuf round message))
        method, (wait (target.Send { request with Patience = shortPatience * float round })).Status

    let pass (left: (MethodDescriptor * Status) list) round =
        let refused = left |> List.map (fst >> call round) |> List.filter (fun (_, status) -> not status.IsAccepted)
        let reached = if refused.IsEmpty then Set.empty else Set.map fst (set (handled target) - before)
        refused |> List.filter (fun (method, _) -> not (reached.Contains method.FullName))

    List.fold pass [ for method in methods -> method, Unanswered ] [ 1..20 ]
