using System.Text.RegularExpressions;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Settings;

/// <summary>
/// Go Regatta reads a file named <c>config.*</c> without being told to, and a node here reads only the file of <c>--config</c>. This class
/// finds such a file, so that a node does not start without its settings.
/// </summary>
internal static partial class GoRegattaConfigFile
{
    private const string Advice = "Go Regatta reads this file by itself; give it as --config, in YAML or JSON, or skip it with --config ''";

    private static readonly string[] Extensions =
        ["json", "toml", "yaml", "yml", "properties", "props", "prop", "hcl", "tfvars", "dotenv", "env", "ini"];

    /// <summary>The directories that Go Regatta searches, in its order.</summary>
    public static string[] GetDirectories(IReadOnlyDictionary<string, string> environment) =>
        ["/etc/regatta", "/config", $"{environment.GetValueOrDefault("HOME")}/.regatta", "."];

    /// <summary>Reports the file that Go Regatta would read, and its unsupported settings. Applies none of its settings.</summary>
    public static SettingsLayer Find(IEnumerable<string> directories)
    {
        string? path = directories
            .SelectMany(static directory => Extensions.Select(extension => Path.Combine(directory, "config." + extension)))
            .FirstOrDefault(File.Exists);
        if (path is null)
            return SettingsLayer.Empty;
        UnsupportedGoSetting file = new(path, Advice);
        try
        {
            SettingsLayer content = ReadNames(path, FileArgumentReader.ReadText(path));
            // A file without any setting of Go Regatta belongs to another program.
            bool hasSettings = content.GoSettings.Count > 0 || content.Settings.Count > 0;
            return hasSettings ? SettingsLayer.Empty with { GoSettings = [file, .. content.GoSettings] } : SettingsLayer.Empty;
        }
        catch (CommandException)
        {
            // The file cannot be read, so it may hold settings.
            return SettingsLayer.Empty with { GoSettings = [file] };
        }
    }

    private static SettingsLayer ReadNames(string path, string text) =>
        CanParse(path, text) ? NodeConfigFileReader.Parse(path, text) : GuessNames(path, text);

    /// <summary>Go Regatta reads more formats, and more of YAML: several documents, and merge keys.</summary>
    private static bool CanParse(string path, string text)
    {
        try
        {
            _ = ConfigParser.Read(path, text);
            return !text.Contains("<<", StringComparison.Ordinal);
        }
        catch (FormatException)
        {
            return false;
        }
    }

    /// <summary>A setting counts as present if the text has all parts of its name.</summary>
    private static SettingsLayer GuessNames(string path, string text)
    {
        HashSet<string> words = new(WordRegex().Matches(text).Select(static word => word.Value), StringComparer.OrdinalIgnoreCase);
        bool IsPresent(string name) => name.Split('.').All(words.Contains);
        return new SettingsLayer([.. GoRegattaSettings.Supported.Where(IsPresent).Select(name => new RawNodeSetting(name, "", path))], [])
        {
            GoSettings =
            [
                .. GoRegattaSettings.Replacements.Where(setting => IsPresent(setting.Key))
                    .Select(setting => new UnsupportedGoSetting($"{path}: {setting.Key}", setting.Value)),
            ],
        };
    }

    [GeneratedRegex("[A-Za-z-]+", RegexOptions.CultureInvariant)]
    private static partial Regex WordRegex();
}
