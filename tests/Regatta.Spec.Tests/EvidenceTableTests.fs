/// The table at the top of tla/README.md says what tla/models and the proofs say, for each guarantee.
module Regatta.Spec.Tests.EvidenceTableTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Spec.Tests.Models

type private Row = { Guarantee: string; Proved: string; Checked: string }

let private captures (pattern: string) (text: string) = [ for found in Regex.Matches(text, pattern) -> found.Groups[1].Value ]

let private readRows () =
    File.ReadLines(Path.Combine(directory, "README.md"))
    |> Seq.skipWhile (fun line -> not (line.StartsWith '|'))
    |> Seq.takeWhile _.StartsWith('|')
    |> Seq.skip 2
    |> Seq.map (fun line ->
        let cells = line.Split('|', StringSplitOptions.TrimEntries)

        { Guarantee = cells[1]; Proved = cells[2]; Checked = cells[3] })
    |> List.ofSeq

/// None for a constant that switches something off.
let private describeConstant (name: string) (value: string) =
    let elements = value.Trim('{', '}').Split(',', StringSplitOptions.TrimEntries) |> Array.map _.Trim('"')

    if List.contains value [ "0"; "FALSE"; "{}" ] then None
    elif value = "TRUE" then Some name
    elif value.Contains '"' then Some $"""{name} {String.Join('+', elements)}"""
    elif value.StartsWith '{' then Some $"{name} {elements.Length}"
    else Some $"{name} {value}"

let private describe (model: Model) =
    let extent =
        match model.Outcome.Split(':', ',') with
        | [| "simulate"; _; depth; behaviours |] -> $"{behaviours} walks of up to {depth} steps"
        | _ -> $"all {model.Outcome} states"

    let bounds =
        defaultConstants model.Module
        |> List.filter (fun (name, _) -> name <> "Broken")
        |> List.choose (fun (name, _) -> describeConstant name (text model name))

    $"""`{model.Module}/{model.Name}`, {extent}: {String.Join(", ", bounds)}"""

let private expectEntry (entry: string) =
    let cited = Regex.Match(entry, @"^`(\w+)/([\w-]+)`")
    Expect.isTrue cited.Success $"this entry begins with `Module/model`: {entry}"
    let isCited (model: Model) = model.Name = cited.Groups[2].Value && not (model.Outcome.StartsWith '!')

    match read cited.Groups[1].Value |> List.filter isCited with
    | [ model ] -> Expect.equal entry (describe model) "the entry"
    | models -> failtest $"tla/models has {models.Length} passing models for {cited.Value}"

let tests =
    testList
        "the table of evidence"
        [ testCase "has a row for each guarantee" (fun () ->
              let page = File.ReadAllText(Path.Combine(directory, "..", "docs", "reference", "guarantees.md"))
              let promised = captures @"(?m)^\| (G\d+) \|" page
              let listed = readRows () |> List.collect (fun row -> captures @"\b(G\d+)\b" row.Guarantee)
              Expect.isNonEmpty promised "the guarantees"
              Expect.equal (Set.ofList listed) (Set.ofList promised) "the rows")

          testCase "has the bounds of tla/models" (fun () ->
              let entries = readRows () |> List.filter (fun row -> row.Checked <> "no") |> Seq.collect _.Checked.Split("<br>")
              Expect.isNonEmpty entries "the entries"
              Seq.iter expectEntry entries)

          testCase "cites exactly the modules that have a proof" (fun () ->
              let proofs =
                  Directory.GetFiles(directory, "*Proof.tla")
                  |> Seq.filter (fun path -> File.ReadAllText(path).Contains "THEOREM")
                  |> Seq.map (fun path -> FileInfo(path).Name)

              let claims = readRows () |> List.map _.Proved |> List.filter ((<>) "no")
              let cited = claims |> List.map (captures @"\((\w+\.tla)\)")
              Expect.all cited (List.isEmpty >> not) "each claim links to its proof"
              Expect.equal (Set.ofSeq (List.concat cited)) (Set.ofSeq proofs) "the proofs") ]
