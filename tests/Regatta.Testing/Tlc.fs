/// Runs the model checker on traces.
module Regatta.Testing.Tlc

open System
open System.Diagnostics
open System.IO
open Expecto

let private jar =
    Variable.read "TLA2TOOLS_JAR"
    |> Option.defaultValue (
        Path.Combine(Environment.GetFolderPath Environment.SpecialFolder.UserProfile, ".tlaplus", "tla2tools-1.7.4.jar")
    )

let skipIfMissing () = if not (File.Exists jar) then skiptest $"left out: TLC is not at {jar}; set TLA2TOOLS_JAR"

/// Copies files of tla/ to a directory, checks a module there, and returns what TLC prints.
let run (directory: string) (files: string list) (configuration: string) (root: string) =
    for name in files do
        File.Copy(Path.Combine(__SOURCE_DIRECTORY__, "..", "..", "tla", name), Path.Combine(directory, name), true)

    let arguments = [ $"-Djava.io.tmpdir={directory}"; "-cp"; jar; "tlc2.TLC"; "-cleanup"; "-config"; configuration; root ]

    use tlc =
        nonNull (Process.Start(ProcessStartInfo("java", arguments, WorkingDirectory = directory, RedirectStandardOutput = true)))

    let output = tlc.StandardOutput.ReadToEnd()
    tlc.WaitForExit()
    output
