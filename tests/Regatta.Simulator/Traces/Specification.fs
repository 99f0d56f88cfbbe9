namespace Regatta.Simulator

/// A specification of tla/ that TLC checks runs against.
///
/// Its module NAMETrace replays the constant Trace, which NAMETrace.cfg replaces by Observed: the events of several runs in one
/// sequence. So the first event of a run must reset the state. The variable `line` is the index of the next event. The module rejects
/// an event by a deadlock before it, or by an invariant after it.
[<NoComparison; NoEquality>]
type Specification =
    {
        Name: string
        /// The summary lists these even if no event has them.
        Actions: string list
        /// Observes a run from before its first node starts, without changing it. It passes on each event as a TLA+ record on one line.
        /// The summary counts the events by their field `action`, and by their field `kind` if they have one.
        Record: Fleet -> Oracle -> (string -> unit) -> unit
    }
