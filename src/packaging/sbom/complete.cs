#:package CycloneDX.Core
#:property NoWarn=$(NoWarn);NU1603
#:property PublishAot=false
#:property RestorePackagesWithLockFile=false

// Completes the software bill of materials (SBOM) that the CycloneDX tool generates from the NuGet packages. Adds the .NET runtime, native
// libraries and the console's npm packages, validates the result, and writes all licences to one file.
//
// The ../build script runs this from the repository root:
//
//     dotnet run src/packaging/sbom/complete.cs -- BILL NOTICES
//
// The licenses/ directory holds the text of every known licence. reviewed.json supplies missing metadata for specific package versions.

using System.Text.Json.Nodes;
using System.Text.RegularExpressions;
using System.Xml.Linq;
using CycloneDX.Json;
using CycloneDX.Models;

const string Here = "src/packaging/sbom";
Bom bill = Serializer.Deserialize(File.ReadAllText(args[0]));
JsonNode assets = ReadJson("src/Regatta.Cli/obj/project.assets.json");
JsonNode reviewed = ReadJson($"{Here}/reviewed.json");
List<(Component Component, string Text)> texts = [];
List<string> problems = [];

AddRuntime();
foreach (Component package in bill.Components.ToList())
    CompletePackage(package);
AddConsole();
CheckNothingIsMissing();

string json = Serializer.Serialize(bill);
if (Validator.Validate(json, bill.SpecVersion) is { Valid: false } result)
    problems.AddRange(["The bill of materials is not valid CycloneDX:", .. result.Messages]);
problems.ForEach(Console.Error.WriteLine);
if (problems.Count > 0)
    return 1;
File.WriteAllText(args[0], json);
File.WriteAllLines(args[1], Notices());
return 0;

void AddRuntime()
{
    JsonArray downloads = assets["project"]!["frameworks"]!.AsObject().Single().Value!["downloadDependencies"]!.AsArray();
    foreach (string prefix in (string[])["Microsoft.NETCore.App.Runtime.NativeAOT.", "Microsoft.AspNetCore.App.Runtime."])
    {
        JsonNode pack = downloads.Single(download => $"{download!["name"]}".StartsWith(prefix, StringComparison.Ordinal))!;
        Add(bill.Metadata.Component, "nuget", $"{pack["name"]}", $"{pack["version"]}".Split('[', ',')[1]);
    }
}

void CompletePackage(Component package)
{
    string directory = assets["packageFolders"]!.AsObject()
        .Select(folder => Path.Combine(folder.Key, $"{package.Name}/{package.Version}".ToLowerInvariant())).First(Directory.Exists);
    XElement manifest = XElement.Load(Directory.GetFiles(directory, "*.nuspec").Single());
    string? Field(string name) => manifest.Descendants(manifest.Name.Namespace + name).SingleOrDefault()?.Value;
    JsonNode? review = reviewed[$"{package.Name}@{package.Version}"];

    package.Copyright = Field("copyright") ?? $"Copyright {Field("authors")}";
    SetLicense(package, (string?)review?["license"] ?? Field("license"));
    texts.AddRange(Directory.GetFiles(directory, "*", SearchOption.AllDirectories).Order(StringComparer.Ordinal)
        .Where(file => LicenseFile().IsMatch(Path.GetFileName(file))).Select(file => (package, File.ReadAllText(file))));

    foreach (JsonNode? linked in review?["native"]?.AsArray() ?? [])
    {
        Component library = Add(package, "generic", $"{linked!["name"]}", (string?)linked["version"]);
        library.Copyright = $"{linked["copyright"]}";
        SetLicense(library, (string?)linked["license"]);
    }
}

void AddConsole()
{
    JsonNode packages = ReadJson("src/Regatta.WebConsole/editor/package-lock.json")["packages"]!;
    string[] files = File.ReadAllText("src/Regatta.WebConsole/wwwroot/vendor/licenses.txt").Split("==> ");
    foreach ((string path, JsonNode? locked) in packages.AsObject())
    {
        // Skip esbuild, which is a build tool and is not shipped.
        if (path.Length == 0 || path.Contains("esbuild", StringComparison.Ordinal))
            continue;
        Component package = Add(bill.Metadata.Component, "npm", path.Split("node_modules/")[^1], (string?)locked!["version"]);
        SetLicense(package, (string?)locked["license"]);
        if (files.FirstOrDefault(file => file.StartsWith($"{path}/LICENSE", StringComparison.Ordinal)) is { } text)
            texts.Add((package, text.Split('\n', 2)[1]));
        else
            problems.Add($"{Title(package)} is not in the console's licenses.txt. Run src/Regatta.WebConsole/editor/build.");
    }
}

void CheckNothingIsMissing()
{
    foreach ((string name, JsonNode? library) in assets["targets"]!.AsObject().SelectMany(target => target.Value!.AsObject()))
    {
        // Ignore files named "_._", which NuGet uses as placeholders in empty folders.
        bool Has(string kind) => library![kind]?.AsObject().Any(file => Path.GetFileName(file.Key) != "_._") == true;
        if ($"{library!["type"]}" == "package" && (Has("runtime") || Has("native"))
            && !bill.Components.Any(component => $"{component.Name}/{component.Version}" == name))
            problems.Add($"{name} is bundled, but the CycloneDX tool left it out. Check the tool's options in src/packaging/build.");
        if (Has("native") && reviewed[name.Replace('/', '@')]?["native"] is null)
            problems.Add($"{name} has a native library. List what is linked into this version in {Here}/reviewed.json.");
    }
}

Component Add(Component parent, string ecosystem, string name, string? version)
{
    string url = $"pkg:{ecosystem}/{string.Join('/', name.Split('/').Select(Uri.EscapeDataString))}@{version}".TrimEnd('@');
    Component added = new() { Type = Component.Classification.Library, Name = name, Version = version, Purl = url, BomRef = url };
    bill.Components.Add(added);
    (bill.Dependencies.Single(entry => entry.Ref == parent.BomRef).Dependencies ??= []).Add(new Dependency { Ref = url });
    return added;
}

void SetLicense(Component component, string? expression)
{
    component.Licenses = [new LicenseChoice { Expression = expression }];
    string file = expression == "Apache-2.0" ? "LICENSE" : $"{Here}/licenses/{expression?.Split(" WITH ")[^1]}.txt";
    if (File.Exists(file))
        texts.Add((component, File.ReadAllText(file)));
    else
        problems.Add($"{Title(component)} has the unknown licence '{expression}'. If we may bundle it, add it to {Here}.");
}

IEnumerable<string> Notices()
{
    yield return "Regatta bundles the following software. The licences and notices follow the list.\n";
    foreach (Component component in bill.Components.OrderBy(Title, StringComparer.OrdinalIgnoreCase))
        yield return $"{Title(component)} ({component.Licenses[0].Expression}) {component.Copyright}".TrimEnd();
    foreach (var same in texts.GroupBy(entry => entry.Text.ReplaceLineEndings("\n").Trim(), entry => Title(entry.Component)))
        yield return $"\n{new string('=', 100)}\n{string.Join('\n', same.Distinct())}\n{new string('-', 100)}\n{same.Key}";
}

static string Title(Component component) => $"{component.Name} {component.Version}".TrimEnd();

static JsonNode ReadJson(string path) => JsonNode.Parse(File.ReadAllText(path))!;

internal static partial class Program
{
    [GeneratedRegex(@"(licen[cs]e|notices?|copying)(\.txt|\.md)?$", RegexOptions.IgnoreCase)]
    private static partial Regex LicenseFile();
}
