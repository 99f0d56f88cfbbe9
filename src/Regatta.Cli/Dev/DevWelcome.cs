using System.Runtime.InteropServices;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Dev;

/// <summary>What <c>regatta dev</c> prints last when it starts: its sites, and commands to try.</summary>
internal static class DevWelcome
{
    public static IEnumerable<string> Lines(DevSites sites, string root, IReadOnlyDictionary<string, string> environment)
    {
        string[] names = [.. sites.Names];
        yield return "";
        yield return sites.Describe();
        yield return "";
        if (Directory.Exists(Path.Combine(root, $"site-{names.Length}")))
            yield return "note: an earlier run had more sites. They count as down, and writes fail if one of them is the leader site.";
        yield return "try it in another terminal:";
        if (ExportLine(environment.GetValueOrDefault("PATH") ?? "") is { } export)
            yield return "  " + export;
        if (environment.ContainsKey(DevManifest.Variable) || root != DevManifest.DefaultDirectory(environment))
            yield return $"  export {DevManifest.Variable}={Quoted(root)}";
        yield return $"  regatta kv put --context {DevSites.ContextOf(names[0])} greeting hello";
        yield return $"  regatta kv get --context {DevSites.ContextOf(names[^1])} greeting";
        if (names.Length == 1)
            yield break;
        yield return $"  regatta dev kill {names[0]}";
        yield return "  regatta dev heal";
    }

    /// <summary>The shell command that puts this program on the PATH; null if a <c>regatta</c> is there already.</summary>
    private static string? ExportLine(string path)
    {
        static bool HasCommand(string directory) => File.Exists(Path.Combine(directory, "regatta"));

        if (path.Split(Path.PathSeparator).Any(HasCommand) || !HasCommand(AppContext.BaseDirectory))
            return null;
        // The program does not find by itself a .NET that was installed without root.
        string dotnet = Path.GetFullPath(Path.Combine(RuntimeEnvironment.GetRuntimeDirectory(), "../../.."));
        bool isPrivate = !dotnet.StartsWith("/usr/", StringComparison.Ordinal) && File.Exists(Path.Combine(dotnet, "dotnet"));
        return $"export PATH={Quoted(AppContext.BaseDirectory)}:\"$PATH\"{(isPrivate ? " DOTNET_ROOT=" + Quoted(dotnet) : "")}";
    }

    private static string Quoted(string directory) => $"'{Path.TrimEndingDirectorySeparator(directory).Replace("'", @"'\''")}'";
}
