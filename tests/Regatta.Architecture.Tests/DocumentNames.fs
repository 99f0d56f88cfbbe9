/// Finds the code names and paths that a document gives, and that the repository's sources do not have.
module DocumentNames

open System
open System.Collections.Generic
open System.IO
open System.Text.RegularExpressions
open Sources

let read (file: string) = File.ReadAllText(Path.Combine(repository, file))

/// The files outside the folders that Git ignores, from the repository's root, with / between folders.
let files =
    let ignored = read ".gitignore" |> captures @"^(.*)/\r?$" |> set

    [ for folder in [ "."; ".ci"; ".config"; ".github"; "docs/.vitepress" ] do
          for file in find "*" (Path.Combine(repository, folder)) do
              let path = (relative file).Replace('\\', '/')
              if not (Array.exists ignored.Contains (path.Split '/')) then path ]

let private matches (pattern: string) (text: string) = [ for found in Regex.Matches(text, pattern, RegexOptions.Multiline) -> found.Value ]

/// The comments of C#, F#, JavaScript, protobuf, TLA+, shells, YAML and XML.
let private comment =
    Regex(@"(?<!\S)(?://|\\\*|# ).*|^[ \t]*(?s:/\*.*?\*/|\(\*.*?\*\)|<!--.*?-->)", RegexOptions.Multiline ||| RegexOptions.Compiled)

let private declaration =
    Regex(@"\b(?:class|record|struct|interface|enum|type|module|message|service) ([A-Z]\w*)", RegexOptions.Compiled)

let private word = Regex(@"\b[A-Z]\w*", RegexOptions.Compiled)

[<NoComparison>]
type Source = { Code: string; Words: HashSet<string>; Types: HashSet<string> }

let source (text: string) =
    let code = comment.Replace(text, "")

    { Code = code
      Words = HashSet(word.Matches code |> Seq.map _.Value)
      Types = HashSet(declaration.Matches code |> Seq.map (fun found -> found.Groups[1].Value)) }

/// A name does not exist just because a document, a patch, another project's code or the samples of this check have it.
let private isSource (file: string) = not (Regex.IsMatch(file, @"\.(md|patch|png|zip|bin)$|/vendor/|/DocumentNameTests\.fs$"))

let private sources = lazy (files |> List.filter isSource |> Array.ofList |> Array.Parallel.map (read >> source))

let private words = lazy (HashSet(Seq.append (Seq.collect _.Words sources.Value) (Seq.collect (matches @"\w+") files)))

/// A member of one of our types is in a file that declares the type, unless code names both together.
let private hasMember (owner: string, name: string) =
    let declaring = sources.Value |> Array.filter (fun file -> file.Types.Contains owner)
    let namesBoth (file: Source) = file.Words.Contains name && file.Code.Contains $"{owner}.{name}"

    Array.isEmpty declaring
    || declaring |> Array.exists (fun file -> file.Words.Contains name)
    || Array.exists namesBoth sources.Value

let private nameExists (name: string) =
    let parts = name.Split '.'
    Array.forall words.Value.Contains parts && Array.forall hasMember (Array.pairwise parts)

/// Every file and folder, and each model of tla/models as MODULE/MODEL. Each is a line that begins with a slash.
let private paths =
    lazy
        (let models = [ for model in captures @"^(\w+ +\S+)" (read "tla/models") -> Regex.Replace(model, " +", "/") ]
         String.concat "\n" [ for path in files @ models -> "/" + path ])

/// A path may leave out its first folders, a project's "Regatta." and a file's extension. *, $n and CAPITALS are placeholders.
let private pathExists (path: string) =
    let beforeBuildOutput = Regex.Replace(path, @"/(bin|obj|artifacts|node_modules)\b.*|[/.]+$", "")
    let pattern = Regex.Replace(Regex.Escape beforeBuildOutput, @"\\\*|\\\$\w+|\b[A-Z]{4,}\b", "[^/\n]*")
    Regex.IsMatch(paths.Value, $@"(?<=/|/Regatta\.){pattern}(/|(\.\w+)?$)", RegexOptions.Multiline)

/// Anywhere in the text, also in commands: what begins with one of the repository's top folders.
let private rootedPath = @"(?<![\w./-])(?:src|tests|spec|tla|chaos|docs|\.ci)/[\w.*/$-]+"

let private fileTypes = set [ for file in files -> Path.GetExtension file ]

/// A tutorial's src/shop.rego is in the reader's repository: ours has no file of that type.
let private isReadersFile (path: string) = matches @"\.[a-z]+$" path |> List.exists (fileTypes.Contains >> not)

/// In backticks: a file of code, or a path that begins like a code name. Other paths are keys, or files of a running node.
let private shortPath = @"^(?:[\w.*/-]+\.(?:cs|fs|[cf]sproj|props|proto|tla|patch|mjs)|[A-Z][a-z][\w.]*/[\w.*/-]*)$"

/// PascalCase, with its members. A word inside a key, an option or a quoted value is no name.
let private codeName = @"(?<![\w/:""'-])[A-Z]\w*[a-z]\w*(?:\.[A-Z]\w*)*"

/// Another project's name that our code does not use needs its owner before it, as in: etcd's `WithRequireLeader`.
let private foreignSpan = @"\b(?:etcd|Kubernetes|systemd)'s\s+`[^`]+`"

let private codeSpans (prose: string) = Regex.Replace(prose, foreignSpan, "") |> captures "`([^`]+)`"

/// A link to code names the file, the folder, or a type that the file declares.
let private wrongLinks (page: string) (prose: string) =
    [ for link in Regex.Matches(prose, @"\[`?([A-Z]\w*[a-z][\w.]*)`?\]\((?!https?:)([^)#]+)[^)]*\)") do
          let name, target = link.Groups[1].Value, link.Groups[2].Value
          let file = Path.GetFullPath(Path.Combine(repository, page, "..", target))
          let isItsName = Regex.IsMatch(target, $@"(^|/){Regex.Escape name}([./][^/]*)?$")
          let declaresIt = File.Exists file && (source (File.ReadAllText file)).Types.Contains name
          let leadsToCode = not (target.EndsWith(".md", StringComparison.Ordinal))

          if leadsToCode && not isItsName && not declaresIt then $"the link {name} leads to {target}" ]

/// What is wrong in the text of a page. Blocks of code are examples with names of their own, so only their paths count.
let mistakes (page: string) (text: string) =
    let prose = Regex.Replace(text, @"(?ms)^ *```.*?^ *```", "")
    let rootedPaths = matches rootedPath text |> List.filter (isReadersFile >> not)
    let pathSpans, otherSpans = codeSpans prose |> List.partition (fun span -> Regex.IsMatch(span, shortPath))

    [ for path in List.distinct (rootedPaths @ pathSpans) do
          if not (pathExists path) then $"there is no path {path}"
      for name in List.distinct (List.collect (matches codeName) otherSpans) do
          if not (nameExists name) then $"no source has the name {name}"
      yield! wrongLinks page prose ]
