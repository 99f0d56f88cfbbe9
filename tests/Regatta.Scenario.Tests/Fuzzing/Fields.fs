/// Messages as trees that need not obey their descriptors, and their encodings as protobuf and as JSON.
module Regatta.Scenario.Tests.Fuzzing.Fields

open System
open System.IO
open System.Text
open System.Text.Json
open Google.Protobuf.Reflection
open Regatta.Scenario.Tests.Fuzzing.Draw

[<NoComparison>]
type Value =
    | Number of uint64
    | Bytes of byte array
    /// Differs in each copy of a field, and in each repetition of a request.
    | UniqueNumber
    /// The same, as 16 characters. That is also the length of an id.
    | UniqueBytes
    | Message of Field list
    /// A number within so many groups, or JSON arrays.
    | Nested of depth: int

/// An unknown field has no descriptor. A field is repeated until its copies take `Fill` bytes.
and [<NoComparison>] Field = { Tag: int; Descriptor: FieldDescriptor option; Value: Value; Fill: int }

let known (field: FieldDescriptor) value = { Tag = field.FieldNumber; Descriptor = Some field; Value = value; Fill = 0 }

let private typeOf (field: Field) = field.Descriptor |> Option.map _.FieldType

let private counter (repetition: int) =
    let last = ref (uint64 repetition <<< 16)

    fun () ->
        last.Value <- last.Value + 1UL
        last.Value

let private hex (number: uint64) = utf8 (number.ToString "x16")
let private put (output: MemoryStream) (data: byte array) = output.Write(data, 0, data.Length)

let private collect (write: MemoryStream -> unit) =
    use output = new MemoryStream()
    write output
    output.ToArray()

/// Calls `write` until it has written so many bytes. Only the first copies are distinct, which saves time.
let private fill (output: MemoryStream) (size: int) (write: MemoryStream -> unit) =
    let limit = output.Length + int64 size
    let mutable copies = 0
    let mutable copy = [||]

    while output.Length < limit do
        if copies < 20_000 then copy <- collect write
        copies <- copies + 1
        put output copy

let rec private varint (output: MemoryStream) (number: uint64) =
    output.WriteByte(if number < 128UL then byte number else byte number ||| 128uy)
    if number >= 128UL then varint output (number >>> 7)

let toProtobuf (repetition: int) (fields: Field list) =
    let unique = counter repetition

    let rec write (field: Field) value (output: MemoryStream) =
        let tag wireType = varint output (uint64 field.Tag * 8UL + wireType)

        match value, typeOf field with
        | Number number, Some(FieldType.Fixed64 | FieldType.Double) ->
            tag 1UL
            put output (BitConverter.GetBytes number)
        | Number number, _ ->
            tag 0UL
            varint output number
        | Bytes data, _ ->
            tag 2UL
            varint output (uint64 data.Length)
            put output data
        | UniqueNumber, _ -> write field (Number(unique ())) output
        | UniqueBytes, _ -> write field (Bytes(hex (unique ()))) output
        | Message inner, _ -> write field (Bytes(message inner)) output
        | Nested depth, _ ->
            for _ in 1..depth do
                tag 3UL

            write field (Number 0UL) output

            for _ in 1..depth do
                tag 4UL

    and message (fields: Field list) =
        collect (fun output -> fields |> List.iter (fun field -> fill output (max 1 field.Fill) (write field field.Value)))

    message fields

let toJson (repetition: int) (fields: Field list) =
    let unique = counter repetition

    let rec text (field: Field) value =
        match value, typeOf field with
        | Number number, Some FieldType.Bool -> if number = 0UL then "false" else "true"
        | Number number, Some FieldType.UInt64 -> string number
        | Number number, _ -> string (int64 number)
        | Bytes data, Some FieldType.Bytes -> "\"" + Convert.ToBase64String data + "\""
        | Bytes data, _ -> JsonSerializer.Serialize(Encoding.UTF8.GetString data)
        | UniqueNumber, _ -> string (unique ())
        | UniqueBytes, _ -> text field (Bytes(hex (unique ())))
        | Message inner, _ -> message inner
        | Nested depth, _ -> String('[', depth) + "0" + String(']', depth)

    and property (field: Field) =
        let copies (prefix: string) =
            let all =
                collect (fun output -> fill output (max 1 field.Fill) (fun copy -> put copy (utf8 (prefix + text field field.Value + ","))))

            Encoding.UTF8.GetString(all, 0, all.Length - 1)

        match field.Descriptor with
        | Some descriptor when descriptor.IsRepeated -> "\"" + descriptor.Name + "\":[" + copies "" + "]"
        | Some descriptor -> copies ("\"" + descriptor.Name + "\":")
        | None -> copies $"\"{field.Tag}\":"

    and message (fields: Field list) = "{" + String.concat "," (List.map property fields) + "}"

    utf8 (message fields)
