/// Changes a message at a random depth. No mutation knows a particular message.
module Regatta.Scenario.Tests.Fuzzing.Mutations

open System
open Google.Protobuf.Reflection
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.Fields
open Regatta.Scenario.Tests.Fuzzing.Messages

let private byType (field: FieldDescriptor) message text number =
    match field.FieldType with
    | FieldType.Message -> message
    | FieldType.String
    | FieldType.Bytes -> text
    | _ -> number

let private anyValue (draw: Random) = draw.Of [ Number 0UL; Bytes [||]; Nested 1; Nested(draw.UpTo 100_000) ]

/// The chains of fields that lead from one type of message to another.
let rec private paths depth (from: MessageDescriptor) (target: MessageDescriptor) =
    [ for field in fieldsOf from do
          if field.FieldType = FieldType.Message && depth > 0 then
              if field.MessageType = target then [ field ]

              for rest in paths (depth - 1) field.MessageType target do
                  field :: rest ]

let private mutateHere (draw: Random) knowledge (kind: MessageDescriptor) (fields: Field list) =
    let all = fieldsOf kind
    let size = draw.Size()
    let without (field: FieldDescriptor) = fields |> List.filter (fun other -> other.Tag <> field.FieldNumber)

    let set what fill value (field: FieldDescriptor) =
        $"{field.Name}: %s{what}", without field @ [ { known field (value field) with Fill = fill } ]

    let onField suits (change: FieldDescriptor -> string * Field list) =
        match List.filter suits all with
        | [] -> []
        | suitable -> [ fun () -> change (draw.Of suitable) ]

    let unknown () =
        let tag = draw.Of [ 15; 1000; 1000; (1 <<< 29) - 1 ]
        $"{tag}: {size} bytes of unknown fields", fields @ [ { Tag = tag; Descriptor = None; Value = anyValue draw; Fill = size } ]

    let recursion (cycle: FieldDescriptor list) () =
        let depth = draw.UpTo 100
        let wrap field inner = [ known field (Message inner) ]
        $"{cycle.Head.Name}: {depth} levels", List.foldBack wrap (List.concat (List.replicate depth cycle)) fields

    let isText field = byType field false true false
    let isNumber (field: FieldDescriptor) = byType field false false (field.FieldType <> FieldType.Bool)
    let empty field = byType field (Message []) (Bytes [||]) (Number 0UL)
    let boundary = draw.Boundary()

    let mutations =
        [ unknown
          unknown
          yield! List.map recursion (paths 3 kind kind)
          yield! onField _.IsRepeated (set $"{size} bytes of empty elements" size empty)
          yield! onField _.IsRepeated (set $"{size} bytes of elements" size (plausibleValue draw knowledge 2))
          yield! onField isText (set $"{size} bytes" 0 (fun _ -> Bytes(Array.create size (draw.Of [ 'a'B; 'a'B; '*'B; 1uy; 255uy ]))))
          yield! onField isText (set "odd text" 0 (fun _ -> Bytes(utf8 (draw.OddText()))))
          yield! onField isNumber (set (string boundary) 0 (fun _ -> Number boundary))
          if draw.Percent 40 then
              yield! onField (fun _ -> true) (set "another wire type" (draw.Of [ 0; size ]) (fun _ -> anyValue draw))
              yield! onField (fun _ -> true) (fun field -> $"{field.Name}: missing", without field) ]

    draw.Of mutations ()

/// Returns what was changed, and the new message.
let rec mutate (draw: Random) knowledge (kind: MessageDescriptor) (fields: Field list) : string * Field list =
    let below =
        [ for index, field in List.indexed fields do
              match field.Descriptor, field.Value with
              | Some descriptor, Message inner -> yield! List.replicate (complexity 3 descriptor.MessageType) (index, descriptor, inner)
              | _ -> () ]

    // Each part of the tree is chosen about as often as it has fields.
    if below.IsEmpty || draw.Next(below.Length + 2 * complexity 0 kind) >= below.Length then
        mutateHere draw knowledge kind fields
    else
        let index, descriptor, inner = draw.Of below
        let what, changed = mutate draw knowledge descriptor.MessageType inner
        $"{descriptor.Name}.{what}", List.updateAt index (known descriptor (Message changed)) fields
