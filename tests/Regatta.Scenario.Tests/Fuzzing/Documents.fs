/// Makes JSON schemas, and values of the type that a schema examines.
module Regatta.Scenario.Tests.Fuzzing.Documents

open System
open System.Text.Json
open Regatta.Scenario.Tests.Fuzzing.Draw

let types = [ "number"; "string"; "array"; "object" ]

let private quoted (text: string) = JsonSerializer.Serialize text
let private arrayOf (items: string list) = "[" + String.concat "," items + "]"

let private objectOf (properties: (string * string) list) =
    "{" + String.concat "," [ for name, value in properties -> quoted name + ":" + value ] + "}"

let private number (draw: Random) =
    let digits count = String(draw.Of [ '1'; '9' ], count)
    let some () = digits (draw.UpTo(if draw.Percent 10 then 50_000 else 3))
    let mantissa = draw.Of [ some (); some (); "0." + some (); "-" + some (); "0" ]
    if draw.Percent 50 then mantissa else mantissa + draw.Word "e e e-" + digits (draw.Next(1, 12))

let rec private pattern (draw: Random) depth =
    let inner () = pattern draw (depth - 1)

    match if depth = 0 then 0 else draw.Next 5 with
    | 0 -> draw.Word @"a a a . \w [a-z] \p{L} \b \1"
    | 1 -> inner () + draw.Word " |" + inner ()
    | _ ->
        draw.Word "( ( ( (?: (?="
        + inner ()
        + ")"
        + draw.Of [ "*"; "+"; "?"; "*?"; "{" + string (draw.UpTo Int32.MaxValue) + "}" ]

/// A value of up to about `size` bytes.
let rec value (draw: Random) (size: int) (kind: string) : string =
    let elements () =
        let element = value draw (size / 100) (draw.Of types)
        let areDistinct = draw.Percent 50
        List.init (size / (element.Length + 10)) (fun index -> if areDistinct then string index else element)

    let nested opening closing =
        let depth = min (size / 6) (draw.Of [ 30; 60; size ])
        String.replicate depth opening + "1" + String.replicate depth closing

    match kind with
    | "number" -> number draw
    | "string" -> "\"" + String('a', size) + draw.Word @" ! ! \ud800 \u0000 😀" + "\""
    | "array" -> if draw.Percent 30 then nested "[" "]" else arrayOf (elements ())
    | _ when draw.Percent 30 -> nested "{\"a\":" "}"
    | _ -> objectOf (elements () |> List.mapi (fun index element -> "a" + string index, element))

/// The keywords of a schema, with their arguments.
let rec private keywords (draw: Random) depth (kind: string) : (string * string) list =
    let sub kind = if depth = 0 then draw.Word """true false {"$ref":"#"}""" else objectOf (keywords draw (depth - 1) kind)
    let child () = sub (draw.Of(kind :: types))
    let regex () = "^" + pattern draw 4 + "$"
    let count () = if draw.Percent 80 then string (draw.UpTo 1000) else number draw
    let many (item: string) = arrayOf (List.replicate (draw.UpTo(1 + 2000 / item.Length)) item)

    let general =
        [ "allOf anyOf oneOf", (fun () -> many (sub kind))
          "not if then else", (fun () -> sub kind)
          "enum", (fun () -> many (value draw 100 kind))
          "const", (fun () -> value draw 1000 kind)
          "type", (fun () -> quoted (draw.Of [ kind; "integer" ]))
          "$ref $ref $ref $id $anchor $schema", (fun () -> quoted (draw.Of [ "#"; "#/$defs/a"; "#/$defs/a"; draw.OddText() ])) ]

    let specific =
        match kind with
        | "number" -> [ "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf", (fun () -> number draw) ]
        | "string" -> [ "pattern", regex >> quoted; "minLength maxLength", count ]
        | "array" ->
            [ "items contains unevaluatedItems", child
              "prefixItems", child >> many
              "uniqueItems", (fun () -> "true")
              "minItems maxItems minContains maxContains", count ]
        | _ ->
            [ "additionalProperties unevaluatedProperties propertyNames", child
              "properties dependentSchemas", (fun () -> objectOf [ "a", child (); "a0", child () ])
              "patternProperties", (fun () -> objectOf [ regex (), child () ])
              "required", (fun () -> arrayOf (List.init (draw.UpTo 1000) (string >> quoted)))
              "minProperties maxProperties", count ]

    List.distinctBy
        fst
        [ for _ in 0 .. draw.Next 3 do
              let names, argument = draw.Of(if draw.Percent 65 then specific else general)
              draw.Word names, (if draw.Percent 3 then value draw 20 (draw.Of types) else argument ()) ]

/// The names of a schema's outermost keywords, and its text.
let schema (draw: Random) (kind: string) =
    let outermost = keywords draw (draw.Next 4) kind
    List.map fst outermost, objectOf (("$defs", objectOf [ "a", objectOf (keywords draw 1 kind) ]) :: outermost)
