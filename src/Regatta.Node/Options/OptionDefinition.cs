using System.Diagnostics.CodeAnalysis;

namespace Regatta.Node.Options;

/// <summary>Describes one configuration option. Immutable.</summary>
public abstract class OptionDefinition
{
    private protected OptionDefinition(string name, string type, string unit, string description, bool isSecret)
    {
        Name = name;
        Type = type;
        Unit = unit;
        Description = description;
        IsSecret = isSecret;
    }

    /// <summary>Shown instead of secrets.</summary>
    public const string SecretMask = "**********";

    /// <summary>
    /// The option's name, such as <c>api.address</c>. It is both the flag (without leading dashes) and the key in configuration files.
    /// </summary>
    public string Name { get; }

    /// <summary>Go Regatta's name for the option, if it differs. It works wherever <see cref="Name"/> does.</summary>
    public string? Alias { get; internal init; }

    public IReadOnlyList<string> Names => Alias is null ? [Name] : [Name, Alias];

    /// <summary>The type of the value: text, flag, number, bytes, duration, address, ports, url, urls, level, list or members.</summary>
    public string Type { get; }

    /// <summary>
    /// The unit of the option's value, if that is a plain number. Empty if the type implies the unit, as a duration does.
    /// </summary>
    public string Unit { get; }

    public string Description { get; }

    public bool IsSecret { get; }

    /// <summary>Whether the value names a file or a directory.</summary>
    public abstract bool IsPath { get; }

    /// <summary>The default as text; empty for "not set".</summary>
    public abstract string Default { get; }

    /// <summary>The allowed values, such as "1 to 65535"; empty if the type implies them.</summary>
    public abstract string Range { get; }

    /// <summary>
    /// The environment variables that set the option, with Regatta's names before Go Regatta's. The first one that is set wins.
    /// </summary>
    public IReadOnlyList<string> EnvironmentNames => GetEnvironmentNames(Names);

    /// <summary>Returns the variables for an option with these names. See <see cref="EnvironmentNames"/>.</summary>
    public static IReadOnlyList<string> GetEnvironmentNames(IReadOnlyList<string> names) =>
    [
        .. names.Select(static name => "REGATTA_" + name.ToUpperInvariant().Replace('.', '_').Replace('-', '_')),
        .. names.Select(static name => name.ToUpperInvariant()),
    ];

    /// <summary>The option's value in <paramref name="options"/> as text; secrets are not masked.</summary>
    public abstract string FormatValue(NodeOptions options);

    /// <param name="error">On failure, an error message that names the option and says what is allowed.</param>
    public abstract bool TrySet(
        NodeOptions options, string text, [NotNullWhen(true)] out NodeOptions? changed, [NotNullWhen(false)] out string? error);
}

internal sealed class OptionDefinition<T>(
    string name,
    OptionKind<T> kind,
    Func<NodeOptions, T> get,
    Func<NodeOptions, T, NodeOptions> with,
    string description,
    string unit = "",
    T? min = default,
    T? max = default,
    bool secret = false,
    Func<T, string?>? check = null) : OptionDefinition(name, kind.Label, unit, description, secret)
{
    private static readonly NodeOptions Defaults = new();

    // Whether the value must lie between min and max. Only numbers and durations have a range. For other options, min equals max.
    private readonly bool _hasRange = !EqualityComparer<T>.Default.Equals(min, max);

    public override bool IsPath => kind.IsPath;

    public override string Default => kind.Format(get(Defaults));

    public override string Range => _hasRange ? $"{kind.Format(min!)} to {kind.Format(max!)}" : "";

    public override string FormatValue(NodeOptions options) => kind.Format(get(options));

    public override bool TrySet(
        NodeOptions options, string text, [NotNullWhen(true)] out NodeOptions? changed, [NotNullWhen(false)] out string? error)
    {
        changed = null;
        if (!kind.TryParse(text, out T value, out string? problem))
            error = IsSecret ? $"{Name} {problem}" : $"{Name} {problem}, not \"{text}\"";
        else if (_hasRange && (Comparer<T>.Default.Compare(value, min) < 0 || Comparer<T>.Default.Compare(value, max) > 0))
            error =
                $"{Name} must be from {kind.Format(min!)} to {kind.Format(max!)}{(Unit.Length > 0 ? " " + Unit : "")}, "
                + $"not {kind.Format(value)}";
        else if (check?.Invoke(value) is { } checkError)
            error = $"{Name} {checkError}";
        else
            (changed, error) = (with(options, value), null);
        return changed is not null;
    }
}
