/// What later versions must keep: see docs/reference/compatibility.md. No switch removes or changes anything in a baseline.
module Regatta.Testing.Baseline

open System
open System.IO
open System.Reflection
open System.Text.Json
open Expecto

/// A test's assembly is in tests/PROJECT/bin/CONFIGURATION/FRAMEWORK.
let directory = Path.GetFullPath(Path.Combine(AppContext.BaseDirectory, "../../../../baselines"))

/// The version of this build, such as 1.0.0-rc.2.
let version =
    let attribute = Assembly.GetExecutingAssembly().GetCustomAttribute<AssemblyInformationalVersionAttribute>()
    (nonNull attribute).InformationalVersion.Split('+')[0]

/// Whether this run adds new lines and files to the baselines.
let isAccepting = Variable.read "REGATTA_TEST_ACCEPT" = Some "1"

let private fileOf (name: string) = Path.Combine(directory, name + ".txt")

/// The lines of tests/baselines/NAME.txt.
let read name = if isAccepting && not (File.Exists(fileOf name)) then Set.empty else set (File.ReadAllLines(fileOf name))

let private failOn (lines: string Set) (problem: string) =
    if not lines.IsEmpty then failtest (String.concat "\n  " [ problem; yield! lines ])

/// Fails if a line of the baseline is missing. For facts that not every run can see: new lines are no failure.
let checkNoneRemoved name (lines: string seq) =
    let promised, present = read name, set lines
    Expect.isNonEmpty present $"lines for the baseline {name}"
    failOn (promised - present) $"This change breaks compatibility. These lines of tests/baselines/{name}.txt no longer hold:"
    if isAccepting then File.WriteAllText(fileOf name, String.concat "\n" present + "\n")

/// Fails if a line of the baseline is missing, or if a new one has not been accepted.
let check name (lines: string seq) =
    checkNoneRemoved name lines
    failOn (set lines - read name) $"tests/baselines/{name}.txt lacks these lines. To add them, run tests/baselines/accept."

/// The content of a golden file. A run that accepts additions creates it if it is missing.
let golden (path: string) (actual: byte array) =
    if isAccepting && not (File.Exists path) then File.WriteAllBytes(path, actual)
    File.ReadAllBytes path

/// Every value of a JSON document with its path, such as $.kvs[0].key.
let jsonValues (json: string) =
    let rec walk (path: string) (value: JsonElement) =
        [ path, value
          match value.ValueKind with
          | JsonValueKind.Object ->
              for field in value.EnumerateObject() do
                  yield! walk $"{path}.{field.Name}" field.Value
          | JsonValueKind.Array ->
              for index, item in Seq.indexed (value.EnumerateArray()) do
                  yield! walk $"{path}[{index}]" item
          | _ -> () ]

    walk "$" (JsonElement.Parse json)
