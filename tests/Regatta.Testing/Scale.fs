namespace Regatta.Testing

open System
open Expecto

module internal Variable =
    /// The value of an environment variable, unless it is missing or empty.
    let read (name: string) = Environment.GetEnvironmentVariable name |> Option.ofObj |> Option.filter ((<>) "")

/// How much a run does; REGATTA_TEST_SCALE selects it. docs/contributing/testing.md describes the tiers.
type Scale =
    /// For mutation testing: the tests of Quick with smaller counts, until the first failure.
    | Brief
    /// `dotnet test`.
    | Quick
    /// `.ci/run`: more tests, with the counts of Quick.
    | Medium
    /// The long sets of `tests/run`: all tests, with large counts.
    | Long

module Scale =
    let current =
        match Variable.read "REGATTA_TEST_SCALE" with
        | Some "brief" -> Brief
        | Some "quick" -> Quick
        | Some "medium" -> Medium
        | Some "long" -> Long
        | Some other -> failwith $"REGATTA_TEST_SCALE is '{other}'; use brief, quick, medium or long"
        // A test that is asked for by name runs, also if it belongs to the medium tier.
        | None -> if (Variable.read "REGATTA_TEST_FILTER").IsSome then Medium else Quick

    /// The count for this run.
    let pick (quick: int) (long: int) =
        match current with
        | Long -> long
        | Medium
        | Quick -> quick
        | Brief -> if quick >= 500 then quick / 20 else quick

/// Moves tests out of `dotnet test`. They are absent from shorter tiers, not skipped: a skip always means that something is missing.
module Tier =
    let private onlyIf included (test: Test) = if included then test else TestList([], Normal)

    /// For tests that take many seconds, or need root or more than the .NET SDK.
    let medium test = onlyIf (Scale.current >= Medium) test

    /// For tests that are too slow for `.ci/run`.
    let long test = onlyIf (Scale.current = Long) test

module Seed =
    /// The seed of this run: REGATTA_TEST_SEED when set (to repeat a run), else a fixed one, so that CI is deterministic;
    /// a long set draws a new one each time. Print it with every failure.
    let current =
        match Variable.read "REGATTA_TEST_SEED" with
        | Some text -> int text
        | None when Scale.current = Long -> int (DateTimeOffset.UtcNow.ToUnixTimeMilliseconds() &&& 0x7fffffffL)
        | None -> 20261123
