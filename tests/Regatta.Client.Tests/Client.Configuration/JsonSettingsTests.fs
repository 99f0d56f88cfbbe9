/// Compares the settings of a JSON value with those that the framework reads from a file.
module Regatta.Client.Tests.JsonSettingsTests

open System
open System.Collections.Generic
open System.IO
open System.Text
open Expecto
open FsCheck
open FsCheck.FSharp
open Microsoft.Extensions.Configuration
open Regatta.Client
open Regatta.Client.Configuration
open Regatta.Testing
open Regatta.Testing.Nodes

/// Few names, so that they collide: by case, and through the delimiter.
let private names = Gen.elements [ "a"; "A"; "b"; "c"; "d"; "a:b"; "0"; ""; "é"; "x/y"; "\\u0061" ]

let private scalars =
    Gen.elements [ "null"; "true"; "false"; "1.50"; "-1e3"; "\"\""; "\"text\""; "\"line\\n\\u00e9\""; "\"{\\\"a\\\": 1}\"" ]

let private gaps = Gen.elements [ ""; ""; " "; "\r\n"; "/* comment */"; "// comment\n" ]

let private container (opening: string) (closing: string) (item: Gen<string>) =
    gen {
        let! count = Gen.choose (0, 3)
        let! items = Gen.listOfLength count item
        let! comma = Gen.elements (if count = 0 then [ "" ] else [ ""; "," ])
        let! gap = gaps
        return opening + gap + String.concat "," items + comma + closing
    }

let rec private value depth = if depth = 0 then scalars else Gen.oneof [ scalars; object depth; container "[" "]" (value (depth - 1)) ]

and private object depth : Gen<string> = container "{" "}" (Gen.map2 (fun name value -> $"\"{name}\": {value}") names (value (depth - 1)))

/// Some are cut short, and some are no objects.
let private documents =
    gen {
        let! text = Gen.frequency [ 9, object 4; 1, container "[" "]" (value 2) ]
        let! length = Gen.frequency [ 9, Gen.constant text.Length; 1, Gen.choose (0, text.Length) ]
        let! before, after = Gen.two gaps
        return before + text.Substring(0, length) + after
    }

let private encodings =
    Gen.elements [ Encoding.Default; Encoding.Default; Encoding.UTF8; Encoding.Unicode; Encoding.BigEndianUnicode ]

let private encode (encoding: Encoding) (text: string) = Array.append (encoding.GetPreamble()) (encoding.GetBytes text)

/// All settings, or None if the document is refused.
let private read (build: IConfigurationBuilder -> IConfigurationBuilder) =
    try
        let configuration = (build (ConfigurationBuilder())).Build()
        Some(configuration.AsEnumerable() |> Seq.map (fun pair -> pair.Key, Option.ofObj pair.Value) |> Seq.sort |> List.ofSeq)
    with
    | :? InvalidDataException
    | :? FormatException -> None

let private fromValue (key: string) (content: byte array) =
    read (fun builder ->
        let settings = SettingsParser.Parse(TableEntry(key, ReadOnlyMemory content, 1L), "shop/")
        builder.AddInMemoryCollection(SettingsParser.Merge [ KeyValuePair(key, settings) ]))

let private compare (name: string) (key: string) (asFile: string -> string) =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        let path = scratch.PathOf "appsettings.json"
        let accepted = ref 0

        Property.check name (Scale.pick 1000 50_000) (Gen.zip documents encodings) (fun _ -> Seq.empty) (fun (text, encoding) ->
            File.WriteAllBytes(path, encode encoding (asFile text))
            let expected = read (fun builder -> builder.AddJsonFile path)
            if expected.IsSome then accepted.Value <- accepted.Value + 1
            Expect.equal (fromValue key (encode encoding text)) expected "the settings")

        Expect.isGreaterThan accepted.Value 0 "valid documents")

let tests =
    testList
        "JSON settings"
        [ testCase "a value in Windows-1252 is refused, and not read with replaced letters" (fun () ->
              Expect.isNone (fromValue "shop/Banner" (Encoding.Latin1.GetBytes "größe")) "the settings")

          compare "appsettings.json configures exactly what the same file would, or both are refused" "shop/appsettings.json" id
          compare "a section's value configures exactly what a file with that section would" "shop/Checkout/Limits.json" (fun text ->
              "{\"Checkout\": {\"Limits\": " + text + "\n}}") ]
