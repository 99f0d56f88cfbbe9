using System.Text.RegularExpressions;
using Regatta.Cli.Input;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Reads a node's options from environment variables: <c>api.address</c> from <c>REGATTA_API_ADDRESS</c>, and so on. It also accepts the
/// variable names of the Go implementation (jamf/regatta). Unknown variables that start with REGATTA_ are errors.
/// </summary>
internal static partial class EnvironmentSettings
{
    private const string Prefix = "REGATTA_";

    public static SettingsLayer Read(IReadOnlyDictionary<string, string> environment)
    {
        List<Setting> settings = [];
        foreach (OptionDefinition option in OptionCatalog.All)
        {
            if (option.EnvironmentNames.FirstOrDefault(environment.ContainsKey) is { } variable)
                settings.Add(new Setting(option.Name, environment[variable], "environment variable " + variable));
        }
        return new SettingsLayer(settings, [.. Unknown(environment)]);
    }

    private static IEnumerable<string> Unknown(IReadOnlyDictionary<string, string> environment)
    {
        string[] known =
        [
            .. OptionCatalog.All.SelectMany(option => option.EnvironmentNames),
            .. ClientVariables.All,
        ];
        return environment.Keys
            .Where(name => name.StartsWith(Prefix, StringComparison.Ordinal) && !known.Contains(name) && !IsFromKubernetes(name)
                && !IsForTests(name))
            .Order(StringComparer.Ordinal)
            .Select(name => $"environment variable {name} is not an option{Suggestions.Question(name, known)}");
    }

    // Kubernetes sets variables such as REGATTA_SERVICE_HOST in every pod if a service is named regatta or regatta-something.
    private static bool IsFromKubernetes(string name) => ServiceVariable().IsMatch(name);

    private static bool IsForTests(string name) => name.StartsWith("REGATTA_TEST_", StringComparison.Ordinal);

    [GeneratedRegex("^REGATTA_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT)(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_[A-Z]+)?)?)$",
        RegexOptions.CultureInvariant | RegexOptions.NonBacktracking)]
    private static partial Regex ServiceVariable();
}
