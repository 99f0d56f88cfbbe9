/// The C# projects and files of the repository.
module Sources

open System
open System.IO
open System.Text.RegularExpressions

/// This assembly is in REPOSITORY/tests/PROJECT/bin/CONFIGURATION/FRAMEWORK.
let private testProject = Path.GetFullPath(Path.Combine(AppContext.BaseDirectory, "../../.."))
let private outputFolder = Path.GetRelativePath(testProject, AppContext.BaseDirectory)

let repository = Path.GetFullPath(Path.Combine(testProject, "../.."))

let relative (path: string) = Path.GetRelativePath(repository, path)

let private folderOf (path: string) = nonNull (Path.GetDirectoryName path)

/// The files below a directory, without what builds and tools write there.
let rec find (pattern: string) (directory: string) =
    [ yield! Directory.GetFiles(directory, pattern)
      for below in DirectoryInfo(directory).GetDirectories() do
          if not (Regex.IsMatch(below.Name, @"^(bin|obj|artifacts|node_modules|\..*)$")) then yield! find pattern below.FullName ]

let csharpFiles = find "*.cs" repository

/// The first group of each match; ^ and $ match at each line.
let captures (pattern: string) (text: string) =
    [ for found in Regex.Matches(text, pattern, RegexOptions.Multiline) -> found.Groups[1].Value ]

type SourceFile =
    {
        Path: string
        /// The namespace that its folder stands for.
        FolderNamespace: string
        Text: string
    }

type Project =
    { Name: string
      IsProduct: bool
      IsLibraryPackage: bool
      RootNamespace: string
      Assembly: string
      Files: SourceFile list }

let private project (file: string) =
    let directory = folderOf file
    let name = Path.GetFileNameWithoutExtension file
    let property key = captures $"<{key}>(.*)</{key}>" (File.ReadAllText file) |> List.tryHead |> Option.defaultValue name
    let root = property "RootNamespace"

    let source path =
        let folders = (folderOf path).Substring(directory.Length).Replace(Path.DirectorySeparatorChar, '.')
        { Path = relative path; FolderNamespace = root + folders; Text = File.ReadAllText path }

    { Name = name
      IsProduct = relative (folderOf directory) = "src"
      IsLibraryPackage = File.Exists(Path.Combine(directory, "PublicAPI.Shipped.txt"))
      RootNamespace = root
      Assembly = Path.Combine(directory, outputFolder, property "AssemblyName" + ".dll")
      Files = List.map source (find "*.cs" directory) }

let projects = List.map project (find "*.csproj" repository)

/// A Debug build of the solution leaves out the benchmarks.
let isBuilt (project: Project) = project.Name <> "Regatta.Benchmarks" || outputFolder.Contains "Release"

/// `max_line_length` of the section [*.cs] in .editorconfig.
let maxLineLength () =
    File.ReadAllText(Path.Combine(repository, ".editorconfig"))
    |> captures @"^\[\*\.cs\]\n(?:[^\[\n].*\n)*?max_line_length = (\d+)$"
    |> List.exactlyOne
    |> int
