namespace Regatta.Chaos.Report

open System

/// The position of a call of a failing history in the diagram: its row, start and end.
type private CallLayout = { Number: int; Call: Call; Row: int; First: int; Last: int }

/// A diagram of a failing history. Time runs to the right, and every client has a row (several if its own calls overlap). Only the order of
/// starts and ends matters, so distances depend on the labels.
module internal SpaceTime =
    let private gutter = 150.0
    let private minWidth = 1156.0
    let private rowHeight = 58.0
    let private top = 26.0
    let private step = 30.0
    let private charWidth = 7.0
    let private maxLabelLength = 34

    /// The rows: each with its client and its calls in order. A call is put into the first free row of its client.
    let private rows (calls: (int * Call) list) =
        let assignRow (rows: (int * Call) list list) (number, call: Call) =
            let free = rows |> List.tryFindIndex (fun row -> (snd (List.head row)).Ended <= call.Began)

            match free with
            | Some free -> rows |> List.mapi (fun index row -> if index = free then (number, call) :: row else row)
            | None -> rows @ [ [ number, call ] ]

        calls
        |> List.groupBy (fun (_, call) -> call.Client)
        |> List.sortBy fst
        |> List.collect (fun (client, calls) -> calls |> List.fold assignRow [] |> List.map (fun row -> client, List.rev row))

    let private requestLabel placed = Show.truncate maxLabelLength $"{placed.Number}  {placed.Call.What}"
    let private responseLabel placed = Show.truncate maxLabelLength $"→ {placed.Call.Answer}"
    let private labelWidth placed = charWidth * float (max (requestLabel placed).Length (responseLabel placed).Length) + 14.0

    let private layOut (calls: Call list) =
        let times =
            calls
            |> List.collect (fun call -> [ call.Began; call.Ended ])
            |> List.filter Double.IsFinite
            |> List.distinct
            |> List.sort

        let indexOf time = times |> List.tryFindIndex ((=) time) |> Option.defaultValue times.Length

        let placed =
            calls
            |> List.indexed
            |> rows
            |> List.indexed
            |> List.collect (fun (row, (_, calls)) ->
                calls
                |> List.map (fun (index, call) ->
                    { Number = index + 1
                      Call = call
                      Row = row
                      First = indexOf call.Began
                      Last = indexOf call.Ended }))

        times, placed

    /// The position of each time, and finally of the right edge. Labels do not overlap the next call of the row.
    let private positions (times: float list) placed =
        let next call = placed |> List.filter (fun other -> other.Row = call.Row && other.First > call.First) |> List.map _.First
        let until = placed |> List.map (fun call -> call, (next call |> List.fold min times.Length))
        let x = Array.create (times.Length + 1) gutter

        for time in 1 .. times.Length do
            let needed =
                until |> List.filter (fun (_, next) -> next = time) |> List.map (fun (call, _) -> x[call.First] + labelWidth call)

            x[time] <- List.fold max (x[time - 1] + step) needed

        let stretch = max 1.0 ((minWidth - gutter) / (x[times.Length] - gutter))
        x |> Array.map (fun x -> gutter + (x - gutter) * stretch)

    let private number (value: float) = value.ToString "0.#"

    let private text cssClass x y content = Html.element "text" [ "class", cssClass; "x", number x; "y", number y ] [ Text content ]

    let private line cssClass x1 y1 x2 y2 =
        Html.element "line" [ "class", cssClass; "x1", number x1; "y1", number y1; "x2", number x2; "y2", number y2 ] []

    let private drawCall (x: float array) placed =
        let y = top + float placed.Row * rowHeight
        let left, right = x[placed.First], x[placed.Last]
        let endless = if Double.IsFinite placed.Call.Ended then "" else " endless"

        let bar =
            Html.element
                "rect"
                [ "class", Show.outcome placed.Call.Outcome + endless
                  "x", number left
                  "y", number (y + 21.0)
                  "width", number (max 4.0 (right - left))
                  "height", "10"
                  "rx", "2" ]
                []

        let call = placed.Call

        let tooltip =
            $"{placed.Number}: {call.Client} at {call.Node}: {call.What} → {call.Answer} ({Show.timestamp call.Began} to {Show.timestamp call.Ended})"

        Html.element
            "g"
            []
            [ Html.withText "title" tooltip
              bar
              text "what" left (y + 15.0) (requestLabel placed)
              text "answer" left (y + 46.0) (responseLabel placed) ]

    /// The times along the top, as far as they fit.
    let private axis bottom (times: float list) (x: float array) =
        let label (drawn, from) (index, time) =
            let tick = line "tick" x[index] 18.0 x[index] bottom

            if x[index] >= from then
                text "moment" x[index] 12.0 (Show.timestamp time) :: tick :: drawn, x[index] + 72.0
            else
                tick :: drawn, from

        times |> List.indexed |> List.fold label ([], 0.0) |> fst

    let render (calls: Call list) =
        let times, placed = layOut calls
        let x = positions times placed
        let lanes = rows (List.indexed calls) |> List.map fst
        let bottom = top + float lanes.Length * rowHeight
        let width = x[times.Length] + 10.0

        let lane (row, client) =
            let y = top + float row * rowHeight

            [ line "lane" 0.0 (y + rowHeight - 2.0) width (y + rowHeight - 2.0)
              text "client" 4.0 (y + 30.0) (Show.truncate 20 client) ]

        Html.element
            "svg"
            [ "class", "spacetime"
              "width", number width
              "height", number (bottom + 4.0)
              "role", "img"
              "aria-label", "The calls of the failing history, by client" ]
            [ yield! axis bottom times x
              yield! lanes |> List.indexed |> List.collect lane
              yield! placed |> List.map (drawCall x) ]
