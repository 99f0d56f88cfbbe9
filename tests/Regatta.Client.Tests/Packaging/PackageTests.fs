/// The packages that docs/how-to/dotnet.md makes.
module Regatta.Client.Tests.PackageTests

open System
open System.IO
open System.IO.Compression
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private commands =
    File.ReadAllLines(Path.Combine(Build.repository, "docs/how-to/dotnet.md"))
    |> Array.filter (fun line -> line.StartsWith "dotnet pack" || line.StartsWith "dotnet tool")
    |> List.ofArray

let private ofDotnet =
    testCase "the commands of docs/how-to/dotnet.md make all packages, and install the command regatta" (fun () ->
        use scratch = new TempDirectory()
        let outputDir = scratch.PathOf "made"
        Expect.hasLength commands 2 "the page's commands"

        for command in commands do
            let command =
                command
                    .Replace("-o packages", $"-o {outputDir}")
                    .Replace("--add-source packages", $"--add-source {outputDir}")
                    .Replace("--tool-path tools", $"--tool-path {outputDir}/tools")

            let result = Machine.run (TimeSpan.FromMinutes 8.) "sh" [ "-c"; $"cd '{Build.repository}' && {command}" ]
            Expect.equal result.ExitCode 0 $"{command}: {result.Error} {result.Out}"

        let packages =
            [ for file in Directory.GetFiles(outputDir, "*.nupkg") ->
                  (Path.GetFileName file |> nonNull).Replace($".{Baseline.version}.nupkg", "") ]

        Expect.equal
            (List.sort packages)
            [ "Regatta.Aspire.Hosting"
              "Regatta.Client"
              "Regatta.Client.Configuration"
              "Regatta.Client.Hosting"
              "Regatta.Protocol"
              "Regatta.Security"
              "Regatta.Tool" ]
            "the packages"

        for file in Directory.GetFiles(outputDir, "*.nupkg") do
            use package = ZipFile.OpenRead file
            use manifest = new StreamReader((package.Entries |> Seq.find _.Name.EndsWith(".nuspec")).Open())
            Expect.stringContains (manifest.ReadToEnd()) "<readme>nuget-readme.md</readme>" $"{file} names its readme"
            Expect.isNotNull (package.GetEntry "nuget-readme.md") $"{file} has its readme"

        use ports = Ports.Take()
        let node = Launch.leader (scratch.PathOf "node") ports []

        use running = NodeProcess.Start { node with Regatta = $"{outputDir}/tools/regatta" }

        running.WaitForReady().GetAwaiter().GetResult()

        Expect.stringStarts
            (Machine.runOrFail
                $"{outputDir}/tools/regatta"
                [ "kv"; "put"; "a"; "1"; "--timeout"; "60s"; "--endpoints"; $"127.0.0.1:{ports.Clients}" ])
            "revision 1"
            "the tool works with a node of its own")

let tests = testList "packages" [ ofDotnet ]
