namespace Regatta.Chaos.Releases

open System

/// What an operator does with a staged table.
[<RequireQualifiedAccess>]
type ReleaseStep =
    | Init
    /// Writes a version to the draft that is never released.
    | Draft
    | Start
    /// Waits for the first ring to pass by itself.
    | Bake
    /// Only prepares a promote to the last ring. It must not move the release.
    | Approve
    | Promote
    | Pause
    | Resume
    | Abort
    | Hotfix
    | Rollback

[<RequireQualifiedAccess>]
type Disruption =
    | Kill
    | IsolateSite
    | IsolateLeader
    | MoveLeader
    | PlannedPromotion
    | ForcedPromotion

/// When a fault begins, relative to its step.
type Timing =
    | Before
    | During
    | After

type Episode =
    { Step: ReleaseStep
      Fault: Disruption
      Timing: Timing }

    override episode.ToString() = $"{episode.Fault} {(string episode.Timing).ToLowerInvariant()} {episode.Step}"

/// Chooses the episodes of a run. Any 90 consecutive seeds cover every combination of step, fault and timing.
module Scenario =
    /// All but Init and Approve.
    let steps =
        [ ReleaseStep.Draft
          ReleaseStep.Start
          ReleaseStep.Bake
          ReleaseStep.Promote
          ReleaseStep.Pause
          ReleaseStep.Resume
          ReleaseStep.Abort
          ReleaseStep.Hotfix
          ReleaseStep.Rollback ]

    let faults =
        [ Disruption.Kill
          Disruption.IsolateSite
          Disruption.IsolateLeader
          Disruption.MoveLeader
          Disruption.PlannedPromotion
          Disruption.ForcedPromotion ]

    let timings = [ Before; During; After ]

    let private nth (steps: ReleaseStep list) (index: int64) =
        let all =
            [ for step, (fault, timing) in List.allPairs steps (List.allPairs faults timings) ->
                  { Step = step; Fault = fault; Timing = timing } ]

        (List.randomShuffleWith (Random 1) all)[int (abs index % int64 all.Length)]

    let ofSeed (seed: int) =
        [ if seed % 5 = 0 then nth [ ReleaseStep.Init ] (int64 seed / 5L)
          nth steps (2L * int64 seed)
          nth steps (2L * int64 seed + 1L) ]

    /// A table of how often each step met each fault.
    let coverage (covered: Episode list) =
        let row (title: string) (cells: string list) = title.PadRight 20 + String.concat "" [ for cell in cells -> cell.PadLeft 9 ]
        let count episode = covered |> List.filter ((=) episode) |> List.length |> string
        let cell fault step = String.concat "/" [ for timing in timings -> count { Step = step; Fault = fault; Timing = timing } ]

        [ row "before/during/after" (List.map string (ReleaseStep.Init :: steps))
          for fault in faults do
              row (string fault) (List.map (cell fault) (ReleaseStep.Init :: steps)) ]
