namespace Regatta.Chaos.Report

/// The top of the page: the verdict with its reason, the run's settings, and the command to repeat it.
module internal Head =
    let private label verdict =
        match verdict with
        | Passed -> "Passed"
        | Failed -> "Failed"
        | Void -> "Void"

    let private symbol verdict =
        match verdict with
        | Passed -> "✓"
        | Failed -> "✕"
        | Void -> "–"

    let private verdict (record: RunRecord) =
        Html.withClass
            "div"
            $"verdict {Show.verdict record.Verdict}"
            [ Html.element "span" [ "class", "mark"; "aria-hidden", "true" ] [ Text(symbol record.Verdict) ]
              Html.element "div" [] [ Html.withText "h1" (label record.Verdict); Html.withClass "p" "why" [ Text record.Why ] ] ]

    let private planted (record: RunRecord) =
        match record.Planted with
        | None -> []
        | Some bug ->
            [ Html.withClass
                  "p"
                  "planted"
                  [ Html.withText "strong" "A bug was planted on purpose: "; Text $"{bug}. This run ought to fail." ] ]

    let private fact name value = Html.element "div" [] [ Html.withText "dt" name; Html.withText "dd" value ]

    let private facts (record: RunRecord) =
        let nodes = record.Sites |> List.map string |> String.concat " + "
        let passed = record.Checks |> List.filter (fun check -> check.Verdict = Passed)
        let kinds = record.FaultCounts |> List.filter (fun count -> count.Times > 0)

        Html.withClass
            "dl"
            "facts"
            [ fact "Length" (Show.duration record.Length)
              fact "Operations" (Show.count record.Operations)
              fact "Faults" $"{List.sumBy _.Times kinds}, of {kinds.Length} kinds"
              fact "Checks passed" $"{passed.Length} of {record.Checks.Length}"
              fact "Sites" $"{record.Sites.Length}, with {nodes} nodes"
              fact "Started" (record.Started.ToString "yyyy-MM-dd HH:mm:ss zzz") ]

    let private rerunSection (record: RunRecord) =
        Html.withClass
            "section"
            "again"
            [ Html.withText "h2" "Run it again"
              Html.element "pre" [ "class", "command"; "title", "One click selects it all" ] [ Html.withText "code" record.Command ]
              Html.withClass "dl" "origin" [ fact "Seed" (string record.Seed); fact "Commit" record.Commit; fact "Machine" record.Machine ] ]

    let render record = Html.withClass "header" "head" ([ verdict record ] @ planted record @ [ facts record; rerunSection record ])
