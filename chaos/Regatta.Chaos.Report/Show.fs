namespace Regatta.Chaos.Report

open System

/// Formats numbers and texts.
module internal Show =
    let count (number: int64) = number.ToString "N0"

    /// Formats 83.4567 as 1:23.4567, and a missing time as "never".
    let timestamp (seconds: float) =
        if Double.IsFinite seconds then
            let ticks = int64 (Math.Round(seconds * 10000.0))
            let wholeSeconds = ticks / 10000L
            $"%d{wholeSeconds / 60L}:%02d{wholeSeconds % 60L}.%04d{ticks % 10000L}"
        else
            "never"

    /// Formats a duration with a suitable unit.
    let duration (seconds: float) =
        if not (Double.IsFinite seconds) then "without end"
        elif seconds < 1.0 then $"%.1f{seconds * 1000.0} ms"
        elif seconds < 120.0 then $"%.3g{seconds} s"
        else $"%d{int seconds / 60} min %02d{int seconds % 60} s"

    /// Shortens a text to this many characters, with an ellipsis.
    let truncate length (text: string) =
        if text.Length <= length then
            text
        else
            let keptLength = if Char.IsHighSurrogate text[length - 2] then length - 2 else length - 1
            text.Substring(0, keptLength) + "…"

    let outcome outcome =
        match outcome with
        | Answered -> "answered"
        | Refused -> "refused"
        | Unknown -> "unknown"

    let verdict verdict =
        match verdict with
        | Passed -> "passed"
        | Failed -> "failed"
        | Void -> "void"
