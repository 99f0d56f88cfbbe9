/// The rules of docs/design/architecture.md that the compiler does not check. There is no list of exceptions.
module ArchitectureTests

open System
open System.IO
open Expecto
open Sources
open Dependencies

let private expectNone (violations: string list) =
    if not violations.IsEmpty then
        failtest (String.concat "\n" ($"{violations.Length} violations:" :: List.truncate 100 violations))

let private named name =
    projects
    |> List.tryFind (fun project -> project.Name = name)
    |> Option.defaultWith (fun () -> failtest $"there is no project {name}")

/// Whether a namespace is `outer`, or inside it.
let private within (outer: string) (inner: string) = (inner + ".").StartsWith(outer + ".", StringComparison.Ordinal)

let private forbid name (isForbidden: Dependency -> bool) =
    ofProject (named name) |> List.filter isForbidden |> List.map describe |> expectNone

let private cycles =
    [ for project in List.filter isBuilt projects ->
          testCase $"the namespaces of {project.Name} have no cycle" (fun () ->
              // For each pair of namespaces a few uses: the pair with the fewest is usually the wrong one.
              [ for (from, target), uses in onCycles (ofProject project) |> List.groupBy (fun dependency -> dependency.From, dependency.To) do
                    let some = uses |> List.truncate 3 |> List.map describe |> String.concat "; "
                    $"{from} -> {target} ({uses.Length}): {some}" ]
              |> expectNone) ]

let private folders =
    testCase "the namespace of every C# file follows its folder" (fun () ->
        expectNone
            [ for file in List.collect _.Files projects do
                  match captures @"^namespace ([\w.]+)" file.Text with
                  | [] when Path.GetFileName file.Path = "Program.cs" -> ()
                  | declared when declared = [ file.FolderNamespace ] -> ()
                  | _ -> $"{file.Path} must be in the namespace {file.FolderNamespace}" ])

let private lineLength =
    testCase "no line of C# is longer than .editorconfig allows" (fun () ->
        let limit = maxLineLength ()
        Expect.isNonEmpty csharpFiles "C# files"

        expectNone
            [ for file in csharpFiles do
                  for number, line in Seq.indexed (File.ReadLines file) do
                      if line.Length > limit then $"{relative file}:{number + 1} has {line.Length} columns, more than {limit}" ])

let private server =
    testCase "Regatta.Server uses neither gRPC, nor ASP.NET Core, nor generated service stubs" (fun () ->
        let stubs = serviceStubs (named "Regatta.Protocol")
        Expect.contains stubs "Regatta.Protocol.V1.KV" "the stubs are recognized"

        forbid "Regatta.Server" (fun dependency ->
            within "Grpc" dependency.To || within "Microsoft.AspNetCore" dependency.To || stubs.Contains dependency.Used))

/// Lowest first. All areas share the root and the first four folders.
let private areas =
    [ "Composition"
      "Calls"
      "Options"
      "Events"
      "Catalogue"
      "Access"
      "Peers"
      "Leadership"
      "Lifecycle"
      "Replication"
      "Health"
      "Promotions"
      "Membership"
      "Kv"
      "Operations"
      "Features" ]

let private areaOf (name: string) = areas |> List.tryFindIndex (fun area -> within $"Regatta.Server.{area}" name)

let private serverAreas =
    testCase "an area of Regatta.Server uses only the areas below it" (fun () ->
        let folders = List.map _.FolderNamespace (named "Regatta.Server").Files |> List.distinct
        Expect.equal (List.filter (areaOf >> Option.isNone) folders) [ "Regatta.Server" ] "the folders outside the areas"
        forbid "Regatta.Server" (fun dependency -> areaOf dependency.To > areaOf dependency.From))

/// The folder of a feature, or None for the core.
let private featureOf (name: string) = captures @"^Regatta\.Server\.Features\.(\w+)" name |> List.tryHead

let private crossesFeature (dependency: Dependency) =
    featureOf dependency.To |> Option.exists (fun used -> featureOf dependency.From <> Some used)

let private features =
    testCase "the core of Regatta.Server uses no feature, and no feature uses another" (fun () ->
        let found = (named "Regatta.Server").Files |> List.choose (fun file -> featureOf file.FolderNamespace)
        Expect.equal (set found) (set [ "Backups"; "GoRegatta"; "Purges"; "Quotas"; "Releases" ]) "the features"

        for from, isForbidden in [ "Kv.Reads", true; "Features.Quotas", true; "Features.Releases.Judging", false ] do
            let target = "Regatta.Server.Features.Releases.Steps"
            let dependency = { From = $"Regatta.Server.{from}"; User = from; To = target; Used = target }
            Expect.equal (crossesFeature dependency) isForbidden from

        forbid "Regatta.Server" crossesFeature)

let private api =
    testCase "Regatta.Api uses neither Regatta.Storage nor Regatta.Tables" (fun () ->
        forbid "Regatta.Api" (fun dependency -> within "Regatta.Storage" dependency.To || within "Regatta.Tables" dependency.To))

let private protocols =
    testCase "no protocol folder of Regatta.Api uses another one" (fun () ->
        let all = [ for folder in [ "V1"; "Etcd"; "Replication"; "Http" ] -> $"Regatta.Api.{folder}" ]
        Expect.containsAll (List.map _.FolderNamespace (named "Regatta.Api").Files) all "the protocol folders"

        forbid "Regatta.Api" (fun dependency ->
            List.allPairs all all
            |> List.exists (fun (from, other) -> from <> other && within from dependency.From && within other dependency.To)))

let private nativeCalls =
    testCase "only Regatta.Platform calls the system's libraries, and only Regatta.Storage calls RocksDB" (fun () ->
        let calls =
            [ for project in List.filter _.IsProduct projects do
                  for library in nativeLibraries project -> project.Name, library ]

        Expect.equal (List.sort calls) [ "Regatta.Platform", "kernel32"; "Regatta.Platform", "libc"; "Regatta.Storage", "rocksdb" ] "calls")

/// The analyzer CA1416 demands such a question before any call that some system lacks. Packages for applications must ask by themselves.
let private systems =
    testCase "of the node and the command, only Regatta.Platform asks which system it runs on" (fun () ->
        let platformChecks (file: SourceFile) =
            captures @"(OperatingSystem\b|IsOSPlatform|OSVersion|RuntimeIdentifier|""/(proc|sys|dev)/)" file.Text

        let platform = named "Regatta.Platform"
        Expect.isNonEmpty (List.collect platformChecks platform.Files) "the questions are recognized"

        expectNone
            [ for project in projects do
                  if project.IsProduct && not project.IsLibraryPackage && project <> platform then
                      for file in project.Files do
                          for found in platformChecks file -> $"{file.Path} uses {found}" ])

/// The errors of etcd and of libraries have no reasons, so this concerns the files that handle Regatta's.
let private errorTexts =
    testCase "no code decides by the text of one of Regatta's errors" (fun () ->
        let text = @"(?:\.Message|\bDetail|\bdetail|error\.message)"
        let searched = @"\.(?i:Contains|StartsWith|EndsWith|IndexOf|Includes|Match)\b"
        let compared = @"(?: is| [!=]==?|:) [""'](?![""']|etcdserver)"
        let matching = captures $@"({text}(?:{searched}|{compared})|, Message: ""|Match\(\w+{text})"
        let handles = captures @"(RegattaException|ServerException|\b(?:e|status)\.(?:Status\.)?Detail|error\.message)"

        for sample in [ "e.Status.Detail.Contains \"a\""; "{ Status: 5, Message: \"a\" }"; "error.message === 'a'" ] do
            Expect.isNonEmpty (matching sample) sample

        expectNone
            [ for folder, pattern in [ "src", "*.cs"; "src", "*.js"; "chaos", "*.fs" ] do
                  for file in find pattern (Path.Combine(repository, folder)) do
                      let source = File.ReadAllText file

                      if not (handles source).IsEmpty && not (file.Contains "vendor") then
                          for found in matching source -> $"{relative file} has {found}; use the error's reason" ])

let private lifetimes =
    testCase "Regatta.Server and Regatta.Replication neither throw nor catch ObjectDisposedException" (fun () ->
        expectNone
            [ for file in (named "Regatta.Server").Files @ (named "Regatta.Replication").Files do
                  if file.Text.Contains(nameof System.ObjectDisposedException) then
                      $"{file.Path}: end the work before its parts are disposed; a closed table throws TableClosedException" ])

let private testProjects = find "*.Tests.fsproj" (Path.Combine(repository, "tests")) |> List.map FileInfo

let private testFolders =
    testCase "the folders of tests mirror those of src" (fun () ->
        let others = [ "."; "Support"; "Docs"; "Packaging"; "Fuzzing"; "Toxiproxy" ]
        let isInSrc (folder: string) = Directory.Exists(Path.Combine(repository, "src", folder))
        Expect.isNonEmpty testProjects "test projects"

        expectNone
            [ for project in testProjects do
                  let directory, subject = nonNull project.DirectoryName, project.Name.Replace(".Tests.fsproj", "")

                  for file in find "*.fs" directory do
                      let folder = Path.GetRelativePath(directory, nonNull (Path.GetDirectoryName file))

                      if not (List.contains folder others || isInSrc $"{subject}/{folder}" || isInSrc $"Regatta.{folder}") then
                          $"{relative file}: src has neither {subject}/{folder} nor Regatta.{folder}" ])

/// CI compiles all files. An F# file can use only those before it, so this rule is enough to keep the smaller build working.
let private quickBuild =
    testCase "no file that `dotnet test` compiles can use one that it leaves out" (fun () ->
        let modules = captures @"Compile Include=""(?:[^""]*/)?(\w+)\.fs"""

        let split =
            [ for project in testProjects do
                  for rest in captures @"(?s)QuickTierOnly(.*)" (File.ReadAllText project.FullName) ->
                      project, rest.Split("</ItemGroup>", 2) ]

        Expect.isNonEmpty split "projects that leave files out"

        for project, groups in split do
            Expect.equal (modules groups[1]) [ "Program" ] $"the last files of {project.Name}"
            let compiled = modules (File.ReadAllText(project.FullName).Replace(groups[0], ""))
            let program = File.ReadAllText(Path.Combine(nonNull project.DirectoryName, "Program.fs"))
            let used = captures @"(\w+)\.(?:tests|all)\b" (program.Split("#else")[0])
            expectNone [ for name in List.except compiled used -> $"{project.Name}: list {name} in slowTests" ])

let private cycleFinder =
    testCase "the search for cycles finds a cycle of three namespaces, and nothing beside it" (fun () ->
        let uses (from, target) = { From = from; User = from; To = target; Used = target }
        let cycle = List.map uses [ "a", "b"; "b", "c"; "c", "a" ]
        let acyclic = List.map uses [ "top", "a"; "a", "a"; "c", "bottom"; "top", "bottom" ]
        Expect.equal (onCycles (acyclic @ cycle)) cycle "on the cycle")

let all =
    testList
        "architecture"
        (cycles
         @ [ cycleFinder
             folders
             lineLength
             server
             serverAreas
             features
             api
             protocols
             nativeCalls
             systems
             errorTexts
             lifetimes
             testFolders
             quickBuild ])
