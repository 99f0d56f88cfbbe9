using Regatta.Cli.Settings;
using Regatta.Platform;

namespace Regatta.Cli.Dev;

/// <summary>What <c>regatta dev</c> prints when it starts: its sites, and commands to try.</summary>
internal static class DevWelcome
{
    public static IEnumerable<string> Lines(DevSites sites, string root, IReadOnlyDictionary<string, string> environment)
    {
        string[] names = [.. sites.Names];
        yield return sites.Describe();
        yield return "";
        yield return "data: " + root;
        if (Directory.Exists(Path.Combine(root, $"site-{names.Length}")))
            yield return "note: an earlier run had more sites. They count as down, and writes fail if one of them is the leader site.";
        yield return "try it in another terminal:";
        if (HasCommand(AppContext.BaseDirectory) && !environment.GetValueOrDefault("PATH", "").Split(Path.PathSeparator).Any(HasCommand))
            yield return "  " + Shell.ExportThisProgram();
        if (environment.ContainsKey(DevManifest.Variable) || root != DevManifest.DefaultDirectory(environment))
            yield return "  " + Shell.Export(DevManifest.Variable, root);
        yield return $"  regatta kv put --context {DevSites.ContextOf(names[0])} greeting hello";
        yield return $"  regatta kv get --context {DevSites.ContextOf(names[^1])} greeting";
        if (names.Length == 1)
            yield break;
        yield return $"  regatta dev set {names[0]} down";
        yield return $"  regatta dev set {names[0]} up";
    }

    private static bool HasCommand(string directory) => Shell.HasProgram(directory, "regatta");
}
