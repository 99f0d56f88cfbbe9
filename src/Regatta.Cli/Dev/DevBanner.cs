using Regatta.Cli.Settings;
using Regatta.Platform;

namespace Regatta.Cli.Dev;

internal static class DevBanner
{
    public static IEnumerable<string> GetLines(DevSiteController sites, string root, IReadOnlyDictionary<string, string> environment)
    {
        string[] names = [.. sites.SiteNames];
        yield return sites.RenderStatusTable();
        yield return "";
        yield return "data: " + root;
        if (Directory.Exists(Path.Combine(root, $"site-{names.Length}")))
        {
            yield return "note: an earlier run had more sites. They count as down, and writes fail if the leader site or most witnesses "
                + "are among them.";
        }

        yield return "try it in another terminal:";
        if (ContainsRegattaExecutable(AppContext.BaseDirectory)
            && !environment.GetValueOrDefault("PATH", "").Split(Path.PathSeparator).Any(ContainsRegattaExecutable))
            yield return "  " + Shell.FormatPathExport();
        if (environment.ContainsKey(DevManifest.DirectoryEnvVar) || root != DevManifest.GetDefaultDirectory(environment))
            yield return "  " + Shell.FormatExport(DevManifest.DirectoryEnvVar, root);
        yield return $"  regatta kv put --context {DevSiteController.GetContextName(names[0])} greeting hello";
        yield return $"  regatta kv get --context {DevSiteController.GetContextName(names[^1])} greeting";
        if (names.Length == 1)
            yield break;
        yield return $"  regatta dev set {names[0]} down";
        yield return $"  regatta dev set {names[0]} up";
    }

    private static bool ContainsRegattaExecutable(string directory) => Shell.HasProgram(directory, "regatta");
}
