/// Tests that `docs/site` makes the website of the documents.
module Regatta.EndToEnd.Tests.WebsiteTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private repository = DirectoryInfo Build.repository

let private built =
    testCase "docs/site makes a page of every document" (fun () ->
        Machine.needsCommand "the website" "npm"
        let result = Machine.run (TimeSpan.FromMinutes 5.) (Path.Combine(repository.FullName, "docs/site")) []
        Expect.equal result.ExitCode 0 $"{result.Out}{result.Error}"
        let docs = Path.Combine(repository.FullName, "docs")

        let documents =
            [ for file in Directory.GetFiles(docs, "*.md", SearchOption.AllDirectories) -> Path.GetRelativePath(docs, file) ]
            |> List.filter (fun path -> not (path.StartsWith '.'))

        let page (path: string) =
            Path.Combine(repository.FullName, "artifacts/site/dist/docs", path.Replace("readme.md", "index.md").Replace(".md", ".html"))

        Expect.isNonEmpty documents "there are documents"
        Expect.isEmpty (documents |> List.filter (fun path -> not (File.Exists(page path)))) "documents without a page")

let private refused =
    testCase "docs/site refuses links to missing files and headings" (fun () ->
        Machine.needsCommand "the website" "node"
        use scratch = new TempDirectory()

        for entry in repository.GetFileSystemInfos() do
            if entry.Name <> "docs" then File.CreateSymbolicLink(scratch.PathOf entry.Name, entry.FullName) |> ignore

        Machine.runOrFail "cp" [ "-r"; Path.Combine(repository.FullName, "docs"); scratch.Path ] |> ignore
        File.AppendAllText(scratch.PathOf "docs/how-to/undo.md", "[a](backup.md) [b](nothing.md) [c](backup.md#nothing)\n")

        let result =
            Machine.run (TimeSpan.FromMinutes 1.) "sh" [ "-c"; $"cd {scratch.Path} && node docs/.vitepress/pages.mjs pages" ]

        Expect.equal
            (result.ExitCode, result.Error)
            (1,
             "docs/how-to/undo.md: the link (nothing.md) leads nowhere\ndocs/how-to/undo.md: the link (backup.md#nothing) leads nowhere\n")
            "both are named")

let tests = testList "website" [ Tier.long built; refused ]
