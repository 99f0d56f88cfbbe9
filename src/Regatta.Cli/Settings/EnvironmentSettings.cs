using System.Text.RegularExpressions;
using Regatta.Cli.Input;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Reads a node's options from environment variables: <c>api.address</c> from <c>REGATTA_API_ADDRESS</c>, and so on. It also accepts the
/// variable names of the Go implementation (jamf/regatta). Unknown variables that start with REGATTA_ are errors, and so are those of
/// Go Regatta's settings that do not exist here.
/// </summary>
internal static partial class EnvironmentSettings
{
    private const string Prefix = "REGATTA_";

    public static SettingsLayer Read(IReadOnlyDictionary<string, string> environment)
    {
        List<RawNodeSetting> settings = [];
        foreach (OptionDefinition option in OptionCatalog.All)
        {
            if (option.EnvironmentNames.FirstOrDefault(environment.ContainsKey) is { } variable)
                settings.Add(
                    new RawNodeSetting(option.Name, environment[variable], "environment variable " + variable) { IsVariable = true });
        }
        return new SettingsLayer(settings, [.. GetUnknownVariableErrors(environment)])
        {
            GoSettings =
            [
                .. GoRegattaSettings.Replacements.SelectMany(
                    setting => OptionDefinition.GetEnvironmentNames([setting.Key]).Where(IsRequested),
                    static (setting, variable) => new UnsupportedGoSetting("environment variable " + variable, setting.Value)),
            ],
        };

        // Go Regatta takes an empty variable as not set, so it asks for nothing that is missing here.
        bool IsRequested(string variable) => environment.TryGetValue(variable, out string? value)
            && (value.Length > 0 || variable.StartsWith(Prefix, StringComparison.Ordinal));
    }

    private static IEnumerable<string> GetUnknownVariableErrors(IReadOnlyDictionary<string, string> environment)
    {
        string[] knownNames =
        [
            .. OptionCatalog.All.SelectMany(option => option.EnvironmentNames),
            .. CliEnvironmentVariables.All,
        ];
        return environment.Keys.Except(OptionDefinition.GetEnvironmentNames([.. GoRegattaSettings.Replacements.Keys]))
            .Where(name => name.StartsWith(Prefix, StringComparison.Ordinal) && !knownNames.Contains(name) && !IsInjectedByKubernetes(name)
                && !IsTestVariable(name))
            .Order(StringComparer.Ordinal)
            .Select(name => $"environment variable {name} is not an option{TypoSuggestions.DidYouMean(name, knownNames)}");
    }

    // Kubernetes sets variables such as REGATTA_SERVICE_HOST in every pod if a service is named regatta or regatta-something.
    private static bool IsInjectedByKubernetes(string name) => KubernetesServiceVarRegex().IsMatch(name);

    private static bool IsTestVariable(string name) => name.StartsWith("REGATTA_TEST_", StringComparison.Ordinal);

    [GeneratedRegex("^REGATTA_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT)(_[A-Z0-9_]+)?|PORT(_[0-9]+_(TCP|UDP|SCTP)(_[A-Z]+)?)?)$",
        RegexOptions.CultureInvariant | RegexOptions.NonBacktracking)]
    private static partial Regex KubernetesServiceVarRegex();
}
