namespace Regatta.Chaos.Report

open System

/// The section with the checks, their findings, and the failing histories.
module internal Findings =
    let private cell cssClass text = Html.withClass "td" cssClass [ Text text ]

    let private findings (check: Check) =
        match check.Found with
        | [] -> [ Html.withClass "span" "quiet" [ Text "nothing" ] ]
        | messages -> [ Html.element "ul" [] (messages |> List.map (Html.withText "li")) ]

    let private check (check: Check) =
        let verdict = Show.verdict check.Verdict

        Html.element
            "tr"
            []
            [ Html.withClass "td" "badge" [ Html.withClass "span" $"badge {verdict}" [ Text verdict ] ]
              cell "name" check.Name
              cell "looked" check.Looked
              Html.withClass "td" "found" (findings check) ]

    let private noChecksRow =
        Html.element "tr" [] [ Html.element "td" [ "colspan", "4"; "class", "quiet" ] [ Text "No check ran." ] ]

    let checks (record: RunRecord) =
        let rows = if record.Checks.IsEmpty then [ noChecksRow ] else record.Checks |> List.map check

        Html.element
            "section"
            [ "id", "checks" ]
            [ Html.withText "h2" "Checks"; Html.table "checks" [ "Verdict"; "Check"; "Looked at"; "Found" ] rows ]

    let private call (index, call: Call) =
        let outcome = Show.outcome call.Outcome

        Html.element
            "tr"
            []
            [ cell "number" (string (index + 1))
              cell "name" call.Client
              cell "" call.Node
              cell "code" call.What
              Html.withClass "td" "code" [ Html.element "span" [ "class", $"dot {outcome}"; "title", outcome ] []; Text call.Answer ]
              cell "number" (Show.timestamp call.Began)
              cell "number" (Show.timestamp call.Ended)
              cell "number" (Show.duration (call.Ended - call.Began)) ]

    /// The time range of the calls with a margin, for the link to the timeline.
    let private timelineLink (calls: Call list) =
        let first = calls |> List.map _.Began |> List.min

        let last =
            calls |> List.collect (fun call -> [ call.Began; call.Ended ]) |> List.filter Double.IsFinite |> List.fold max first

        let margin = max 2.0 ((last - first) / 4.0)
        $"#t=%.3f{max 0.0 (first - margin)},%.3f{last + margin}"

    let private history (calls: Call list) =
        let calls = calls |> List.sortBy _.Began
        let headings = [ "#"; "Client"; "At node"; "Call"; "Answer"; "Began"; "Ended"; "Took" ]

        [ Html.withClass "div" "scroll" [ SpaceTime.render calls ]
          Html.withClass
              "p"
              "quiet"
              [ Text "The order of beginnings and ends is as it was, the distances are not. "
                Html.element "a" [ "href", timelineLink calls ] [ Text "Show these moments on the timeline" ] ]
          Html.withClass "div" "scroll" [ Html.table "calls" headings (calls |> List.indexed |> List.map call) ] ]

    let private failure (failure: Failure) =
        let calls = if failure.Core.IsEmpty then [] else history failure.Core

        Html.withClass
            "article"
            "failure"
            ([ Html.withText "h3" failure.Check; Html.withClass "p" "impossible" [ Text failure.Why ] ] @ calls)

    let failures (record: RunRecord) =
        match record.Failures with
        | [] -> []
        | failures -> [ Html.element "section" [ "id", "failures" ] (Html.withText "h2" "Why it failed" :: (failures |> List.map failure)) ]

    let private faultRow (count: FaultCount) =
        Html.element
            "tr"
            [ "class", (if count.Times = 0 then "never" else "") ]
            [ cell "name" count.Kind; cell "number" (string count.Times); cell "" count.What ]

    let faults (record: RunRecord) =
        let counts = record.FaultCounts |> List.sortBy (fun count -> -count.Times, count.Kind)

        Html.element
            "section"
            [ "id", "faults" ]
            [ Html.withText "h2" "Faults"
              Html.withClass "p" "quiet" [ Text "Every kind of the catalogue, and how often it was injected in this run." ]
              Html.table "kinds" [ "Kind"; "Times"; "What it does" ] (counts |> List.map faultRow)
              Html.withText "h3" "One by one, in the selected time"
              Html.element "div" [ "id", "fault-list"; "class", "scroll tall" ] [] ]
