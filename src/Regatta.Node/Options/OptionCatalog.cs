using System.Collections.Immutable;
using Regatta.Api.Transport;

namespace Regatta.Node.Options;

/// <summary>
/// The definitions of all configuration options of a node. Command-line flags, environment variables, configuration file keys, the options
/// in the Cluster.Status reply and the documentation are derived from them. Where Go Regatta names an option differently, its name is an
/// alias.
/// </summary>
public static partial class OptionCatalog
{
    public static IEnumerable<string> Names => All.SelectMany(option => option.Names);

    public static OptionDefinition? Find(string name) => ByName.GetValueOrDefault(name);

    /// <summary>Applies the settings in order, so the last value of an option wins, and validates the result.</summary>
    /// <returns>The options, or all errors: messages that name the option and say what is allowed.</returns>
    public static OptionsOutcome Apply(NodeOptions options, IEnumerable<KeyValuePair<string, string>> settings)
    {
        ImmutableArray<string>.Builder errors = ImmutableArray.CreateBuilder<string>();
        foreach ((string name, string text) in settings)
        {
            if (Find(name) is not { } option)
                errors.Add(UnknownOptionError(name));
            else if (option.TrySet(options, text, out NodeOptions? changed, out string? error))
                options = changed;
            else
                errors.Add(error);
        }
        if (errors.Count == 0)
            errors.AddRange(CrossOptionValidator.Validate(options));
        return errors.Count > 0 ? new OptionsOutcome(null, errors.DrainToImmutable()) : new OptionsOutcome(options, []);
    }

    /// <summary>Returns the name of each option and its effective value as text. Secrets are masked.</summary>
    public static IEnumerable<KeyValuePair<string, string>> GetEffectiveValues(NodeOptions options) =>
        All.Select(option => KeyValuePair.Create(option.Name, FormatMasked(option, options)));

    /// <summary>Returns the limits that a node derives from its memory and its limit of open files, by the name of their option.</summary>
    public static IReadOnlyDictionary<string, long> GetDerivedLimits(NodeOptions options)
    {
        ArgumentNullException.ThrowIfNull(options);
        ListenerLimits clients = new PortBudgets(options).Clients;
        return new Dictionary<string, long>(StringComparer.Ordinal)
        {
            ["api.max-concurrent-connections"] = clients.MaxConnections,
            ["api.max-concurrent-streams"] = clients.MaxStreamsPerConnection,
            ["limits.max-call-bytes"] = clients.MaxTotalCallMemoryBytes,
            ["limits.max-tables"] = options.OpenFiles.MaxTables,
        };
    }

    private static string FormatMasked(OptionDefinition option, NodeOptions options)
    {
        string text = option.FormatValue(options);
        return option.IsSecret && text.Length > 0 ? OptionDefinition.SecretMask : text;
    }

    private static string UnknownOptionError(string name)
    {
        OptionDefinition nearest = All.MinBy(option => EditDistance.Between(option.Name, name))!;
        string hint = EditDistance.Between(nearest.Name, name) <= 3 ? $"; did you mean {nearest.Name}?" : "";
        return $"{name} is not an option{hint}";
    }
}

/// <param name="Options">Null if there are errors.</param>
public sealed record OptionsOutcome(NodeOptions? Options, ImmutableArray<string> Errors);
