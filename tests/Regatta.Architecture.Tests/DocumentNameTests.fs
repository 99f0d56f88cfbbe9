/// The names and paths that the current documents give must exist.
module DocumentNameTests

open System.Text.RegularExpressions
open Expecto
open DocumentNames

let private document = @"^(README|CONTRIBUTING|SECURITY|chaos/README|tla/README|docs/.*)\.md$"

/// It lists the tests of other projects.
let private foreignNames = "docs/reference/etcd-test-suites.md"

let private currentDocuments =
    testCase "every code name and path in a current document exists in the sources" (fun () ->
        let pages = files |> List.filter (fun file -> Regex.IsMatch(file, document) && file <> foreignNames)
        Expect.containsAll pages [ "README.md"; "docs/design/architecture.md"; "docs/design/storage.md" ] "the pages"

        let found =
            [ for page in pages do
                  for mistake in mistakes page (read page) -> $"{page}: {mistake}" ]

        if not found.IsEmpty then failtest (String.concat "\n" found))

/// As GitHub and the website derive them.
let private anchorsOf (page: string) =
    [ for heading in Regex.Matches(read page, "^#+ (.*)$", RegexOptions.Multiline) ->
          Regex.Replace(heading.Groups[1].Value.ToLowerInvariant(), @"[^\w -]", "").Replace(' ', '-') ]

let private citations =
    testCase "every design page and heading that a comment cites exists" (fun () ->
        let cited =
            [ for file in files do
                  if Regex.IsMatch(file, @"\.(cs|fs|tla|proto|csproj|props|targets|txt)$") then
                      for found in Regex.Matches(read file, @"(docs/design/[\w/-]+(?:\.md)?)(?:#([\w-]+))?") ->
                          file, found.Groups[1].Value, found.Groups[2].Value ]

        Expect.isNonEmpty cited "citations"
        let exists (_, page, anchor) = List.contains page files && (anchor = "" || List.contains anchor (anchorsOf page))
        Expect.equal (List.filter (exists >> not) cited) [] "citations of what does not exist")

let private authorizer = "../src/Regatta.Server/Access/Authorizer.cs"

let private madeUp =
    testCase "the check of documents finds a made-up name, member, file, folder and link text" (fun () ->
        for text, expected in
            [ "`WriteJuggler`", "no source has the name WriteJuggler"
              "`new WriteJuggler(1)`", "no source has the name WriteJuggler"
              "the client's `WriteJuggler`", "no source has the name WriteJuggler"
              "`Authorizer.Campaign`", "no source has the name Authorizer.Campaign"
              "`Authorizer.fs`", "there is no path Authorizer.fs"
              "`Server/Juggling`", "there is no path Server/Juggling"
              "`src/Regatta.Api/Access`", "there is no path src/Regatta.Api/Access"
              "```sh\ntests/juggle long\n```", "there is no path tests/juggle"
              $"[WritePipeline]({authorizer})", $"the link WritePipeline leads to {authorizer}" ] do
            Expect.equal (mistakes "docs/page.md" text) [ expected ] text)

let private real =
    testCase "the check of documents accepts real names, short paths, placeholders and names with a foreign owner" (fun () ->
        for text in
            [ "`RaftCore.Campaign`, `Authorizer.cs` and `TimeProvider`"
              "`Server/Access`, `tla/TableRaft` and `TableRaft/two-terms`"
              "`tests/baselines/data/VERSION.zip` and `tla/*Trace.tla`"
              "etcd's `WriteJuggler`"
              $"[Authorizer]({authorizer})" ] do
            Expect.isEmpty (mistakes "docs/page.md" text) text)

let private comments =
    testCase "a name that only a comment has is not in the sources" (fun () ->
        let text = "class Real; // Line\n/// Doc\n/* Block\n More */\n(* Note *)\n\\* Spec\n# Shell\n<!-- Markup -->"
        Expect.equal (List.ofSeq (source text).Words) [ "Real" ] "the words")

let all = testList "documents" [ currentDocuments; citations; madeUp; real; comments ]
