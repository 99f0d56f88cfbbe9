/// Makes messages from descriptors. Most values fit the node's state, so that a request gets past a handler's first checks.
module Regatta.Scenario.Tests.Fuzzing.Messages

open System
open Google.Protobuf.Reflection
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.Fields

/// What an attacker knows. `Name` is its own.
type Knowledge = { Name: string; Table: string; HistoryId: byte array; Incarnation: uint64 }

let fieldsOf (kind: MessageDescriptor) = List.ofSeq (kind.Fields.InDeclarationOrder())

/// The number of fields in a message and in those below it.
let rec complexity depth (kind: MessageDescriptor) : int =
    fieldsOf kind
    |> List.sumBy (fun field -> if field.FieldType = FieldType.Message && depth > 0 then complexity (depth - 1) field.MessageType else 1)

let private text (draw: Random) (knowledge: Knowledge) (field: FieldDescriptor) =
    let has (parts: string) = parts.Split ' ' |> Array.exists field.Name.Contains
    let word words = Bytes(utf8 (draw.Word words))

    match field.FieldType with
    | _ when has "table" -> word knowledge.Table
    | _ when has "address endpoint url http prometheus" -> word "https://127.0.0.1:1 127.0.0.1:1"
    | FieldType.String when has "name site who" -> if draw.Percent 80 then word knowledge.Name else UniqueBytes
    | _ when has "history" -> Bytes knowledge.HistoryId
    | _ when has "range_end" -> word " \u0000 z"
    | _ when has "key prefix" && draw.Percent 80 -> word "key key k \u0000"
    | _ -> if draw.Percent 70 then UniqueBytes else word "0123456789abcdef"

let rec plausibleValue (draw: Random) (knowledge: Knowledge) depth (field: FieldDescriptor) =
    match field.FieldType with
    | FieldType.Message -> Message(if depth = 0 then [] else plausible draw knowledge (depth - 1) field.MessageType)
    | FieldType.String
    | FieldType.Bytes -> text draw knowledge field
    | FieldType.Bool -> Number(draw.Of [ 0UL; 1UL ])
    | FieldType.Enum -> Number(uint64 (draw.Next field.EnumType.Values.Count))
    | _ when field.Name = "incarnation" -> Number knowledge.Incarnation
    | _ when field.Name.EndsWith("id", StringComparison.OrdinalIgnoreCase) -> draw.Of [ Number 1UL; UniqueNumber ]
    | _ -> Number(draw.Of [ 0UL; 1UL; 1UL; 2UL; 60UL ])

/// The first fields of a message are usually its required ones. Of the others, some messages have few and some have most.
and plausible (draw: Random) (knowledge: Knowledge) depth (kind: MessageDescriptor) : Field list =
    let density = draw.Of [ 15; 50; 90 ]
    let alternatives = [ for oneof in kind.Oneofs -> draw.Of(List.ofSeq oneof.Fields) ]

    [ for field in fieldsOf kind do
          let isPresent =
              if isNull field.RealContainingOneof then
                  draw.Percent(
                      if field.Index < 2 || field.Name = "history_id" then 95
                      elif field.ToProto().Proto3Optional then 70
                      else density
                  )
              else
                  List.contains field alternatives

          if isPresent then known field (plausibleValue draw knowledge depth field) ]
