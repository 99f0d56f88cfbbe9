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

let private folder = Path.Combine(__SOURCE_DIRECTORY__, "..", "..", "tla")

let whyMissing () = if File.Exists jar then None else Some $"TLC is not at {jar}; set TLA2TOOLS_JAR"
let skipIfMissing () = whyMissing () |> Option.iter (fun reason -> skiptest $"left out: {reason}")

/// The names of all files of tla/.
let files () = [ for file in DirectoryInfo(folder).GetFiles() -> file.Name ]

/// Copies files of tla/ to a directory, checks a module there, and returns what TLC prints.
let run (directory: string) (files: string list) (configuration: string) (root: string) =
    for name in files do
        File.Copy(Path.Combine(folder, name), Path.Combine(directory, name), true)

    // A trace ends before the optimizing compiler pays off.
    let tuning = [ "-XX:+UseSerialGC"; "-XX:TieredStopAtLevel=1"; "-Xmx1g" ]

    let arguments =
        tuning @ [ $"-Djava.io.tmpdir={directory}"; "-cp"; jar; "tlc2.TLC"; "-cleanup"; "-config"; configuration; root ]

    let start =
        ProcessStartInfo("java", arguments, WorkingDirectory = directory, RedirectStandardOutput = true, RedirectStandardError = true)

    Process.RunAndCaptureText(start).StandardOutput
