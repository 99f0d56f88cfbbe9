namespace Regatta.Scenario.Tests.Fuzzing

/// Requests that are sent one after the other. The argument counts repetitions: each one has other ids, so that what a node keeps adds up.
[<NoComparison; NoEquality>]
type Attack = { Name: string; Requests: int -> Requests.Request list }
