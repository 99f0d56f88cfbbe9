/// A plan as text, one site or step in each line. Unlike a seed, it keeps its meaning when the generator changes.
module Regatta.Simulator.PlanFile

open System
open System.Collections.Generic
open System.IO
open System.Text.RegularExpressions
open Microsoft.FSharp.Reflection

type Line =
    | Seed of int
    | Features of Feature list
    | Site of SitePlan
    | Step of Step * pause: int

let private isList (shape: Type) = shape.IsGenericType && shape.GetGenericTypeDefinition() = typedefof<int list>
let private typesOf (fields: Reflection.PropertyInfo array) = fields |> Array.map _.PropertyType

let rec private format (shape: Type) (value: objnull) =
    let group (words: string seq) = "(" + String.concat " " words + ")"

    if shape = typeof<string> then
        $"`{value}`"
    elif isList shape then
        "["
        + String.concat " " [ for item in unbox<Collections.IEnumerable> value -> format shape.GenericTypeArguments[0] item ]
        + "]"
    elif FSharpType.IsUnion shape then
        match FSharpValue.GetUnionFields(value, shape) with
        | case, [||] -> case.Name
        | case, fields -> group [ case.Name; yield! Array.map2 format (typesOf (case.GetFields())) fields ]
    elif FSharpType.IsRecord shape then
        group [ for field in FSharpType.GetRecordFields shape -> $"{field.Name}={format field.PropertyType (field.GetValue value)}" ]
    elif FSharpType.IsTuple shape then
        group (Array.map2 format (FSharpType.GetTupleElements shape) (FSharpValue.GetTupleFields(nonNull value)))
    else
        string value

let rec private parse (words: Queue<string>) (shape: Type) : objnull =
    let parseAll = Array.map (parse words)

    let parseCase (name: string) =
        match FSharpType.GetUnionCases shape |> Array.tryFind (fun case -> case.Name = name) with
        | Some case -> FSharpValue.MakeUnion(case, parseAll (typesOf (case.GetFields())))
        | None -> failwith $"'{name}' is no {shape.Name}"

    if isList shape then
        let isEnd = words.Peek() = "]"
        if isEnd then words.Dequeue() |> ignore
        parseCase (if isEnd then "Empty" else "Cons")
    elif FSharpType.IsUnion shape then
        parseCase (words.Dequeue())
    elif FSharpType.IsRecord shape then
        FSharpValue.MakeRecord(shape, parseAll (typesOf (FSharpType.GetRecordFields shape)))
    elif FSharpType.IsTuple shape then
        FSharpValue.MakeTuple(parseAll (FSharpType.GetTupleElements shape), shape)
    elif shape.IsEnum then
        Enum.Parse(shape, words.Dequeue())
    else
        Convert.ChangeType(words.Dequeue().Trim '`', shape)

/// The types decide the structure. Parentheses, opening brackets and the names of fields are only for people.
let private parseLine (text: string) =
    unbox<Line>(parse (Queue [ for word in Regex.Matches(text, @"`[^`]*`|\]|-?\w+\b(?!=)") -> word.Value ]) typeof<Line>)

let lines (plan: Plan) =
    [ Seed plan.Seed; Features plan.Features ] @ List.map Site plan.Sites @ List.map Step plan.Steps
    |> List.map (fun line -> let text = format typeof<Line> line in text[1 .. text.Length - 2])

/// Skips the lines that begin with #.
let read (path: string) =
    let add (plan: Plan) (text: string) =
        match parseLine text with
        | Seed seed -> { plan with Seed = seed }
        | Features features -> { plan with Features = features }
        | Site site -> { plan with Sites = plan.Sites @ [ site ] }
        | Step(step, pause) -> { plan with Steps = plan.Steps @ [ step, pause ] }

    File.ReadLines path
    |> Seq.filter (fun text -> text <> "" && text[0] <> '#')
    |> Seq.fold add { Seed = 1; Features = []; Sites = []; Steps = [] }
