using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Node.Options;

namespace Regatta.Cli.Settings;

/// <summary>
/// Reads a node's configuration file. An option can be written with its full name, as in <c>api.address: ...</c>, or nested, as in <c>api:
/// {address: ...}</c>. Options with several values accept a list, and those with NAME=VALUE pairs a map. Unknown keys are errors.
/// </summary>
internal sealed class NodeConfigFileReader
{
    private static readonly string[] ListTypes = ["list", "urls", "members", "ports", "routes", "issuers"];

    private readonly List<RawNodeSetting> _settings = [];
    private readonly List<string> _errors = [];
    private readonly List<UnsupportedGoSetting> _goSettings = [];

    public static SettingsLayer Read(string path)
    {
        try
        {
            return Parse(path, FileArgumentReader.ReadText(path));
        }
        catch (CommandException e)
        {
            return new SettingsLayer([], [e.Message]);
        }
    }

    public static SettingsLayer Parse(string path, string text)
    {
        NodeConfigFileReader file = new();
        try
        {
            if (ConfigParser.Read(path, text) is ConfigMap root)
                file.AddAll("", root);
            else
                file._errors.Add($"{path} must be a map from options to values");
        }
        catch (FormatException e)
        {
            file._errors.Add(e.Message);
        }
        return new SettingsLayer(file._settings, file._errors) { GoSettings = file._goSettings };
    }

    private void AddAll(string prefix, ConfigMap map)
    {
        foreach ((string key, ConfigElement node) in map.Entries)
            Add(prefix + key, node);
    }

    private void Add(string name, ConfigElement node)
    {
        // Go Regatta ignores the case of keys.
        name = GoRegattaSettings.Names.FirstOrDefault(goName => goName.Equals(name, StringComparison.OrdinalIgnoreCase)) ?? name;
        if (OptionCatalog.Find(name) is { } option)
            Set(option, node);
        else if (GoRegattaSettings.Replacements.TryGetValue(name, out string? advice))
            _goSettings.Add(new UnsupportedGoSetting($"{node.SourceLocation}: {name}", advice));
        else if (IsSection(name))
            AddSection(name, node);
        else
            _errors.Add($"{node.SourceLocation}: {name} is not an option{DidYouMean(name)}");
    }

    private static bool IsSection(string name) => OptionCatalog.Names.Concat(GoRegattaSettings.Names)
        .Any(optionName => optionName.StartsWith(name + ".", StringComparison.OrdinalIgnoreCase));

    private static string DidYouMean(string name) => TypoSuggestions.DidYouMean(name.ToLowerInvariant(), OptionCatalog.Names);

    private void AddSection(string name, ConfigElement node)
    {
        if (node is ConfigMap map)
            AddAll(name + ".", map);
        // A section has no value if all its lines are comments.
        else if (node is not ConfigScalar { Text: null })
            _errors.Add($"{node.SourceLocation}: {name} is not an option, but a section; write its options below it, as NAME: VALUE");
    }

    private void Set(OptionDefinition option, ConfigElement node)
    {
        if (ToOptionText(option, node) is not { } text)
            _errors.Add($"{node.SourceLocation}: {option.Name} must have {DescribeExpectedValue(option)}");
        else if (_settings.Find(setting => setting.Name == option.Name) is { } duplicate)
            _errors.Add($"{node.SourceLocation}: {option.Name} is already given in {duplicate.Source}");
        else
            _settings.Add(new RawNodeSetting(option.Name, text, node.SourceLocation));
    }

    private static string? ToOptionText(OptionDefinition option, ConfigElement node) => node switch
    {
        ConfigScalar scalar => scalar.Text,
        ConfigList list when ListTypes.Contains(option.Type) => JoinWithCommas(list.Items.Select(item => (item as ConfigScalar)?.Text)),
        ConfigMap map when option.Type is "members" or "ports" or "routes" =>
            JoinWithCommas(
                map.Entries.Select(entry => entry.Value is ConfigScalar { Text: { } address } ? $"{entry.Key}={address}" : null)),
        ConfigMap map when option.Type == "issuers" =>
            JoinWithCommas(map.Entries.SelectMany(entry => FlattenOidcIssuer(entry.Key, entry.Value))),
        _ => null,
    };

    private static IEnumerable<string?> FlattenOidcIssuer(string issuer, ConfigElement node)
    {
        if (node is ConfigMap { Entries.Count: > 0 } map)
            return map.Entries.Select(entry => entry.Value is ConfigScalar { Text: { } value } ? $"{issuer}.{entry.Key}={value}" : null);
        return [null];
    }

    private static string? JoinWithCommas(IEnumerable<string?> items)
    {
        string?[] values = [.. items];
        return values.Any(item => item is null || item.Contains(',', StringComparison.Ordinal)) ? null : string.Join(',', values);
    }

    private static string DescribeExpectedValue(OptionDefinition option) => option.Type switch
    {
        "list" or "urls" or "ports" or "routes" => "a value, or a list of values without commas",
        "issuers" => "a map from names to maps of settings, whose values have no commas",
        "members" => "a map from node IDs to HOST:PORT",
        _ => "one value",
    };
}
