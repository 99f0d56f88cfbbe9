/// Planted bugs exist only as patches, and the patches fit the source.
module Regatta.Chaos.Tests.PlantedBugTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Chaos
open Regatta.Testing.Nodes

let private path (name: string) = Path.Combine(Build.repository, name)
let private patches folder = DirectoryInfo(path folder).GetFiles "*.patch" |> List.ofArray

let tests =
    testList
        "planted bugs"
        [ testCase "every patch applies to the present source" (fun () ->
              for patch in patches "tests/planted-bugs.d" @ patches "chaos/planted-bugs.d" do
                  let check = Machine.run (TimeSpan.FromMinutes 1.0) "git" [ "-C"; Build.repository; "apply"; "--check"; patch.FullName ]
                  Expect.equal check.ExitCode 0 $"git apply --check {patch.Name}: {check.Error}")

          testCase "every bug of the nodes has a patch, faults that exist, and a row in docs/contributing/planted-bugs.md" (fun () ->
              let names = patches "chaos/planted-bugs.d" |> List.map _.Name.Replace(".patch", "")
              Expect.equal (List.sort Planted.allNames) (List.sort names) "names of bugs and of patches"
              let page = File.ReadAllText(path "docs/contributing/planted-bugs.md")

              for name, nemeses in Planted.all do
                  Expect.isOk (Nemeses.select (List.ofArray (nemeses.Split ','))) name

              for name in Planted.allNames do
                  Expect.stringContains page $"| `{name}` |" "docs/contributing/planted-bugs.md")

          testCase "planted bugs are selected by name, or all; an unknown name is refused" (fun () ->
              let selected names = Planted.select names |> Result.map (List.map fst)
              Expect.equal (selected [ "torn-iteration" ]) (Ok [ "torn-iteration" ]) "one"
              Expect.equal (selected [ "all" ]) (Ok(List.map fst Planted.all)) "all"
              Expect.equal (selected [ "revocation-given-up" ]) (Ok []) "one of operators has no faults"
              Expect.hasLength (Planted.selectOperatorBugs [ "revocation-given-up"; "torn-iteration" ]) 1 "one of operators"
              Expect.isError (selected [ "torn-iteration"; "no-such-bug" ]) "an unknown name"
              Expect.isError (selected []) "no name")

          testCase "production code has no code for Debug builds only" (fun () ->
              let files =
                  Directory.GetFiles(path "src", "*.cs", SearchOption.AllDirectories)
                  |> Array.filter (fun file -> not (Path.GetRelativePath(path "src", file).Contains "/obj/"))

              Expect.isNonEmpty files "files in src/"

              for file in files do
                  Expect.isFalse (Regex.IsMatch(File.ReadAllText file, @"#\s*(el)?if\b.*\bDEBUG\b")) $"{file} has #if DEBUG") ]
