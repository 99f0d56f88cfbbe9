/// The packages that docs/how-to/dotnet.md makes.
module Regatta.Client.Tests.PackageTests

open System
open System.IO
open System.IO.Compression
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private commandsOf (verbs: string list) =
    File.ReadAllLines(Path.Combine(Build.repository, "docs/how-to/dotnet.md"))
    |> Array.filter (fun line -> verbs |> List.exists (fun verb -> line.StartsWith $"dotnet {verb} "))
    |> List.ofArray

let private commands = commandsOf [ "pack"; "tool" ]

/// The project has its own NuGet settings and cache, so that neither the source nor these packages outlive the test.
let private expectUsable (project: string) (packages: string) =
    Directory.CreateDirectory project |> ignore
    File.WriteAllText(Path.Combine(project, "nuget.config"), "<configuration />")

    let script =
        [ $"cd '{project}'"
          $"export NUGET_PACKAGES='{project}-cache'"
          "dotnet new console"
          // By default the source goes into the user's settings, even if the project has its own.
          for command in commandsOf [ "nuget" ] do
              $"{command} --configfile nuget.config"
          yield! commandsOf [ "add" ]
          "echo 'Console.Write(typeof(Regatta.Client.Caching.TableCache<int>).Name);' > Program.cs"
          "dotnet run" ]

    let result =
        Machine.run (TimeSpan.FromMinutes 8.) "sh" [ "-c"; (String.concat " && " script).Replace("/path/to/packages", packages) ]

    Expect.stringContains result.Out "TableCache`1" $"a project that uses the packages: {result.Error}"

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
            [ for file in Directory.GetFiles(outputDir, "*.nupkg") -> Path.GetFileName(file).Replace($".{Baseline.version}.nupkg", "") ]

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

        expectUsable (scratch.PathOf "project") outputDir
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
