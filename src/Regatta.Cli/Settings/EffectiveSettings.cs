using Regatta.Cli.Running;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// A node's options, merged from all sources. Flags take precedence, followed by environment variables, the configuration file and the
/// defaults.
/// </summary>
/// <param name="Options">The merged options; invalid values are ignored.</param>
/// <param name="Sources">The source of each value that is not a default, by option name.</param>
/// <param name="Errors">The error messages of all sources, even for values that another source overrides.</param>
internal sealed record EffectiveSettings(NodeOptions Options, IReadOnlyDictionary<string, string> Sources, IReadOnlyList<string> Errors)
{
    public const string DefaultSourceLabel = "default";

    /// <param name="options">The defaults.</param>
    /// <param name="layers">The sources of settings, from lowest to highest priority.</param>
    public static EffectiveSettings Resolve(NodeOptions options, params IReadOnlyList<SettingsLayer> layers)
    {
        List<string> errors = [.. layers.SelectMany(layer => layer.Errors)];
        Dictionary<string, string> sources = new(StringComparer.Ordinal);
        foreach (RawNodeSetting setting in layers.SelectMany(layer => layer.Settings))
        {
            OptionDefinition option = OptionCatalog.Find(setting.Name)!;
            string? problem = EmptySettingCheck.FindProblem(option, setting.Text) ?? SettingTextCheck.FindProblem(setting);
            if (problem is not null)
                errors.Add($"{setting.Source}: {problem}");
            else if (HasUserInfo(option, setting.Text))
                errors.Add($"{setting.Source}: {option.Name} cannot have a user name or password");
            else if (option.TrySet(options, setting.Text, out NodeOptions? changed, out string? error))
                (options, sources[setting.Name]) = (changed, setting.Source);
            else
                errors.Add($"{setting.Source}: {SettingTextCheck.FindHiddenCause(option, setting.Text) ?? error}");
        }
        UnsupportedGoSetting[] goSettings =
            [.. layers.SelectMany(layer => layer.GoSettings), .. GoRegattaSettings.FindOpenedPorts(options)];
        if (goSettings.Length > 0)
            errors.Insert(0, GoRegattaSettings.DescribeAll(goSettings));
        // Validate combinations of options only if each option is valid on its own.
        if (errors.Count == 0)
            errors.AddRange(OptionCatalog.Apply(options, []).Errors);
        return new EffectiveSettings(options, sources, errors);
    }

    public string GetSource(string option) => Sources.GetValueOrDefault(option, DefaultSourceLabel);

    // No option uses one. Refusing it first keeps it out of other errors, logs, --print-config and the node's replies.
    private static bool HasUserInfo(OptionDefinition option, string text) => option switch
    {
        { IsSecret: true } => false,
        { Type: "url" or "urls" or "address" } => text.Contains('@', StringComparison.Ordinal),
        { Type: "issuers" } => text.Split(',').Any(UrlPasswords.AppearIn),
        _ => UrlPasswords.AppearIn(text),
    };
}
